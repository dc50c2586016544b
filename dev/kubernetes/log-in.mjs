// Opens the web UI in Chromium, logs in as admin if PASSWORD is set, and waits for text to appear.
//
// Usage: log-in.mjs URL TEXT [CLUSTER-PAGE-TEXT]
import { execSync } from "node:child_process";
import { chromium } from "../../aggregator/web/node_modules/playwright-core/index.mjs";

const [url, text, clusterText] = process.argv.slice(2);
const { PASSWORD, NEW_PASSWORD, SCREENSHOTS } = process.env;
const browser = await chromium.launch({
  executablePath: execSync("command -v chromium").toString().trim(),
  args: ["--no-proxy-server", "--host-resolver-rules=MAP alerts.example.org 127.0.0.1"],
});
const page = await (await browser.newContext({ ignoreHTTPSErrors: true })).newPage();
await page.goto(url);
if (PASSWORD) {
  await page.fill("[name=name]", "admin");
  await page.fill("[name=password]", PASSWORD);
  await page.click("[type=submit]");
}
if (NEW_PASSWORD) {
  await page.fill("[name=repeated]", NEW_PASSWORD);
  await page.fill("[name=password]", NEW_PASSWORD);
  await page.click("[type=submit]");
}
async function waitForText(text) {
  await page.getByText(text).first().waitFor();
  console.log(`${page.url()} shows: ${text}`);
  if (SCREENSHOTS) await page.screenshot({ path: `${SCREENSHOTS}/${page.url().replace(/\W+/g, "-")}.png` });
}
await waitForText(text);
if (clusterText) {
  await page.goto(`${url}/cluster`);
  await waitForText(clusterText);
}
await browser.close();
