/**
 * Tests the UI as an analyst uses it, with the data of `tiercel-loadtest day`: 50 hosts, 20,000
 * alerts, three attacks.
 */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import type { Browser, Locator, Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import {
  DESKTOP,
  launch,
  logIn,
  member,
  openPage,
  PHONE,
  problems,
  sendAlerts,
  takePicture,
  tiercelctl,
  violations,
  violationsInBothThemes,
} from "./session";

/** The hosts of the attacks. */
const [web, db]: string[] = JSON.parse(process.env.TIERCEL_DAY ?? "").attacked;

let browser: Browser;
let page: Page;

beforeAll(async () => {
  browser = await launch();
  page = await openPage(browser);
  await logIn(page, "analyst");
  await page.locator("tbody.incidents tr").first().waitFor();
});

afterEach(async ({ task }) => {
  if (task.result?.state === "fail")
    await takePicture(page, `failed: ${task.name.replaceAll("/", " ")}`);
});

afterAll(() => browser?.close());

const ctl = (...words: string[]) =>
  execFileSync(tiercelctl, words, {
    env: { ...process.env, TIERCEL_SERVER: member(0).url },
    encoding: "utf8",
  });

async function checkAccessibility(name: string): Promise<void> {
  expect(await violationsInBothThemes(page, name)).toEqual([]);
  await page.setViewportSize(PHONE);
  expect(await violations(page)).toEqual([]);
  await takePicture(page, `${name}-phone`);
  await page.setViewportSize(DESKTOP);
}

async function open(name: string): Promise<void> {
  await page.goto("/");
  await page.getByRole("link", { name, exact: true }).first().click();
  await page.getByText("Programs").waitFor();
}

/** Follows a link that shows a count, and checks that the next page has that many alerts. */
async function checkNumber(link: Locator, text?: string): Promise<void> {
  const number = /[\d,]+(?=\D*$)/.exec(text ?? (await link.innerText()))?.[0];
  await link.click();
  await page
    .getByRole("search")
    .getByText(new RegExp(`^${number} alerts?$`))
    .waitFor();
  await page.goBack();
}

describe.skipIf(process.env.TIERCEL_BENCH)("a day", () => {
  const login = `${db}, login of carol from 192.0.2.7`;

  test("the three attacks are the first three rows", async () => {
    const names = await page.locator("tbody.incidents .rule").allInnerTexts();
    expect(names.slice(0, 3)).toEqual([`${web}, service php-fpm8.2`, login, "shop/checkout"]);
    await page.getByText("new: kworkerd, xmrig").waitFor();
    await checkAccessibility("day-overview");
    const open = ctl("incidents", "list", "--status=open", "--limit=1000", "-ojson")
      .trim()
      .split("\n").length;
    await page.getByRole("heading", { name: `${open} incidents` }).waitFor();
    const places = page.locator(".queue details").first();
    await places.locator("summary").click();
    await places.getByRole("link").nth(1).waitFor();
    await checkNumber(page.locator(".legend .critical"));
    const noisiest = page.locator(".noisiest li").first();
    await checkNumber(noisiest.getByRole("link"), await noisiest.innerText());
  });

  test.each([
    [
      `${web}, service php-fpm8.2`,
      /Began in php-fpm8.2 \(pid \d+\) as www-data, without a login/,
      /xmrig first seen, only here.*:4444 .*also on .* and in shop\/checkout/s,
    ],
    [
      login,
      /as root, in a login of carol from 192.0.2.7/,
      /ld.so.preload written, first seen, only here/,
    ],
    [
      "shop/checkout",
      /Began in sh as app/,
      new RegExp(`198.51.100.7:4444 (first seen, later|since .*,) also on ${web}`),
    ],
  ])(
    "one click says how %s began, who did it, and what it touched",
    async (name, origin, touched) => {
      await open(name);
      const text = await page.getByRole("main").innerText();
      expect(text).toMatch(origin);
      expect(text).toMatch(touched);
      await checkAccessibility(`day-incident-${name.slice(0, 2)}`);
      await checkNumber(page.getByRole("heading", { name: "Timeline" }).getByRole("link"));
    },
  );

  test("a click in the timeline marks the process, and one in the tree marks the finding", async () => {
    await open(`${web}, service php-fpm8.2`);
    expect((await page.locator(".tree").innerText()).match(/php-fpm8.2/g)).toHaveLength(4);
    await page.setViewportSize(PHONE);
    await page.locator(".tree").scrollIntoViewIfNeeded();
    await takePicture(page, "day-tree-phone");
    expect(
      await page.locator(".tree").evaluate((tree) => tree.scrollWidth - tree.clientWidth),
    ).toBe(0);
    await page.setViewportSize(DESKTOP);
    await page.locator(".entries code", { hasText: "uname -a" }).click();
    expect(await page.locator(".tree .alerted").innerText()).toContain("uname -a");
    await page.locator(".tree").getByRole("link", { name: "SSH login key added" }).click();
    expect(await page.locator(".entries .marked").innerText()).toContain("authorized_keys");
  });

  test("one decision covers an incident, on its page and on the command line", async () => {
    await open(login);
    const id = page.url().split("/incidents/")[1] ?? "";
    await page.keyboard.press("n");
    await page.getByRole("dialog").getByRole("textbox").fill("Host isolated, ticket 4711");
    await page.getByRole("button", { name: "Add note" }).click();
    await page.locator(".entries").getByText("Host isolated").waitFor();
    await page.keyboard.press("a");
    await page.getByText("Acknowledged by analyst").waitFor();
    await page.getByText("Export", { exact: true }).click();
    const download = page.waitForEvent("download");
    await page.getByText("Report as Markdown").click();
    const report = readFileSync(await (await download).path(), "utf8");
    expect(report).toMatch(/^# Critical: db-.*Loader preload file changed.*Host isolated/s);
    expect(ctl("incidents", "export", id)).toBe(report);
    expect(ctl("incidents", "export", id, "--format=ndjson")).toContain("/etc/ld.so.preload");
    expect(ctl("incidents", "list", "--status=acknowledged")).toContain(id);
    ctl("incidents", "resolve", id, "--classification=true_positive");
    expect(ctl("incidents", "show", id)).toMatch(/\(resolved\).*tee \/etc\/ld.so.preload/s);
    await page.goto("/");
    await page.getByRole("link", { name: "shop/checkout" }).waitFor();
    await page.getByText("new: kworkerd, xmrig").waitFor();
    expect(await page.getByText(login).count()).toBe(0);
  });

  test("an exception is tested before it is proposed, and an accepted one is a rule file", async () => {
    await page.goto("/?q=proc.name+%3D+ledger");
    await page
      .getByRole("link", { name: "payments/ledger" })
      .or(page.locator("tbody.findings .rule"))
      .first()
      .focus();
    await page.keyboard.press("r");
    await page.getByLabel("As expected").check();
    await page.getByLabel("Propose an exception").check();
    await page
      .getByText(
        /Removes [\d,]+ alerts of \d+ findings? in the history. No other finding that is open or resolved as attack matches/,
      )
      .waitFor();
    await page.getByLabel("Reason").fill("The bank");
    await checkAccessibility("day-exception");
    await page.getByRole("dialog").getByRole("button", { name: "Resolve" }).click();
    // The dialog closes only after the exception has been proposed too.
    await page.getByRole("dialog").waitFor({ state: "hidden" });
    await page.getByText("Nothing needs a decision").waitFor();
    await page.goto("/rules");
    await page.getByText("The bank").waitFor();
    await checkAccessibility("day-rules");
    expect(ctl("rules", "exceptions")).toBe("[]\n");
    ctl(
      "rules",
      "exceptions",
      "accept",
      JSON.parse(ctl("rules", "exceptions", "list", "-ojson")).id,
    );
    expect(ctl("rules", "exceptions")).toMatch(
      /- rule: "Unexpected outbound connection".*->203.0.113.20:8443/s,
    );
  });

  test.each(["queue", "page"])(
    "a decision in the %s covers all that a large incident had by then",
    async (rule) => {
      const names = [..."ghijklmnopqrstu"].flatMap((first, _, all) =>
        all.map((second) => first + second),
      );
      const get = async (path: string) =>
        (await page.request.get(`/api/v1/${path}&condition=rule%3D${rule}`)).json();
      const send = async (names: string[], total: number) => {
        const alert = { priority: "Warning", rule, hostname: `large-${rule}`, tags: [] };
        await sendAlerts(
          names.map((name) => ({ ...alert, fields: { "proc.name": name, "proc.cmdline": name } })),
          0,
        );
        await expect
          .poll(async () => (await get("facets?field=rule")).alerts, { timeout: 20_000 })
          .toBe(total);
      };
      await send(names, 225);
      await page.goto(`/?q=large-${rule}`);
      await page.getByRole("row", { name: />64 findings/ }).focus();
      if (rule === "page") {
        await page.keyboard.press("Enter");
        await page.getByText("200 most severe of 225").waitFor();
      }
      await page.getByRole("button", { name: "Resolve…" }).first().click();
      await page.getByLabel("As expected").check();
      await send(["unseen"], 226);
      await page.getByRole("dialog").getByRole("button", { name: "Resolve" }).click();
      await page.getByRole("dialog").waitFor({ state: "detached" });
      expect((await get("findings?status=open")).findings).toMatchObject([
        { latest: { output_fields: { "proc.name": "unseen" } } },
      ]);
    },
  );

  test("another resolution of a large incident reaches all its findings, and says if the search was partial", async () => {
    const get = async (path: string) =>
      (await page.request.get(`/api/v1/${path}?rule=page&limit=1000`)).json();
    const [{ id }] = (await get("incidents")).incidents;
    ctl("incidents", "resolve", id, "--classification=benign");
    await page.route(
      /\/v1\/findings\?/,
      async (route) =>
        route.fulfill({ json: { ...(await (await route.fetch()).json()), complete: false } }),
      { times: 1 },
    );
    await page.goto(`/incidents/${id}`);
    await page.getByRole("button", { name: "Resolve…" }).click();
    await page.getByLabel("As attack").check();
    await page.getByRole("dialog").getByRole("button", { name: "Resolve" }).click();
    await page.getByRole("dialog").waitFor({ state: "detached" });
    await page.getByText("Some findings may be unchanged").waitFor();
    expect((await get("findings")).findings).toMatchObject(
      Array(226).fill({ classification: "true_positive" }),
    );
  });

  test("a range is typed, words are searched as text, and the oldest alert can be the first", async () => {
    await page.goto("/alerts?by=alert&q=198.51.100.7+curl");
    await page.getByText("Last 24 h").first().click();
    await page.getByLabel(/^From/).fill("2020-01-01T00:00");
    await checkAccessibility("day-range");
    await page.getByRole("button", { name: "Apply" }).click();
    await page.getByRole("button", { name: "Time" }).click();
    await expect
      .poll(() => page.locator("td.rule").allInnerTexts(), { timeout: 20_000 })
      .toEqual(["Shell started by a web server", "Download piped into a shell"]);
    expect(page.url()).toContain("from=2020-01-01");
    expect(problems).toEqual([]);
  });
});

/** For each part of a page, the selector of an element that appears once its data has loaded. */
const PARTS = {
  Overview: { queue: ".queue tr", chart: ".over-time figcaption" },
  Incident: { timeline: ".entries li", artifacts: ".artifacts dd" },
};

/**
 * Measures the time from a navigation or click until each part is drawn. It runs inside the page,
 * because polling from the test would slow the page down.
 */
function measureParts(selectors: string[]) {
  let start = 0;
  let shown: string[] = [];
  const restart = ({ timeStamp }: Event) => {
    start = timeStamp;
    performance.clearMeasures();
  };
  addEventListener("click", restart, true);
  new MutationObserver(() => {
    const present = selectors.filter((it) => document.querySelector(it));
    for (const selector of present.filter((it) => !shown.includes(it))) {
      requestAnimationFrame(() => setTimeout(() => performance.measure(selector, { start })));
    }
    shown = present;
  }).observe(document, { childList: true, subtree: true });
}

/**
 * Repeats the requests that the page sent while loading, and returns the time until the last
 * response. It runs inside the page.
 */
async function repeatRequests(): Promise<number> {
  // Overview asks for new programs only after it is drawn.
  const isLater = (url: string) => location.pathname === "/" && url.includes("/artifacts");
  const urls = performance.getEntriesByType("resource").map(({ name }) => name);
  const start = performance.now();
  await Promise.all(
    urls
      .filter((url) => url.includes("/api/") && !isLater(url))
      .map(async (url) => (await fetch(url)).json()),
  );
  return performance.now() - start;
}

// A benchmark, which needs an optimized build: `make bench-web`.
test.runIf(process.env.TIERCEL_BENCH)(
  "pages load with a million alerts",
  { timeout: 900_000 },
  async () => {
    await page.addInitScript(measureParts, Object.values(PARTS).flatMap(Object.values));
    const times: Record<string, number[]> = {};
    const add = (key: string, time: number) => {
      times[key] = [...(times[key] ?? []), time];
    };
    const load = async (name: keyof typeof PARTS, how: string, navigation: Promise<unknown>) => {
      await navigation;
      await new Promise((resolve) => setTimeout(resolve, 700));
      for (const [part, selector] of Object.entries(PARTS[name])) {
        const time = await page.waitForFunction(
          (it) => performance.getEntriesByName(it)[0]?.duration,
          selector,
        );
        add(`${name} ${how}, ${part}`, Number(await time.jsonValue()));
      }
      if (how !== "from its URL") return;
      await page.waitForLoadState("networkidle");
      add(`${name}, only the requests`, await page.evaluate(repeatRequests));
    };
    for (let row = 0; row < 40; row++) {
      await load("Overview", "from its URL", page.goto("/"));
      await load(
        "Incident",
        "after a click",
        page.locator("tbody.incidents a.rule").nth(row).click(),
      );
      await load("Incident", "from its URL", page.goto(page.url()));
      await load("Overview", "after a click", page.getByRole("link", { name: "Overview" }).click());
    }
    for (const [name, all] of Object.entries(times).sort()) {
      const sorted = all.toSorted((a, b) => a - b);
      const [median, p95 = 0, most] = [0.5, 0.95, 1].map((it) =>
        Math.round(sorted[Math.ceil(it * all.length) - 1] ?? 0),
      );
      const goal = p95 < 300 ? "reached" : "MISSED";
      process.stdout.write(
        `${name}: median ${median} ms, p95 ${p95} ms (goal of 300 ${goal}), slowest ${most} ms\n`,
      );
    }
    expect(problems).toEqual([]);
  },
);
