// Logs in to the web UI with the password reset link in LINK, and isolates one of an incident's pods.
//
// Usage: isolate-pod.mjs URL INCIDENT NAMESPACE/POD
import { execSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { chromium } from "../../aggregator/web/node_modules/playwright-core/index.mjs";

const [url, incident, pod] = process.argv.slice(2);
const { LINK, SCREENSHOTS } = process.env;
const browser = await chromium.launch({
  executablePath: execSync("command -v chromium").toString().trim(),
  args: ["--no-proxy-server"],
});
const page = await (await browser.newContext({ ignoreHTTPSErrors: true })).newPage();

async function waitForText(text, screenshot) {
  await page.getByText(text).first().waitFor();
  if (SCREENSHOTS) await page.screenshot({ path: `${SCREENSHOTS}/${screenshot}.png` });
}

await page.goto(`${url}/${LINK}`);
const password = randomUUID();
await page.fill("[name=repeated]", password);
await page.fill("[name=password]", password);
await page.click("[type=submit]");
await waitForText("exec session by", "queue");

await page.goto(`${url}/incidents/${incident}`);
await page.getByRole("button", { name: new RegExp(`^Isolate container .* in pod ${pod}`) }).click();
await waitForText(`would isolate pod ${pod}`, "preview");
const dialog = page.getByRole("dialog");
await dialog.getByLabel("Reason").fill("a test");
await dialog.getByRole("button", { name: "Isolate" }).click();
await waitForText("Isolated:", "isolated");
await browser.close();
