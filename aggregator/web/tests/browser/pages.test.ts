/** End-to-end UI tests against a three-member cluster and an agent that reported an attack. */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import type { Browser, Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, expect, test, vi } from "vitest";
import { DAY_ALERTS } from "./alerts";
import {
  checkAccessibility,
  DESKTOP,
  launchBrowser,
  logIn,
  member,
  members,
  openPage,
  PHONE,
  problems,
  sendAlerts,
  sendPodExec,
  takeScreenshot,
  tiercelctl,
  violations,
  violationsInBothThemes,
} from "./session";

const HOSTILE = `=1+1<img src=x onerror=alert(1)>{{7*7}}\u202Egnp.exe\u001b[31m`;
const ESCAPED = "=1+1<img src=x onerror=alert(1)>{{7*7}}‹U+202E›gnp.exe‹U+001B›[31m";

let browser: Browser;
let page: Page;

beforeAll(async () => {
  browser = await launchBrowser();
  page = await openPage(browser);
});

afterEach(async ({ task }) => {
  if (task.result?.state === "fail")
    await takeScreenshot(page, `failed: ${task.name.replaceAll("/", " ")}`);
});

afterAll(() => browser?.close());

test("ten failed logins throttle one user without affecting others", async () => {
  await logIn(page, "viewer", "wrong password");
  const message = page.getByRole("alert");
  await message.waitFor();
  for (let attempt = 1; attempt < 10; attempt++) {
    await page.getByRole("button", { name: "Log in", exact: true }).click();
  }
  await message.getByText(/too many/i).waitFor();
  await logIn(page, "analyst");
  await page.getByRole("heading", { name: /\d open incidents?/ }).waitFor();
});

test("investigates, annotates and silences a finding in under ten keystrokes", async () => {
  await page.getByRole("row", { name: /Sensitive file read/ }).waitFor();
  await page.evaluate(() => Object.assign(globalThis, { isSamePage: true }));
  let keystrokes = 0;
  const press = (key: string) => {
    keystrokes += 1;
    return page.keyboard.press(key);
  };
  await press("j");
  await page.locator("tr:focus", { hasText: "Sensitive file read" }).waitFor();
  await press("Enter");
  await page.locator(".advice").getByText("What to do").waitFor();
  await page.locator(".log").getByText(/hook/).waitFor();
  await takeScreenshots(page, "incident");
  await page
    .locator(".session li", { hasText: "cat /etc/shadow" })
    .getByRole("link")
    .first()
    .focus();
  await press("Enter");
  const alert = page.getByRole("article");
  await alert.getByRole("heading", { name: /Sensitive file read/ }).waitFor();
  await alert.getByText("Notified hook").waitFor();
  await press("n");
  await page.keyboard.type("Part of an exercise");
  await press("Tab");
  await press("Enter");
  await alert.getByText("Part of an exercise").waitFor();
  await press("s");
  await page.getByText(/matches \d+ alerts? in/).waitFor();
  await page.keyboard.type("Until the exercise ends");
  await press("Enter");
  await page.getByRole("heading", { name: "1 active silence" }).waitFor();
  expect(keystrokes).toBeLessThan(10);
  expect(await page.evaluate(() => "isSamePage" in globalThis)).toBe(true);
});

test("a shared link shows a viewer the same page, read-only", async () => {
  const from = new Date(Date.now() - 3_600_000).toISOString();
  await page.goto(`/alerts?by=alert&q=proc.name+%3D+cat&columns=proc.pname,user.name&from=${from}`);
  await page.getByRole("row", { name: /cat \/etc\/shadow/ }).click();
  await page.getByRole("article").getByText("Part of an exercise").waitFor();
  const viewer = await openPage(browser, 1);
  await logIn(viewer, "viewer");
  await viewer.getByRole("heading", { name: /\d open incidents?/ }).waitFor();
  await viewer.goto(page.url().replace(member(0).url, member(1).url));
  await viewer.getByRole("article").getByText("Part of an exercise").waitFor();
  const content = async (tab: Page) => [
    await tab.getByRole("grid").innerText(),
    await tab.getByRole("article").getByRole("heading").allInnerTexts(),
    await tab.getByRole("search").innerText(),
  ];
  // Retry the comparison, because the table and each section load independently in both tabs.
  await vi.waitFor(async () => expect(await content(viewer)).toEqual(await content(page)), 20_000);
  const deniedReason = "Requires the analyst role. Your role is viewer.";
  const note = viewer.getByRole("button", { name: /Note/ });
  expect(await note.isDisabled()).toBe(true);
  expect(await note.getAttribute("title")).toBe(deniedReason);
  const columns = [page, viewer].map(async (tab) => {
    await tab.keyboard.press("Escape");
    await tab.getByRole("columnheader", { name: "proc.pname" }).waitFor();
    return tab.getByRole("grid").innerText();
  });
  expect(await columns[1]).toBe(await columns[0]);

  await viewer.getByRole("row", { name: /cat \/etc\/shadow/ }).click();
  await viewer.getByRole("link", { name: "Open incident" }).click();
  const acknowledge = viewer.getByRole("button", { name: /Acknowledge/ });
  expect(await acknowledge.isDisabled()).toBe(true);
  expect(await acknowledge.getAttribute("title")).toBe(deniedReason);
  await viewer.context().close();
});

test("rows do not move while 200 alerts arrive", async () => {
  await page.goto("/alerts");
  const row = page.getByRole("row", { name: /Sensitive file read/ }).first();
  await row.hover();
  const before = await row.boundingBox();
  expect(DAY_ALERTS).toHaveLength(200);
  await sendAlerts(DAY_ALERTS);
  await page.getByRole("button", { name: /12 new, 1 critical/ }).waitFor();
  expect(await row.boundingBox()).toEqual(before);
  await page.keyboard.press(".");
  await page.getByRole("row", { name: /New binary executed/ }).waitFor();
});

test("pressing A acknowledges the focused row even after a more severe row arrives", async () => {
  await page.goto("/");
  const row = page.getByRole("row", { name: /Process traced with ptrace/ });
  await row.focus();
  const before = await row.boundingBox();
  const fields = { "proc.name": "unseen" };
  await sendAlerts([
    { priority: "Emergency", rule: "Late-arriving alert", hostname: "db-9", fields, tags: [] },
  ]);
  await page
    .getByRole("button", { name: "Show 1 new or changed (emergency)" })
    .waitFor({ timeout: 25_000 });
  expect(await row.boundingBox()).toEqual(before);
  await page.keyboard.press("a");
  await page.locator("tbody.acknowledged tr", { hasText: "Process traced with ptrace" }).waitFor();
  await page.locator("tbody.open tr", { hasText: "Late-arriving alert" }).waitFor();
  expect(await page.locator("tbody.acknowledged tr:not(.heading)").count()).toBe(1);
});

test("keeps a note's text if saving fails", async () => {
  await page.getByRole("row", { name: /Late-arriving alert/ }).focus();
  const error = { code: "unavailable", message: "not the leader", hint: "" };
  await page.route(
    "**/api/v1/incidents/decisions",
    (route) => route.fulfill({ status: 503, json: { error } }),
    {
      times: 1,
    },
  );
  await page.keyboard.press("n");
  const dialog = page.getByRole("dialog");
  await dialog.getByRole("textbox").fill("An hour of work");
  await dialog.getByRole("button", { name: "Add note" }).click();
  await dialog.getByText("Not the leader").waitFor();
  expect(await dialog.getByRole("textbox").inputValue()).toBe("An hour of work");
  await dialog.getByRole("button", { name: "Add note" }).click();
  await dialog.waitFor({ state: "detached" });
});

test("follow mode shows new agent alerts even while the list is hovered", async () => {
  await page.goto("/live");
  await page.getByRole("switch", { name: "Follow", checked: true }).waitFor();
  await page.getByRole("row").nth(2).hover();
  await sendPodExec(HOSTILE);
  await page.getByRole("row", { name: /Command run in a pod/ }).waitFor();
});

test("escapes attacker-controlled text", async () => {
  const fields = { "proc.cmdline": HOSTILE, "proc.name": "x".repeat(65_536), [HOSTILE]: HOSTILE };
  await sendAlerts([
    { priority: "Critical", rule: HOSTILE, hostname: HOSTILE, tags: [HOSTILE], fields },
  ]);
  for (const path of ["/", "/incidents", "/alerts?by=alert", "/alerts"]) {
    await page.goto(path);
    await page.getByText(ESCAPED).filter({ visible: true }).first().waitFor();
  }
  await page.getByRole("row", { name: ESCAPED }).first().click();
  const alert = page.getByRole("article");
  await alert.getByRole("heading", { name: ESCAPED }).waitFor();
  await alert.getByRole("link", { name: "Open incident" }).click();
  await page.locator(".summary").getByRole("link", { name: ESCAPED }).waitFor();
  await page.goto("/alerts");
  await page.getByText("Export", { exact: true }).click();
  const download = page.waitForEvent("download");
  await page.getByText("Basic and added columns as CSV").click();
  const rows = readFileSync(await (await download).path(), "utf8");
  expect(rows).toContain(`,'${HOSTILE},`);
  const environment = { ...process.env, TIERCEL_SERVER: member(0).url };
  const table = execFileSync(tiercelctl, ["alerts", "list"], {
    env: environment,
    encoding: "utf8",
  });
  expect(table).toContain("=1+1<img src=x onerror=alert(1)>");
  expect(table).not.toContain("\u001b");
  expect(table).not.toContain("\u202e");
});

test("shows a rule bundle's diff and lets an admin roll it back", async () => {
  const env = { ...process.env, TIERCEL_SERVER: member(0).url };
  const rules = (args: string[], input = "") =>
    execFileSync(tiercelctl, ["rules", ...args], { env, input });
  const ruleFile = (program: string) =>
    `- rule: Miner\n  desc: d\n  condition: evt.type = execve and proc.name = ${program}\n  output: o\n  priority: ERROR\n`;
  rules(["keygen", process.env.TIERCEL_SIGNING_KEY ?? ""]);
  // `--remove-rules` is needed because these bundles omit the built-in rules that the agent runs.
  const push = ["push", "-", "--remove-rules"];
  rules([...push, "--canary-period=0s"], ruleFile("xmrig"));
  rules([...push, "--canary=canary=true", `--comment=${HOSTILE}`], ruleFile("minerd"));
  await page.goto("/rules");
  await page.getByRole("link", { name: "Version 2" }).click();
  await page.getByText(/^\+.*minerd/).waitFor();
  await page.getByText(ESCAPED).waitFor();
  expect(await page.getByRole("button", { name: "Roll back" }).isDisabled()).toBe(true);
  expect(await violationsInBothThemes(page, "bundle")).toEqual([]);

  const admin = await openPage(browser);
  await logIn(admin, "operator");
  await admin.getByRole("link", { name: "Rules", exact: true }).click();
  await admin.getByRole("link", { name: "Version 2" }).click();
  await admin.getByRole("button", { name: "Roll back" }).click();
  await admin.getByRole("dialog").getByRole("button", { name: "Roll back" }).click();
  await admin.getByRole("row", { name: /rolled_back.*rolled back by operator/ }).waitFor();
  await admin.context().close();
});

test("a silence ends at the selected local time and links to its last match", async () => {
  const tokyo = await openPage(browser, 0, {
    storageState: await page.context().storageState(),
    timezoneId: "Asia/Tokyo",
  });
  const day = new Date(Date.now() + 3 * 86_400_000).toISOString().slice(0, 10);
  await tokyo.goto("/silences?new=proc.name+%3D+nmap&comment=Inventory");
  await tokyo.getByRole("button", { name: "Until…" }).click();
  await tokyo.getByLabel("End (Tokyo)").fill(`${day}T18:30`);
  await tokyo.getByText(/expires \w+ 18:30/).waitFor();
  await takeScreenshots(tokyo, "silence-until");
  await tokyo.getByRole("button", { name: "Create silence" }).click();
  const row = tokyo.getByRole("row", { name: /Inventory/ });
  await row.getByTitle(`${day}T09:30:00`).waitFor();
  await row.getByText("never").waitFor();
  await sendAlerts(DAY_ALERTS.filter(({ fields }) => fields["proc.name"] === "nmap"));
  const fetchSilencedAlerts = async () =>
    (await tokyo.request.get("/api/v1/alerts?condition=outcome+%3D+silenced")).text();
  await expect.poll(fetchSilencedAlerts, { timeout: 20_000 }).toContain("nmap");
  await tokyo.reload();
  await row.getByRole("link", { name: /ago/ }).click();
  await tokyo.getByRole("heading", { name: "Network reconnaissance tool started" }).waitFor();
  await tokyo.context().close();
});

test("schedules and edits a recurring silence", async () => {
  const day = new Date(Date.now() + 2 * 86_400_000).toISOString().slice(0, 10);
  const fetchSilences = async () => {
    const silences: { comment: string }[] = await (
      await page.request.get("/api/v2/silences")
    ).json();
    return silences.filter(({ comment }) => comment.startsWith("Nightly"));
  };
  await page.goto("/silences?new=proc.name+%3D+borg&comment=Nightly");
  await page.getByLabel(/^Start/).fill(`${day}T02:00`);
  await page.getByLabel("Repeat").selectOption("1day");
  await page.getByRole("button", { name: "Create silence" }).click();
  // The form resets, so the start time is empty again.
  await expect.poll(() => page.getByLabel(/^Start/).inputValue(), { timeout: 20_000 }).toBe("");
  await page
    .getByRole("row", { name: /Nightly.*for 2h every day/ })
    .getByRole("button", { name: "Edit" })
    .click();
  const [created] = await fetchSilences();
  await page.getByRole("button", { name: "8h" }).click();
  expect(await violationsInBothThemes(page, "silence-edit")).toEqual([]);
  await page.getByRole("button", { name: "Save silence" }).click();
  await page.getByRole("row", { name: /pending.*Nightly.*for 8h every day/ }).waitFor();
  const changes = {
    recurrence: { every: "1day", duration: "8h" },
    updatedAt: expect.anything(),
    endsAt: expect.anything(),
  };
  expect(await fetchSilences()).toEqual([{ ...created, ...changes }]);
});

test("shows a host's agent, incidents and alerts, and exports the host list", async () => {
  await page.goto("/hosts");
  await page.getByRole("heading", { name: "1 of 1 host protected" }).waitFor();
  await page.getByRole("link", { name: "web-1", exact: true }).click();
  await page
    .locator("section", { hasText: "Incidents" })
    .getByRole("listitem")
    .getByRole("link")
    .first()
    .waitFor();
  await page.getByRole("slider", { name: /^[1-9]\d* alerts/ }).waitFor();
  await page.locator("dt:text-is('Response') + dd", { hasText: /^off$/ }).waitFor();
  await checkAccessibility(page, "host");

  await page.goBack();
  const download = page.waitForEvent("download");
  await page.getByRole("link", { name: "Export" }).click();
  expect(JSON.parse(readFileSync(await (await download).path(), "utf8")).agents).toMatchObject([
    { name: "web-1" },
  ]);
});

test("an admin can see per-member agent counts and add a member", async () => {
  const admin = await openPage(browser);
  await logIn(admin, "operator");
  // Match the link by prefix, because it gets a badge if a component is degraded. On a busy
  // machine, the disk may be reported as degraded.
  await admin
    .getByRole("navigation", { name: "Pages" })
    .getByRole("link", { name: /^Cluster/ })
    .click();
  await admin.getByRole("button", { name: "Add member" }).click();
  expect((await admin.locator("td:nth-last-child(2)").allInnerTexts()).sort()).toEqual([
    "0",
    "0",
    "1",
  ]);
  await admin.getByLabel("The member already has a certificate").check();
  await admin.getByLabel("Certificate name").fill(await admin.locator("td").first().innerText());
  await admin.getByLabel("Address for other members").fill("127.0.0.1:1");
  await admin.getByLabel("Address for agents").fill("127.0.0.1:2");
  await admin.keyboard.press("Enter");
  await admin.getByRole("dialog").getByText("already has this name").waitFor();
  expect(await violations(admin)).toEqual([]);
  await takeScreenshots(admin, "add-member");
  await admin.getByLabel("Certificate name").fill("aggregator-4");
  await admin.keyboard.press("Enter");
  await admin.getByText("shown only once").waitFor();
  await admin.getByRole("button", { name: "Close" }).click();
  await admin.getByRole("row", { name: /aggregator-4 joining/ }).waitFor();
  await admin.context().close();
});

test("an admin gets the join command for a new host", async () => {
  const admin = await openPage(browser);
  await logIn(admin, "operator");
  await admin.getByRole("navigation", { name: "Pages" }).waitFor();
  await admin.goto("/cluster");
  await admin.getByRole("button", { name: "Add member" }).click();

  // These members don't have the CA keys, so they refuse to set up a host.
  const request = admin.waitForRequest("**/v1/cluster/members");
  await admin.getByLabel("DNS name or IP address").fill(" fd00::5 ");
  await admin.keyboard.press("Enter");
  expect((await request).postDataJSON()).toEqual({
    name: "fd00--5",
    raft: "[fd00::5]:5051",
    ingest: "[fd00::5]:5050",
    needs_keys: true,
  });
  await admin.getByRole("dialog").getByRole("alert").waitFor();

  // Without `needs_keys`, the members issue a token. The tutorial test covers key transfer.
  await admin.route("**/v1/cluster/members", (route) =>
    route.continue({ postData: { ...route.request().postDataJSON(), needs_keys: false } }),
  );
  await admin.getByLabel("DNS name or IP address").fill("127.0.0.5");
  await admin.keyboard.press("Enter");
  const command = await admin.getByRole("dialog").getByRole("status").locator("code").innerText();
  const server = new URL(admin.url()).host;
  expect(command.split(" | ")).toEqual([
    expect.stringMatching(/^echo \S{20,}$/),
    `tiercel-aggregator join --server ${server}`,
  ]);
  await admin.context().close();
});

async function takeScreenshots(tab: Page, name: string): Promise<void> {
  await tab.setViewportSize(PHONE);
  await takeScreenshot(tab, `${name}-phone`);
  await tab.setViewportSize(DESKTOP);
  await takeScreenshot(tab, `${name}-light`);
}

const PATHS = [
  "",
  "incidents",
  "alerts",
  "silences",
  "hosts",
  "receivers",
  "rules",
  "cluster",
  "audit",
  "admin",
];

test.each(PATHS)("/%s is accessible", async (path) => {
  await page.goto(`/${path}`);
  await page.getByRole("main").waitFor();
  await page.waitForTimeout(500); // Give loading placeholders time to appear.
  await page.getByRole("status", { name: "Loading" }).first().waitFor({ state: "detached" });
  await checkAccessibility(page, path || "overview");
});

test("the alert panel and dialogs are accessible", async () => {
  await page.goto("/alerts?q=proc.name+%3D+cat");
  await page
    .getByRole("row", { name: /Sensitive file read/ })
    .first()
    .click();
  await page.getByRole("article").getByText("Notified hook").waitFor();
  await page.getByRole("link", { name: "Open incident" }).waitFor();
  await checkAccessibility(page, "alert");
  const dialogs = { n: "note", "?": "shortcuts", "Control+k": "command-menu" };
  for (const [key, name] of Object.entries(dialogs)) {
    await page.keyboard.press(key);
    await page.getByRole("dialog").waitFor();
    expect(await violationsInBothThemes(page, name)).toEqual([]);
    await page.keyboard.press("Escape");
  }
});

test("a shortcut pressed right after Escape opens its dialog", async () => {
  await page.getByRole("link", { name: "Open incident" }).click();
  await page.getByRole("heading", { name: "Session" }).first().waitFor();
  for (const key of [{ key: "n" }, { key: "k", ctrlKey: true }]) {
    await page.keyboard.press(key.ctrlKey ? "Control+k" : "r");
    // Simulate a busy browser, which handles the next key before it fires `close`.
    await page.getByRole("dialog").evaluate(async (dialog: HTMLDialogElement, key) => {
      dialog.requestClose();
      await Promise.resolve();
      document.body.dispatchEvent(new KeyboardEvent("keydown", { ...key, bubbles: true }));
      await new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)));
    }, key);
    expect(
      await page.getByRole("dialog", { name: key.ctrlKey ? "Go to" : /^Note on/ }).isVisible(),
    ).toBe(true);
    await page.keyboard.press("Escape");
  }
});

test("reports whether a silence was created during a leader failure", async () => {
  const { leader } = await (await page.request.get("/api/v1/status")).json();
  const [follower, other] = members
    .map((_, index) => index)
    .filter((index) => index !== leader - 1);
  const storageState = await page.context().storageState();
  await page.context().close();
  page = await openPage(browser, follower, { storageState });
  await page.goto("/silences?new=proc.name+%3D+strace&comment=Debugging");
  await page.getByText(/matches 0 alerts/).waitFor();
  const { pid } = member(leader - 1);
  process.kill(pid, "SIGSTOP");
  await page.getByRole("button", { name: "Create silence" }).click();
  await page.waitForTimeout(200); // Let the request reach the leader.
  process.kill(pid, "SIGKILL");
  const created = page.getByRole("row", { name: /Debugging/ });
  await created.or(page.getByText("The silence was not created.")).waitFor({ timeout: 60_000 });
  const silences = await (
    await page.request.get(`${member(other ?? 0).url}/api/v2/silences`)
  ).text();
  expect(silences.includes("Debugging")).toBe(await created.isVisible());
});

test("logging out ends the session on every member", async () => {
  const sessionCopy = await openPage(browser, 0, {
    storageState: await page.context().storageState(),
  });
  await page.goto("/");
  await page.getByRole("banner").getByText("analyst", { exact: true }).click();
  await page.getByRole("button", { name: "Log out", exact: true }).click();
  await page.getByLabel("Password").waitFor();
  const statuses = members.map(async ({ url }) => {
    // A follower checks sessions against its own state. A linearizable read makes it catch up.
    await sessionCopy.request.get(`${url}/api/v1/counters`).catch(() => null);
    // Ignore connection errors, because the previous test killed one member.
    const response = await sessionCopy.request.get(`${url}/api/v1/session`).catch(() => null);
    return response?.status();
  });
  expect((await Promise.all(statuses)).filter(Boolean)).toEqual([401, 401]);
  await page.goto("/alerts");
  await page.getByLabel("Password").waitFor();
});

test("no script errors, CSP violations or external requests occurred", () => {
  expect(problems).toEqual([]);
});
