// The certified provider `oidc-provider`, and a client that logs in like a browser.

import assert from "node:assert/strict";
import { generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { createServer } from "node:http";
import Provider from "oidc-provider";

export const { AGGREGATOR, EXTERNAL_URL, ISSUER_URL, CLIENT_SECRET } = process.env;
export const CALLBACK = `${EXTERNAL_URL}/api/v1/login/oidc/callback`;

/**
 * The person who logs in: `sub`; `claims` for ID token and user info, `id_token` and `userinfo` for one of them. Two keys
 * imitate other providers and faults: `edit` changes the claims of the ID token, which is then signed again, and
 * `intercept` changes any response.
 */
let person;
let key;
let handle;

export const newKey = () => generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey;

/** Starts the provider again, with another signing key. */
export function rotateKey() {
  key = newKey();
  const provider = new Provider(ISSUER_URL, {
    clients: [{ client_id: "tiercel", client_secret: CLIENT_SECRET, redirect_uris: [CALLBACK] }],
    jwks: { keys: [{ ...key.export({ format: "jwk" }), kid: randomUUID() }] },
    claims: { profile: ["preferred_username", "groups"], email: ["email", "email_verified"] },
    conformIdTokenClaims: false,
    findAccount: (_, sub) => ({
      accountId: sub,
      claims: (use) => ({ sub, ...person.claims, ...person[use] }),
    }),
  });
  for (const event of ["server_error", "grant.error"])
    provider.on(event, (_, error) => console.error(error));
  provider.use(async (context, next) => {
    await next();
    if (context.path === "/token" && person.edit) signAgain(context.body, person.edit);
    await person.intercept?.(context);
  });
  handle = provider.callback();
}

/** Changes claims of the ID token in a token response. */
export function signAgain(tokens, claims, signingKey = key) {
  const [header, payload] = tokens.id_token.split(".");
  const changed = JSON.stringify({ ...JSON.parse(Buffer.from(payload, "base64url")), ...claims });
  const signed = `${header}.${Buffer.from(changed).toString("base64url")}`;
  tokens.id_token = `${signed}.${sign("sha256", Buffer.from(signed), signingKey).toString("base64url")}`;
}

export async function start() {
  rotateKey();
  const server = createServer((request, response) => handle(request, response));
  await new Promise((resolve) => server.listen(new URL(ISSUER_URL).port, "127.0.0.1", resolve));
}

/** Opens a page and follows redirects, which `change` can change. */
async function open(browser, url, options = {}) {
  const { origin } = new URL(url);
  assert([EXTERNAL_URL, ISSUER_URL].includes(origin), `redirected to another site: ${url}`);
  browser.cookies[origin] ??= {};
  const cookies = browser.cookies[origin];
  const cookie = Object.entries(cookies).map((pair) => pair.join("="));
  const headers = { cookie: cookie.join("; "), ...options.headers };
  // The external URL has no server.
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
  if (location) return open(browser, browser.change(new URL(location, url).href));
  return { url, status: response.status, text: await response.text() };
}

/** Returns a function that calls the API with the cookies of a browser, or with headers. */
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

/** Returns the URL after the login, the session, and `call` for further requests. */
export async function logIn(next, returnTo = "/", change = (url) => url) {
  person = next;
  const browser = { cookies: {}, change };
  let page = await open(
    browser,
    `${EXTERNAL_URL}/api/v1/login/oidc?return=${encodeURIComponent(returnTo)}`,
  );
  for (const form of [
    { prompt: "login", login: person.sub, password: "any" },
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
