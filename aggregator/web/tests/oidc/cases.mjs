// Runs one single sign-on test case. Usage: cases.mjs CASE
//
// The corresponding Rust test starts the aggregator and checks its log against the "rejected:
// REASON" lines printed here.

import assert from "node:assert/strict";
import { chromium } from "playwright-core";
import {
  AGGREGATOR,
  CALLBACK,
  client,
  EXTERNAL_URL,
  logIn,
  newKey,
  reissueIdToken,
  rotateKey,
  start,
} from "./provider.mjs";

const account = (sub, name, ...groups) => ({ sub, claims: { preferred_username: name, groups } });
const ada = account("1", "ada", "dev", "soc");
const bearer = ({ token }) => client({ authorization: `Bearer ${token}` });

/** `reason` must appear in the log, and `code` selects the login page's error message. */
function assertRejected({ url, status }, reason, code = "failed") {
  assert.deepEqual([url, status], [`${EXTERNAL_URL}/login#error=${code}`, 401], reason);
  console.log(`rejected: ${reason}`);
}

/** Intercepts the provider's responses for one path. */
const intercept = (path, change) => ({
  intercept: (context) => context.path === path && change(context),
});
const replace = (path, response) => intercept(path, (context) => Object.assign(context, response));
const extend = (path, fields) => intercept(path, (context) => Object.assign(context.body, fields));

async function groups() {
  const page = "/alerts?condition=proc.name%3Dcat";
  const { url, role, scope } = await logIn(ada, page);
  assert.deepEqual([url, role, scope], [EXTERNAL_URL + page, "analyst", "k8s.ns.name = shop"]);
  assert.equal(
    (await logIn({ sub: "2", claims: { preferred_username: "bob", groups: "leads" } })).role,
    "admin",
  );
  assertRejected(await logIn(account("3", "eve", "sales")), "no role in `oidc.roles`", "no_role");
  const changeState = (url) => (url.startsWith(CALLBACK) ? url.replace("state=", "state=x") : url);
  assertRejected(await logIn(ada, page, changeState), "another login", "expired");

  for (const site of [
    "https://evil.example/",
    "//evil.example/",
    "/\\evil.example/",
    "@evil.example/",
    ".evil.example/",
    "/\r\nx: y",
  ]) {
    const { url, status } = await logIn(ada, site);
    assert.deepEqual([new URL(url).origin, status], [EXTERNAL_URL, 200], site);
  }

  // Use a real browser too, since it restricts which cookies are sent after a cross-site redirect.
  const executablePath = process.env.CHROMIUM;
  const rule = `MAP ${new URL(EXTERNAL_URL).host} ${new URL(AGGREGATOR).host}`;
  const browser = await chromium.launch({
    executablePath,
    args: ["--no-sandbox", `--host-resolver-rules=${rule}`],
  });
  const tab = await browser.newPage({ ignoreHTTPSErrors: true });
  await tab.goto(EXTERNAL_URL + page);
  await tab.getByText("Log in with").click();
  await tab.locator("[name=login]").fill(ada.sub);
  await tab.locator("[name=password]").fill("any");
  await tab.locator("[type=submit]").click();
  await tab.getByText("Continue").click();
  await tab.getByText("ada", { exact: true }).waitFor();
  assert.equal(tab.url(), EXTERNAL_URL + page);
  await browser.close();
}

async function sameName() {
  const lead = account("1", "kim", "leads");
  const first = await logIn(lead);
  await first.call("POST", "/tokens", { name: "mine" });
  const second = await logIn(account("2", "kim", "staff"));
  const elevated = await second.call("POST", "/tokens", { name: "t", role: "admin" });
  const ownToken = await second.call("POST", "/tokens", { name: "own" });
  const repeatLogin = await logIn(lead);
  const config = await bearer(elevated.token ? elevated : ownToken)("GET", "/config");
  assert.deepEqual(
    { create: elevated.status, config: config.status },
    { create: 403, config: 403 },
  );
  assert.notEqual(first.name, second.name);
  assert.equal(repeatLogin.name, first.name);
  assert.equal(
    (await first.call("GET", "/session")).role,
    "admin",
    "the first user's session is still valid",
  );
  const findMine = async (user) =>
    (await user.call("GET", "/tokens")).tokens.find(({ name }) => name === "mine");
  assert.equal(await findMine(second), undefined);

  const { users } = await first.call("GET", "/users");
  const subjects = users
    .filter((user) => user.oidc?.name === "kim")
    .map((user) => [user.oidc.subject, user.name]);
  assert.deepEqual(Object.fromEntries(subjects), { 1: first.name, 2: second.name });
  const { entries } = await first.call("GET", `/audit?author=${second.name}`);
  assert.deepEqual(
    entries.map((entry) => entry.action),
    ["create token", "log in"],
  );

  const renamed = await logIn(account("1", "Kim Novák", "leads"));
  assert.deepEqual([renamed.name, renamed.display_name], [first.name, "Kim Novák"]);
  assert.equal((await findMine(renamed)).user, renamed.name);

  await logIn(account("2", "kim", "leads"));
  assert.equal(
    (await bearer(ownToken)("GET", "/session")).role,
    "viewer",
    "promoting a user does not promote their tokens",
  );
  assert.equal(
    (await first.call("PATCH", `/users/${second.name}`, { disabled: true })).status,
    200,
  );
  assertRejected(await logIn(account("2", "another", "leads")), "is disabled", "disabled");
}

async function otherUsers() {
  const lead = await logIn(account("1", "kim", "leads"));
  assert.equal((await lead.call("POST", "/users", { name: "root", role: "admin" })).status, 200);
  const ssoRoot = await logIn(account("2", "root", "staff"));
  assert.deepEqual([ssoRoot.role, ssoRoot.name === "root"], ["viewer", false]);
  const proxySession = (name) => client({ "x-user": name })("GET", "/session");
  assert.equal((await proxySession("root")).role, "admin");
  for (const name of ["kim", lead.name]) assert.equal((await proxySession(name)).status, 401, name);
  assert.notEqual((await logIn(account("3", lead.name, "staff"))).name, lead.name);
  assert.equal(
    (await lead.call("POST", "/users", { name: "eve~0123abcd", role: "viewer" })).status,
    400,
  );
  assert.equal((await lead.call("POST", `/users/${ssoRoot.name}/reset-password`, {})).status, 409);
}

async function email() {
  const claims = { email: "kim@example.org", groups: ["staff"] };
  const withVerified = (token, info) => {
    return {
      sub: "1",
      claims,
      id_token: { email_verified: token },
      userinfo: { email_verified: info },
    };
  };
  for (const flags of [
    [false, "false"],
    [false, true],
    [true, false],
    [undefined, "false"],
    ["false", undefined],
  ]) {
    assertRejected(await logIn(withVerified(...flags)), "`email` claim is missing or unverified");
  }
  assert.equal((await logIn(withVerified(true, "true"))).display_name, claims.email);
}

async function audience() {
  assert.equal((await logIn({ ...ada, overrides: { aud: ["tiercel"] } })).status, 200);
  assert.equal(
    (await logIn({ ...ada, overrides: { aud: ["api", "tiercel"], azp: "tiercel" } })).status,
    200,
  );
  for (const azp of [undefined, "other"]) {
    assertRejected(
      await logIn({ ...ada, overrides: { aud: ["other", "tiercel"], azp } }),
      "issued for another client",
    );
  }
  assertRejected(await logIn({ ...ada, overrides: { aud: "other" } }), "Invalid audiences");
}

/** Tests each provider's ID token and user info claims, and the resulting display name. */
async function providers() {
  const [now, uuid, email] = [
    Math.floor(Date.now() / 1000),
    "5f0c2b1e-7d3a-4c58-9e61-0a4b8c2d7e93",
    "kim@example.org",
  ];
  const profile = { preferred_username: "kim", email, email_verified: true };
  const guest = "kim_example.org#EXT#@tenant.example";
  const fixtures = {
    keycloak: {
      sub: `f:${uuid}:kim`,
      token: {
        ...profile,
        typ: "ID",
        azp: "tiercel",
        acr: "1",
        sid: uuid,
        auth_time: 0,
        address: {},
        groups: ["/staff"],
      },
      info: { ...profile, realm_access: { roles: ["offline_access"] }, groups: ["/staff"] },
      name: "kim",
    },
    entra: {
      sub: "AAAAAAAAAAAAAAAAAAAAAJ4x-q_7Zc0PnV2mKd9TbWs",
      token: {
        ver: "2.0",
        tid: uuid,
        oid: uuid,
        nbf: now,
        preferred_username: guest,
        email,
        groups: [uuid],
      },
      info: { name: "Kim Novák", picture: "https://graph.example/v1.0/me/photo/$value", email },
      name: guest,
    },
    google: {
      sub: "104729381650273948561",
      token: { azp: "tiercel", hd: "example.org", email, email_verified: "true", locale: "en-GB" },
      info: { hd: "example.org", email, email_verified: true },
      name: email,
    },
    okta: {
      sub: "00u7k2m9qXw4ZpLc35d7",
      token: {
        ver: 1,
        jti: "ID.x",
        amr: ["pwd", "mfa"],
        idp: "00o1",
        auth_time: now,
        preferred_username: email,
        email,
      },
      info: {
        email_verified: true,
        updated_at: now,
        locale: "en_US",
        address: { country: "CZ" },
        groups: ["staff"],
      },
      name: email,
    },
    cognito: {
      sub: uuid,
      token: {
        "cognito:username": "kim",
        "cognito:groups": ["staff"],
        identities: [{ issuer: null, primary: "true", dateCreated: `${now}000` }],
        token_use: "id",
        email,
        email_verified: true,
      },
      info: {
        username: "kim",
        email,
        email_verified: "true",
        phone_number_verified: "false",
        "custom:team": "a",
      },
      name: email,
    },
    dex: {
      sub: "CgNraW0SBGxkYXA",
      token: {
        name: "Kim Novák",
        email,
        email_verified: true,
        groups: ["staff"],
        federated_claims: { user_id: "kim" },
      },
      info: { aud: "tiercel", exp: now + 60, email, email_verified: true, groups: ["staff"] },
      name: email,
    },
    hydra: {
      sub: "tenant|kim",
      token: { aud: ["tiercel"], rat: now, auth_time: now, sid: uuid, groups: ["staff"] },
      info: { aud: ["tiercel"], rat: now, iat: now, auth_time: now },
      name: "tenant|kim",
    },
  };
  for (const [provider, { sub, token, info, name }] of Object.entries(fixtures)) {
    const session = await logIn({ sub, overrides: token, ...extend("/me", info) });
    // Google doesn't send groups, and Cognito's groups require `groups_claim`.
    const role = ["google", "cognito"].includes(provider) ? "viewer" : "analyst";
    assert.deepEqual([session.display_name, session.role], [name, role], provider);
    assert.equal((await session.call("POST", "/tokens", { name: "ci" })).status, 200, provider);
  }
  const tooManyGroups = {
    _claim_names: { groups: "src1" },
    _claim_sources: { src1: { endpoint: "https://graph" } },
  };
  assertRejected(
    await logIn({ sub: "1", overrides: tooManyGroups }),
    "a reference instead of the `groups` claim",
    "no_role",
  );
}

async function groupsClaim() {
  const withEmail = (email_verified) => ({
    sub: "1",
    claims: { email: "kim@example.org", email_verified },
  });
  assert.equal((await logIn(withEmail(true))).role, "admin");
  assertRejected(await logIn(withEmail(false)), "no role in `oidc.roles`", "no_role");
}

async function assertClientAuth(expected, clientAuthMethods) {
  rotateKey({ clientAuthMethods, clientDefaults: { token_endpoint_auth_method: expected } });

  // This provider accepts either method from any client, so inspect the request.
  let method;
  const recordMethod = intercept("/token", ({ headers }) => {
    method = headers.authorization ? "client_secret_basic" : "client_secret_post";
  });
  const { status } = await logIn({ ...ada, ...recordMethod });
  assert.deepEqual([status, method], [200, expected]);
}

async function clientAuth() {
  await assertClientAuth("client_secret_post", ["client_secret_post"]);
  await assertClientAuth("client_secret_basic", ["client_secret_basic", "client_secret_post"]);
}

async function pinnedClientAuth() {
  await assertClientAuth("client_secret_post", ["client_secret_basic", "client_secret_post"]);
}

async function faults() {
  const session = await logIn(ada);
  rotateKey();
  assert.equal((await logIn(ada)).name, session.name);

  const discovery = "/.well-known/openid-configuration";
  // Generating a key in the handler could take longer than the aggregator's request timeout.
  const unknownKey = newKey();
  const stripSignature = ({ body }) => {
    body.id_token = `${Buffer.from('{"alg":"none"}').toString("base64url")}.${body.id_token.split(".")[1]}.`;
  };
  const hang = async () => {
    assert.equal(
      (await session.call("GET", "/session")).status,
      200,
      "other requests are not blocked",
    );
    await new Promise(() => {});
  };
  for (const [fault, reason] of [
    [
      intercept("/token", ({ body }) => reissueIdToken(body, {}, unknownKey)),
      "Signature verification failed",
    ],
    [intercept("/token", stripSignature), "No signature"],
    [{ overrides: { exp: 1 } }, "Expired"],
    [{ overrides: { nonce: "other" } }, "Invalid nonce"],
    [{ overrides: { iss: "https://evil.example" } }, "Invalid issuer"],
    [{ overrides: { sub: "" }, ...extend("/me", { sub: "" }) }, "invalid `sub` claim"],
    [extend("/token", { id_token: undefined }), "did not return an ID token"],
    [extend("/token", { id_token: "a.b.c" }), "Failed to parse"],
    [replace("/token", { status: 500, body: "broken" }), "500 Internal Server Error: broken"],
    [replace("/token", { body: " ".repeat(17 << 20) }), "body exceeds"],
    [intercept("/token", hang), "timed out"],
    [extend("/me", { sub: "2" }), "Invalid subject"],
    [replace("/me", { body: [] }), "failed to get the user info"],
    [replace("/jwks", { body: { keys: [] } }), "No matching key"],
    [
      replace(discovery, { body: "<html>", type: "html" }),
      "failed to fetch the provider configuration",
    ],
    [extend(discovery, { issuer: "https://evil.example" }), "unexpected issuer"],
    [extend(discovery, { token_endpoint: "http://sso.example/token" }), "does not use TLS"],
    [extend(discovery, { authorization_endpoint: "http://sso.example/auth" }), "does not use TLS"],
    [intercept(discovery, hang), "timed out"],
  ]) {
    assertRejected(await logIn({ ...ada, ...fault }), reason);
  }
  assert.equal((await logIn(ada)).status, 200);
}

setTimeout(() => assert.fail("timeout"), 120_000);
await start();
await {
  groups,
  sameName,
  otherUsers,
  email,
  audience,
  providers,
  groupsClaim,
  clientAuth,
  pinnedClientAuth,
  faults,
}[process.argv[2]]();
process.exit();
