/**
 * Tests analyst workflows against the `tiercel-loadtest day` data set: 50 hosts, 20,000 alerts and
 * four attacks.
 */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import type { Browser, Locator, Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import {
  checkAccessibility,
  DESKTOP,
  launchBrowser,
  logIn,
  member,
  openPage,
  PHONE,
  problems,
  sendAlerts,
  takeScreenshot,
  tiercelctl,
} from "./session";

/**
 * The hosts where the attacks start. The miner's host is skipped, because the tests identify that
 * attack by its workload.
 */
const [web, app, , quietHost]: string[] = JSON.parse(process.env.TIERCEL_DAY ?? "").attacked;

let browser: Browser;
let page: Page;

beforeAll(async () => {
  browser = await launchBrowser();
  page = await openPage(browser);
  await logIn(page, "analyst");
  await page.locator("tbody.open tr").first().waitFor();
});

afterEach(async ({ task }) => {
  if (task.result?.state === "fail")
    await takeScreenshot(page, `failed: ${task.name.replaceAll("/", " ")}`);
});

afterAll(() => browser?.close());

const ctl = (...args: string[]) =>
  execFileSync(tiercelctl, args, {
    env: { ...process.env, TIERCEL_SERVER: member(0).url },
    encoding: "utf8",
  });

const queueRow = (name: string) =>
  page.locator(".queue tr", { has: page.getByText(name, { exact: true }) }).first();

async function openIncident(name: string): Promise<void> {
  await page.goto("/");
  await queueRow(name).locator(".sentence").click();
  await page.locator(".left .loaded").waitFor();
}

/** Follows a link that shows a count, and checks that the next page has that many alerts. */
async function checkAlertCount(link: Locator, text?: string): Promise<void> {
  const number = /[\d,]+(?=\D*$)/.exec(text ?? (await link.innerText()))?.[0];
  await link.click();
  await page
    .getByRole("search")
    .getByText(new RegExp(`^${number} alerts?$`))
    .waitFor();
  await page.goBack();
}

describe.skipIf(process.env.TIERCEL_BENCH)("a simulated day", () => {
  const webShell = `${web}, service apache2`;
  const login = `${app}, login by alice from 198.51.100.30`;
  const quietLogin = `${quietHost}, login by deploy from 198.51.100.40`;

  // The web shell pivots to the database host with the same number.
  const db = web?.replace("web", "db");

  test("ranks critical attacks first and also lists the quiet attack", async () => {
    const names = await page.locator("tbody.open .where").allInnerTexts();
    const pivot = `${db}, login by deploy from 10.77.0.11`;
    expect(names.slice(0, 3).toSorted()).toEqual([pivot, "shop/checkout", webShell]);
    expect(names[3]).toBe(login);
    expect(names).toContain(quietLogin);

    await checkAccessibility(page, "day-overview");
    const openCount = ctl("incidents", "list", "--status=open", "--limit=1000", "-ojson")
      .trim()
      .split("\n").length;
    await page.getByRole("heading", { name: `${openCount} open incidents` }).waitFor();
    const group = page.locator(".queue details").first();
    await group.locator("summary").click();
    await group.getByRole("link").nth(1).waitFor();
    await checkAlertCount(page.locator(".legend .critical"));
    for (const title of ["Top rules", "Top hosts", "Top namespaces"]) {
      const top = page.locator("section", { hasText: title }).locator("li").first();
      await checkAlertCount(top.getByRole("link"), await top.innerText());
    }
  });

  test.each([
    {
      name: webShell,
      screenshot: "web-shell",
      entryPoint: /Entry point\s+apache2, CGI program lookup, as www-data/,
      facts: [/\/tmp\/update/, /10.77.0.12:22/],
    },
    {
      name: login,
      screenshot: "stolen-key",
      entryPoint: /Entry point\s+Login by alice from 198.51.100.30 on app-\d+, as root/,
      facts: [/ld.so.preload/, /wtmp/, /\/etc\/shadow/],
    },
    {
      name: "shop/checkout",
      screenshot: "miner",
      entryPoint: /Entry point\s+sh, as app, in pod checkout-/,
      facts: [/198.51.100.7:4444/],
    },
    {
      name: quietLogin,
      screenshot: "quiet",
      entryPoint: /Entry point\s+Login by deploy from 198.51.100.40 on web-\d+, as root/,
      facts: [/deploy\/.ssh\/authorized_keys/],
    },
  ])(
    "shows the entry point, user, files and addresses for $name after one click",
    async ({ name, screenshot, entryPoint, facts }) => {
      await openIncident(name);
      const text = await page.getByRole("main").innerText();
      expect(text).toMatch(entryPoint);
      for (const fact of facts) expect(text).toMatch(fact);
      await checkAccessibility(page, `day-incident-${screenshot}`);
      await checkAlertCount(
        page.getByRole("heading", { name: "Session" }).first().getByRole("link"),
      );
    },
  );

  test("shows the reason for an escalation in the session", async () => {
    await openIncident(webShell);
    expect(await page.locator(".session").first().innerText()).toContain(
      "combines Possible command injection in a network service + Unexpected outbound connection",
    );
  });

  test("shows ancestors in the session, and selects the row of a node in the map", async () => {
    await openIncident(webShell);
    const session = page.locator(".session").first();
    expect(await session.innerText()).toMatch(/apache2 -k start › .*cgi-bin\/lookup/);

    await page.locator(".map .node", { hasText: "Downloaded code run" }).click();
    expect(await session.locator(".selected").allInnerTexts()).toEqual([
      expect.stringMatching(/update 0.*Downloaded code run by a network service/s),
    ]);

    await page.setViewportSize(PHONE);
    expect(await page.locator(".map").isVisible()).toBe(false);
    expect(await session.evaluate((list) => list.scrollWidth - list.clientWidth)).toBe(0);
    await page.setViewportSize(DESKTOP);
  });

  test("triages an incident from the UI and the CLI", async () => {
    await openIncident(login);
    const id = page.url().split("/incidents/")[1] ?? "";
    await page.keyboard.press("n");
    await page.getByRole("dialog").getByRole("textbox").fill("Host isolated, ticket 4711");
    await page.getByRole("button", { name: "Add note" }).click();
    await page.locator(".log").getByText("Host isolated").waitFor();
    await page.keyboard.press("a");
    await page.getByText("Acknowledged by analyst").waitFor();
    await page.getByText("Export", { exact: true }).click();
    const download = page.waitForEvent("download");
    await page.getByText("Report as Markdown").click();
    const report = readFileSync(await (await download).path(), "utf8");
    expect(report).toMatch(
      /^# app-.*Priority: Critical.*Host isolated.*Dynamic loader preload file changed/s,
    );
    const withoutTime = (text: string) => text.replace(/^Checked at \S+/m, "");
    expect(withoutTime(ctl("incidents", "export", id))).toBe(withoutTime(report));
    expect(ctl("incidents", "export", id, "--format=ndjson")).toContain("/etc/ld.so.preload");
    expect(ctl("incidents", "list", "--status=acknowledged")).toContain(id);
    ctl("incidents", "resolve", id, "--classification=true_positive");
    expect(ctl("incidents", "show", id)).toMatch(
      /Status: resolved as true_positive.*touch \/etc\/ld.so.preload/s,
    );
    await page.goto("/");
    await queueRow("shop/checkout").waitFor();
    expect(await page.getByText(login).count()).toBe(0);
  });

  test("resolves an incident with more findings than its page lists", async () => {
    const names = [..."ghijklmnopqrstu"].flatMap((first, _, all) =>
      all.map((second) => first + second),
    );
    const alert = { priority: "Warning", rule: "large", hostname: "large-1", tags: [] };
    await sendAlerts(
      names.map((name) => ({ ...alert, fields: { "proc.name": name, "proc.cmdline": name } })),
      0,
    );
    const countFindings = async (status: string) => {
      const response = await page.request.get(`/api/v1/findings?rule=large&status=${status}`);
      return (await response.json()).total;
    };
    await expect.poll(() => countFindings("open"), { timeout: 20_000 }).toBe(225);

    await page.goto("/?q=large-1");
    await page.getByRole("row", { name: /225 alerts/ }).focus();
    await page.keyboard.press("Enter");
    await page.getByText("200 most severe of 225").waitFor();
    await page.getByRole("button", { name: "Resolve…" }).click();
    await page.getByLabel("Not an attack").check();
    await page.getByRole("dialog").getByRole("button", { name: "Resolve" }).click();
    await page.getByRole("dialog").waitFor({ state: "detached" });
    expect(await countFindings("resolved")).toBe(225);
  });

  test("supports custom ranges, text search and oldest-first sorting", async () => {
    await page.goto("/alerts?by=alert&q=203.0.113.80+deploy%40db");
    await page.getByText("Last 24 hours").first().click();
    await page.getByLabel(/^From/).fill("2020-01-01T00:00");
    await checkAccessibility(page, "day-range");
    await page.getByRole("button", { name: "Apply" }).click();
    await page.getByRole("button", { name: "Time" }).click();
    await expect
      .poll(() => page.locator("td.rule").allInnerTexts(), { timeout: 20_000 })
      .toEqual([
        "Possible command injection in a network service",
        "SSH connection from a service account",
      ]);
    expect(page.url()).toContain("from=2020-01-01");
    expect(problems).toEqual([]);
  });
});

/** Selectors that match once each part of a page has loaded its data. */
const PARTS = {
  Overview: { queue: ".queue tr", chart: ".over-time figcaption" },
  Incident: { session: ".entries li", "what is left": ".left .loaded" },
};

/**
 * Measures the time from a navigation or click until each part is painted. Runs in the browser,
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
    const present = selectors.filter((part) => document.querySelector(part));
    for (const selector of present.filter((part) => !shown.includes(part))) {
      requestAnimationFrame(() => setTimeout(() => performance.measure(selector, { start })));
    }
    shown = present;
  }).observe(document, { childList: true, subtree: true });
}

/**
 * Replays the page's initial requests and returns the time until the last response. Runs in the
 * browser.
 */
async function replayRequests(): Promise<number> {
  const urls = performance.getEntriesByType("resource").map(({ name }) => name);
  const start = performance.now();
  await Promise.all(
    urls.filter((url) => url.includes("/api/")).map(async (url) => (await fetch(url)).json()),
  );
  return performance.now() - start;
}

// This benchmark needs an optimized build. Run it with `make bench-web`.
test.runIf(process.env.TIERCEL_BENCH)(
  "measures page load times with a million alerts",
  { timeout: 900_000 },
  async () => {
    await page.addInitScript(measureParts, Object.values(PARTS).flatMap(Object.values));
    const times: Record<string, number[]> = {};
    const add = (key: string, time: number) => {
      times[key] = [...(times[key] ?? []), time];
    };
    const load = async (
      name: keyof typeof PARTS,
      trigger: string,
      navigation: Promise<unknown>,
    ) => {
      await navigation;
      await new Promise((resolve) => setTimeout(resolve, 700));
      for (const [part, selector] of Object.entries(PARTS[name])) {
        const time = await page.waitForFunction(
          (entryName) => performance.getEntriesByName(entryName)[0]?.duration,
          selector,
        );
        add(`${name} ${trigger}, ${part}`, Number(await time.jsonValue()));
      }
      if (trigger !== "from its URL") return;
      await page.waitForLoadState("networkidle");
      add(`${name}, requests only`, await page.evaluate(replayRequests));
    };
    const rowCount = await page.locator("tbody.open tr").count();
    for (let round = 0; round < 40; round++) {
      const row = round % rowCount;
      await load("Overview", "from its URL", page.goto("/"));
      await load(
        "Incident",
        "after a click",
        page.locator("tbody.open .sentence").nth(row).click(),
      );
      await load("Incident", "from its URL", page.goto(page.url()));
      await load("Overview", "after a click", page.getByRole("link", { name: "Overview" }).click());
    }
    for (const [name, all] of Object.entries(times).sort()) {
      const sorted = all.toSorted((a, b) => a - b);
      const [median, p95 = 0, max] = [0.5, 0.95, 1].map((quantile) =>
        Math.round(sorted[Math.ceil(quantile * all.length) - 1] ?? 0),
      );
      const goal = p95 < 300 ? "met" : "MISSED";
      process.stdout.write(
        `${name}: median ${median} ms, p95 ${p95} ms (300 ms target ${goal}), slowest ${max} ms\n`,
      );
    }
    expect(problems).toEqual([]);
  },
);
