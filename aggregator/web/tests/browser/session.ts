/** Browser test helpers: cluster access, login, and checks that every page must pass. */
import { createHash, X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { type Browser, type BrowserContextOptions, chromium, type Page } from "playwright-core";
import { expect } from "vitest";

function requireEnv(name: string): string {
  const value = process.env[name];
  if (!value) throw new Error(`${name} is not set; run the test through tests/operations/web.rs`);
  return value;
}

interface Member {
  url: string;
  httpInput: string;
  pid: number;
}

export const members: Member[] = JSON.parse(requireEnv("TIERCEL_MEMBERS"));
export const tiercelctl = requireEnv("TIERCELCTL");
export const DESKTOP = { width: 1440, height: 900 };
export const PHONE = { width: 390, height: 844 };
const password = requireEnv("TIERCEL_PASSWORD");
const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

export function member(index: number): Member {
  const found = members[index];
  if (!found) throw new Error(`the cluster has no member ${index}`);
  return found;
}

export async function launchBrowser(): Promise<Browser> {
  // Trust the server's key, because Chromium doesn't cache files from untrusted servers.
  const { publicKey } = new X509Certificate(readFileSync(requireEnv("TIERCEL_SERVER_CERT")));
  const key = createHash("sha256").update(publicKey.export({ type: "spki", format: "der" }));
  // Tests run as root in containers, where Chromium has no sandbox.
  const args = ["--no-sandbox", `--ignore-certificate-errors-spki-list=${key.digest("base64")}`];
  return chromium.launch({ executablePath: requireEnv("CHROMIUM"), args });
}

/** Saves a screenshot for manual review. */
export async function takeScreenshot(page: Page, name: string): Promise<void> {
  await page.screenshot({ path: join(requireEnv("TIERCEL_SCREENSHOTS"), `${name}.png`) });
}

/** Generous, because the machine may be busy. */
const ACTION_TIMEOUT_MS = 20_000;

/** Script errors, CSP violations and external requests, collected across all pages. */
export const problems: string[] = [];

/**
 * Opens a fresh browser context for the member at `index`. A login is valid on all members,
 * because they differ only by port and therefore share cookies.
 */
export async function openPage(
  browser: Browser,
  index = 0,
  options: BrowserContextOptions = {},
): Promise<Page> {
  const { url } = member(index);
  const context = await browser.newContext({
    baseURL: url,
    ignoreHTTPSErrors: true,
    viewport: DESKTOP,
    ...options,
  });
  context.setDefaultTimeout(ACTION_TIMEOUT_MS);
  const page = await context.newPage();

  page.on("pageerror", (error) => problems.push(`${page.url()}: ${error}`));
  page.on("dialog", (dialog) =>
    problems.push(`${page.url()}: a script in an alert was executed: ${dialog.message()}`),
  );
  page.on("console", (message) => {
    if (message.text().includes("Content Security Policy"))
      problems.push(`${page.url()}: ${message.text()}`);
  });
  page.on("request", (request) => {
    if (!request.url().startsWith(url)) problems.push(`${page.url()}: request to ${request.url()}`);
  });
  return page;
}

export async function logIn(page: Page, name: string, secret = password): Promise<void> {
  await page.goto("/login");
  await page.getByLabel("Username").fill(name);
  await page.getByLabel("Password").fill(secret);
  await page.getByRole("button", { name: "Log in", exact: true }).click();
}

export interface TestAlert {
  priority: string;
  rule: string;
  hostname: string;
  tags: string[];
  fields: Record<string, string>;
}

/** Sends alerts in the format of Falco's `http_output`. */
export async function sendAlerts(alerts: TestAlert[], index = 1): Promise<void> {
  const payloads = alerts.map(({ fields, ...alert }) => ({
    ...alert,
    output: `${alert.rule} | command=${fields["proc.cmdline"]}`,
    output_fields: fields,
    source: "syscall",
    time: new Date().toISOString(),
  }));
  await post(member(index).httpInput, payloads);
}

/** Sends the agent a pod exec audit event, as a Kubernetes API server would. */
export async function sendPodExec(command: string): Promise<void> {
  const event = {
    kind: "Event",
    apiVersion: "audit.k8s.io/v1",
    auditID: command,
    stage: "ResponseStarted",
    stageTimestamp: new Date().toISOString(),
    verb: "create",
    requestURI: `/api/v1/namespaces/shop/pods/checkout/exec?command=${encodeURIComponent(command)}`,
    user: { username: "j.lindqvist" },
    objectRef: { resource: "pods", subresource: "exec", name: "checkout", namespace: "shop" },
    responseStatus: { code: 101 },
  };
  await post(requireEnv("TIERCEL_AUDIT_WEBHOOK"), { kind: "EventList", items: [event] });
}

async function post(url: string, payload: unknown): Promise<void> {
  const headers = { "Content-Type": "application/json" };
  const response = await fetch(url, { method: "POST", headers, body: JSON.stringify(payload) });
  if (!response.ok)
    throw new Error(`${url} rejected the request: ${response.status} ${await response.text()}`);
}

/** Returns the current page's WCAG violations. */
export async function violations(page: Page): Promise<string[]> {
  await page.evaluate(axe);
  return page.evaluate(async () => {
    const { violations } = await (
      globalThis as unknown as { axe: typeof import("axe-core") }
    ).axe.run();
    return violations.map(
      ({ id, nodes }) => `${id}: ${nodes.map(({ target }) => target.join(" ")).join(", ")}`,
    );
  });
}

/** Returns the WCAG violations in the dark and light themes, and takes a screenshot of each. */
export async function violationsInBothThemes(page: Page, name: string): Promise<string[]> {
  // A panel can appear before the page behind it has loaded its heading.
  await page.locator("h1").first().waitFor({ state: "attached" });

  const allViolations: string[] = [];
  for (const colorScheme of ["dark", "light"] as const) {
    await page.emulateMedia({ colorScheme });
    allViolations.push(...(await violations(page)));
    await takeScreenshot(page, `${name}-${colorScheme}`);
  }
  return allViolations;
}

/** Asserts that there are no WCAG violations in either theme or on a phone. Takes screenshots. */
export async function checkAccessibility(page: Page, name: string): Promise<void> {
  expect(await violationsInBothThemes(page, name)).toEqual([]);
  await page.setViewportSize(PHONE);
  expect(await violations(page)).toEqual([]);
  await takeScreenshot(page, `${name}-phone`);
  await page.setViewportSize(DESKTOP);
  await page.emulateMedia({ media: "print" });
  await takeScreenshot(page, `${name}-print`);
  await page.emulateMedia({ media: "screen" });
}
