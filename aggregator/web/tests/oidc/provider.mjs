// A test identity provider built on the certified `oidc-provider` package, and a client that logs
// in like a browser.

import assert from "node:assert/strict";
import { generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { createServer } from "node:http";
import Provider from "oidc-provider";

export const { AGGREGATOR, EXTERNAL_URL, ISSUER_URL, CLIENT_SECRET } = process.env;
export const CALLBACK = `${EXTERNAL_URL}/api/v1/login/oidc/callback`;

/**
 * The user who is logging in, identified by `sub`. `claims` go in both the ID token and the user
 * info, while `id_token` and `userinfo` add claims to only one of them. To simulate other providers
 * and failures, `overrides` replaces ID token claims before re-signing, and `intercept` modifies
 * any response.
 */
let account;
let key;
let handler;

export const newKey = () => generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey;

/** Restarts the provider with a new signing key and any additional settings. */
export function rotateKey(settings = {}) {
  key = newKey();
  const provider = new Provider(ISSUER_URL, {
    clients: [{ client_id: "tiercel", client_secret: CLIENT_SECRET, redirect_uris: [CALLBACK] }],
    jwks: { keys: [{ ...key.export({ format: "jwk" }), kid: randomUUID() }] },
    claims: { profile: ["preferred_username", "groups"], email: ["email", "email_verified"] },
    conformIdTokenClaims: false,
    findAccount: (_, sub) => ({
      accountId: sub,
      claims: (use) => ({ sub, ...account.claims, ...account[use] }),
    }),
    ...settings,
  });
  for (const event of ["server_error", "grant.error"])
    provider.on(event, (_, error) => console.error(error));
  provider.use(async (context, next) => {
    await next();
    if (context.path === "/token" && account.overrides)
      reissueIdToken(context.body, account.overrides);
    await account.intercept?.(context);
  });
  handler = provider.callback();
}

/** Overrides ID token claims in a token response and re-signs the token. */
export function reissueIdToken(tokens, claims, signingKey = key) {
  const [header, payload] = tokens.id_token.split(".");
  const json = JSON.stringify({ ...JSON.parse(Buffer.from(payload, "base64url")), ...claims });
  const message = `${header}.${Buffer.from(json).toString("base64url")}`;
  tokens.id_token = `${message}.${sign("sha256", Buffer.from(message), signingKey).toString("base64url")}`;
}

export async function start() {
  rotateKey();
  const usedSockets = new WeakSet();
  const server = createServer((request, response) => {
    // Simulate an idle timeout that expires just as the aggregator reuses the connection.
    const isAggregator = request.headers["user-agent"]?.startsWith("tiercel/");
    if (isAggregator && usedSockets.has(request.socket)) return request.socket.destroy();
    usedSockets.add(request.socket);
    handler(request, response);
  });
  await new Promise((resolve) => server.listen(new URL(ISSUER_URL).port, "127.0.0.1", resolve));
}

/** Opens a page and follows redirects, passing each through `browser.rewriteUrl`. */
async function open(browser, url, options = {}) {
  const { origin } = new URL(url);
  assert([EXTERNAL_URL, ISSUER_URL].includes(origin), `redirected to another site: ${url}`);
  browser.cookies[origin] ??= {};
  const cookies = browser.cookies[origin];
  const cookie = Object.entries(cookies).map((pair) => pair.join("="));
  // Generating a key can block this process for longer than the servers' idle timeouts.
  const headers = { connection: "close", cookie: cookie.join("; "), ...options.headers };
  // Nothing listens at the external URL, so send those requests directly to the aggregator.
  const response = await fetch(url.replace(EXTERNAL_URL, AGGREGATOR), {
    ...options,
    headers,
    redirect: "manual",
  });
  for (const header of response.headers.getSetCookie()) {
    const [, name, value] = header.match(/^([^=]+)=([^;]*)/);
    if (value) cookies[name] = value;
    else delete cookies[name];
  }
  const location = response.headers.get("location");
  if (location) return open(browser, browser.rewriteUrl(new URL(location, url).href));
  return { url, status: response.status, text: await response.text() };
}

/** Returns a function that calls the API with the given headers or a browser's cookies. */
export function client(headers, browser = { cookies: {} }) {
  return async (method, path, body) => {
    const options = {
      method,
      body: JSON.stringify(body),
      headers: { "content-type": "application/json", ...headers },
    };
    const { status, text } = await open(browser, `${EXTERNAL_URL}/api/v1${path}`, options);
    return { status, ...JSON.parse(text) };
  };
}

/** Logs in and returns the final URL, the session, and a `call` function for API requests. */
export async function logIn(user, returnTo = "/", rewriteUrl = (url) => url) {
  account = user;
  const browser = { cookies: {}, rewriteUrl };
  let page = await open(
    browser,
    `${EXTERNAL_URL}/api/v1/login/oidc?return=${encodeURIComponent(returnTo)}`,
  );
  for (const form of [
    { prompt: "login", login: account.sub, password: "any" },
    { prompt: "consent" },
  ]) {
    if (!page.url.startsWith(ISSUER_URL)) break;
    const [, action] =
      page.text.match(/action="([^"]+)"/) ?? assert.fail(`no form at ${page.url}: ${page.text}`);
    page = await open(browser, new URL(action, page.url).href, {
      method: "POST",
      body: new URLSearchParams(form),
    });
  }
  const call = client({}, browser);
  return { url: page.url, call, ...(await call("GET", "/session")) };
}
