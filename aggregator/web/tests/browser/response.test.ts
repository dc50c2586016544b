/** Tests response actions and their permissions against a real container. */
import { existsSync, readFileSync } from "node:fs";
import type { Browser, Page } from "playwright-core";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Assessment, AuditLog, Incidents } from "../../src/api/types";
import { checkAccessibility, launchBrowser, logIn, openPage, problems } from "./session";

/** The file that lists the container's processes. */
const processesFile = `${process.env.TIERCEL_CONTAINER_CGROUP}/cgroup.procs`;
const isRunning = () => existsSync(processesFile) && readFileSync(processesFile, "utf8") !== "";

let browser: Browser;

beforeAll(async () => {
  browser = await launchBrowser();
});

afterAll(() => browser?.close());

async function api<T>(page: Page, path: string): Promise<T> {
  return (await page.request.get(`/api/v1${path}`)).json();
}

async function openIncident(user: string): Promise<[Page, string]> {
  const page = await openPage(browser);
  await logIn(page, user);
  await page.getByRole("heading", { name: /open incident/ }).waitFor();

  const { incidents } = await api<Incidents>(page, "/incidents?rule=Implant");
  const id = incidents[0]?.id ?? "";
  await page.goto(`/incidents/${id}`);
  return [page, id];
}

test.each(["viewer", "analyst"])("the %s role cannot take response actions", async (user) => {
  const [page, id] = await openIncident(user);
  expect(
    await page
      .getByRole("button", { name: /^Kill PID/ })
      .first()
      .isDisabled(),
  ).toBe(true);

  const { tracked } = await api<Assessment>(page, `/incidents/${id}/assessment`);
  const hostname = "web-1";
  const kill = { hostname, process: tracked[0]?.id, action: "kill", target: "container" };
  for (const [path, data] of [
    [`/incidents/${id}/responses`, { ...kill, reason: "r" }],
    [`/incidents/${id}/kills`, { processes: [], reason: "r" }],
    [`/incidents/${id}/responses/undo`, { hostname, id: "1" }],
    ["/response/suspension", {}],
  ] as const) {
    const headers = { "Sec-Fetch-Site": "same-origin" };
    const response = await page.request.post(`/api/v1${path}`, { data, headers });
    expect([response.status(), await response.text()]).toEqual([
      403,
      expect.stringContaining("responder"),
    ]);
  }
  expect(isRunning()).toBe(true);
});

test("a responder can isolate a container, undo the isolation and kill the container", async () => {
  const [page] = await openIncident("responder");
  const dialog = page.getByRole("dialog");

  await page.getByRole("button", { name: /^Isolate container/ }).click();
  await dialog.getByText(/would isolate container .* This affects 2 processes/).waitFor();
  await dialog.getByText("sleep 600", { exact: true }).waitFor();
  await dialog.getByLabel("Reason").fill("until we know more");
  await dialog.getByRole("button", { name: "Isolate" }).click();

  await page.getByText("Isolated:").waitFor();
  await checkAccessibility(page, "response-active");

  // Extending replaces the action. With a slow host, the page lists the old one for a while.
  await page.route(/\/assessment/, async (route) => {
    await page.waitForTimeout(2_000);
    await route.continue();
  });
  await page.getByRole("button", { name: "Extend…" }).click();
  await dialog.getByLabel("Reason").fill("still investigating");
  await dialog.getByRole("button", { name: "Extend" }).click();
  await page.getByText("still investigating").waitFor();
  await page.getByRole("button", { name: "Undo" }).click();
  await page.getByText("Isolated:").waitFor({ state: "detached" });
  await page.unrouteAll({ behavior: "wait" });

  await page.getByRole("button", { name: "Kill…" }).click();
  await dialog
    .getByRole("checkbox", { name: /^sleep 600/, checked: true })
    .first()
    .waitFor();
  await checkAccessibility(page, "kill-dialog");
  await dialog.getByRole("button", { name: "Cancel" }).click();

  await page.getByRole("button", { name: /^Kill container/ }).click();
  await dialog.getByText(/would kill container/).waitFor();
  await dialog.getByLabel("Reason").fill("it is an implant");
  await checkAccessibility(page, "response-dialog");
  expect(isRunning()).toBe(true);
  await dialog.getByRole("button", { name: "Kill" }).click();

  await page.getByText("No tracked process is running.").waitFor();
  expect(isRunning()).toBe(false);
  await page.getByText(/web-1, requested by responder: killed container/).waitFor();
  await page.getByText("it is an implant").waitFor();
  await checkAccessibility(page, "response-done");

  const { entries } = await api<AuditLog>(page, "/audit");
  expect(entries.slice(0, 3).map(({ action }) => action)).toEqual([
    "respond with kill",
    "undo response",
    "respond with isolate",
  ]);
  expect(problems).toEqual([]);
});

test("an analyst can follow a search to a journal entry and flag it", async () => {
  const [page, id] = await openIncident("analyst");
  const searchCount = async () => {
    const { entries } = await api<AuditLog>(page, "/audit");
    return entries.filter(({ action }) => action === "search activity").length;
  };

  // Typing finds the incident without querying the agents.
  await page.goto("/");
  const field = page.getByRole("combobox", { name: "Condition" });
  const matches = page.getByRole("region", { name: "Matching activity" });
  await field.fill("sleep 600");
  await matches.locator(`a[href="/incidents/${id}"]`).waitFor();
  expect(await searchCount()).toBe(0);

  await field.press("Enter");
  await matches.getByText(/found on 1 host/).waitFor();
  await checkAccessibility(page, "activity-search");
  await matches
    .getByRole("link", { name: /^web-1, container/ })
    .last()
    .click();
  await page.locator(".entries .highlighted", { hasText: "sleep 600" }).waitFor();
  await checkAccessibility(page, "activity");

  await page.getByRole("button", { name: "Report as incident" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Report" }).click();
  await page.waitForURL(`**/incidents/${id}`);
  await page.getByRole("link", { name: "Activity flagged by a user" }).first().waitFor();
  expect(await searchCount()).toBe(1);
  expect(problems).toEqual([]);
});
