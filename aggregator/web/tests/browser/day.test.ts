/**
 * Tests the UI as an analyst uses it, with the data of `tiercel-loadtest day`: 50 hosts, 20,000
 * alerts, four attacks.
 */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import type { Browser, Locator, Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import {
  checkAccessibility,
  DESKTOP,
  launch,
  logIn,
  member,
  openPage,
  PHONE,
  problems,
  sendAlerts,
  takeScreenshot,
  tiercelctl,
} from "./session";

/** The hosts on which the attacks begin. The miner is known by its workload instead. */
const [web, app, , quietHost]: string[] = JSON.parse(process.env.TIERCEL_DAY ?? "").attacked;

let browser: Browser;
let page: Page;

beforeAll(async () => {
  browser = await launch();
  page = await openPage(browser);
  await logIn(page, "analyst");
  await page.locator("tbody.open tr").first().waitFor();
});

afterEach(async ({ task }) => {
  if (task.result?.state === "fail")
    await takeScreenshot(page, `failed: ${task.name.replaceAll("/", " ")}`);
});

afterAll(() => browser?.close());

const ctl = (...words: string[]) =>
  execFileSync(tiercelctl, words, {
    env: { ...process.env, TIERCEL_SERVER: member(0).url },
    encoding: "utf8",
  });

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
  const webShell = `${web}, service apache2`;
  const login = `${app}, login of alice from 198.51.100.30`;
  const quietLogin = `${quietHost}, login of deploy from 198.51.100.40`;

  // The web shell moves on to the database host with the same number.
  const db = web?.replace("web", "db");

  test("the attacks with a critical alert are the first three rows, and the quiet one has a row", async () => {
    // The web shell and the miner have equally many tactics, so the later one is first.
    const names = await page.locator("tbody.open .rule").allInnerTexts();
    expect(names.slice(0, 2).toSorted()).toEqual(["shop/checkout", webShell]);
    expect(names[2]).toBe(login);
    expect(names).toContain(`${db}, login of deploy from 10.77.0.11`);
    expect(names).toContain(quietLogin);
    await page.getByRole("row", { name: webShell }).getByText("new: update").waitFor();
    await page.getByRole("row", { name: "shop/checkout" }).getByText("new: kthreadd").waitFor();

    await checkAccessibility(page, "day-overview");
    const open = ctl("incidents", "list", "--status=open", "--limit=1000", "-ojson")
      .trim()
      .split("\n").length;
    await page.getByRole("heading", { name: `${open} open incidents` }).waitFor();
    const places = page.locator(".queue details").first();
    await places.locator("summary").click();
    await places.getByRole("link").nth(1).waitFor();
    await checkNumber(page.locator(".legend .critical"));
    const noisiest = page.locator(".noisiest li").first();
    await checkNumber(noisiest.getByRole("link"), await noisiest.innerText());
  });

  test.each([
    {
      name: webShell,
      screenshot: "web-shell",
      origin: /Entry point\s+apache2, CGI program lookup, as www-data/,
      touched: [
        /\/tmp\/update in no earlier alert, no alert elsewhere/,
        /10.77.0.12:22 in no earlier alert, no alert elsewhere/,
      ],
    },
    {
      name: login,
      screenshot: "stolen-key",
      origin: /Entry point\s+Login of alice from 198.51.100.30 on app-\d+, as root/,
      touched: [
        /ld.so.preload written, in no earlier alert, no alert elsewhere/,
        new RegExp(`wtmp written, (in no earlier alert, later|since .*,) also on ${db}`),
        /\/etc\/shadow .*also on .* and in shop\/checkout/,
      ],
    },
    {
      name: "shop/checkout",
      screenshot: "miner",
      origin: /Entry point\s+sh, as app, in pod checkout-/,
      touched: [
        /198.51.100.7:4444 in no earlier alert, no alert elsewhere/,
        new RegExp(`/usr/bin/cat .*also on ${quietHost}`),
      ],
    },
    {
      name: quietLogin,
      screenshot: "quiet",
      origin: /Entry point\s+Login of deploy from 198.51.100.40 on web-\d+, as root/,
      touched: [/deploy\/.ssh\/authorized_keys written, in no earlier alert, no alert elsewhere/],
    },
  ])(
    "one click says how $name began, who did it, and what it touched",
    async ({ name, screenshot, origin, touched }) => {
      await open(name);
      const text = await page.getByRole("main").innerText();
      expect(text).toMatch(origin);
      for (const artifact of touched) expect(text).toMatch(artifact);
      await checkAccessibility(page, `day-incident-${screenshot}`);
      await checkNumber(page.getByRole("heading", { name: "Timeline" }).getByRole("link"));
    },
  );

  test("a click in the timeline marks the process, and one in the tree marks its findings", async () => {
    // Seven requests have each started the CGI program, and share the two processes of the server.
    await open(webShell);
    const processes = await page.locator(".tree").innerText();
    expect(processes.match(/apache2 -k start/g)).toHaveLength(2);
    expect(processes.match(/cgi-bin\/lookup/g)).toHaveLength(7);

    await page.setViewportSize(PHONE);
    await page.locator(".tree").scrollIntoViewIfNeeded();
    await takeScreenshot(page, "day-tree-phone");
    expect(
      await page.locator(".tree").evaluate((tree) => tree.scrollWidth - tree.clientWidth),
    ).toBe(0);
    await page.setViewportSize(DESKTOP);

    await page.locator(".entries code", { hasText: "uname -a" }).click();
    expect(await page.locator(".tree .alerted").innerText()).toContain("uname -a");
    await page.locator(".tree").getByRole("link", { name: "Downloaded file executed" }).click();
    expect(await page.locator(".entries .marked").allInnerTexts()).toEqual([
      expect.stringMatching(
        /Downloaded file executed.*Program run from a temporary directory.*update 0/s,
      ),
    ]);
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
    expect(report).toMatch(
      /^# Critical: app-.*Host isolated.*Dynamic loader preload file changed/s,
    );
    expect(ctl("incidents", "export", id)).toBe(report);
    expect(ctl("incidents", "export", id, "--format=ndjson")).toContain("/etc/ld.so.preload");
    expect(ctl("incidents", "list", "--status=acknowledged")).toContain(id);
    ctl("incidents", "resolve", id, "--classification=true_positive");
    expect(ctl("incidents", "show", id)).toMatch(
      /Status: resolved as true_positive.*touch \/etc\/ld.so.preload/s,
    );
    await page.goto("/");
    await page.getByRole("link", { name: "shop/checkout" }).waitFor();
    await page.getByText("new: kthreadd").waitFor();
    expect(await page.getByText(login).count()).toBe(0);
  });

  test("one decision covers an incident with more findings than its page lists", async () => {
    const names = [..."ghijklmnopqrstu"].flatMap((first, _, all) =>
      all.map((second) => first + second),
    );
    const alert = { priority: "Warning", rule: "large", hostname: "large-1", tags: [] };
    await sendAlerts(
      names.map((name) => ({ ...alert, fields: { "proc.name": name, "proc.cmdline": name } })),
      0,
    );
    const findings = async (status: string) => {
      const response = await page.request.get(`/api/v1/findings?rule=large&status=${status}`);
      return (await response.json()).total;
    };
    await expect.poll(() => findings("open"), { timeout: 20_000 }).toBe(225);

    await page.goto("/?q=large-1");
    await page.getByRole("row", { name: /225 findings/ }).focus();
    await page.keyboard.press("Enter");
    await page.getByText("200 most severe of 225").waitFor();
    await page.getByRole("button", { name: "Resolve…" }).click();
    await page.getByLabel("As expected").check();
    await page.getByRole("dialog").getByRole("button", { name: "Resolve" }).click();
    await page.getByRole("dialog").waitFor({ state: "detached" });
    expect(await findings("resolved")).toBe(225);
  });

  test("a range is typed, words are searched as text, and the oldest alert can be the first", async () => {
    await page.goto("/alerts?by=alert&q=203.0.113.80+deploy%40db");
    await page.getByText("Last 24 h").first().click();
    await page.getByLabel(/^From/).fill("2020-01-01T00:00");
    await checkAccessibility(page, "day-range");
    await page.getByRole("button", { name: "Apply" }).click();
    await page.getByRole("button", { name: "Time" }).click();
    await expect
      .poll(() => page.locator("td.rule").allInnerTexts(), { timeout: 20_000 })
      .toEqual(["Shell started by a web server", "SSH connection from a service account"]);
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
      await load("Incident", "after a click", page.locator("tbody.open a.rule").nth(row).click());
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
