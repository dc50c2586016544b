/** Login with a password, a one-time link or single sign-on. */
import { useState } from "preact/hooks";
import { RequestError, reasonOf, request } from "../../api/client";
import { useData } from "../../api/data";
import { loadSession } from "../../api/session";
import type { LoginOptions } from "../../api/types";
import { href, navigate, path } from "../../url";
import "./login.css";

/** Secret of a one-time link `/login#link=SECRET`. */
const linkSecret = () => new URLSearchParams(location.hash.slice(1)).get("link");

/** The reasons for which a single sign-on ends at `/login#error=CODE`, by their codes. */
const SSO_REFUSALS = new Map([
  ["denied", "The identity provider has denied the login."],
  ["expired", "The login was begun in another window, or more than 10 minutes ago. Try again."],
  ["no_role", "Your groups give you no role in Tiercel. Ask an admin to check api.oidc.roles."],
  ["disabled", "Your user is disabled or cannot be added. Ask an admin."],
  ["failed", "The single sign-on has failed. The log of the aggregator has the reason."],
]);

function ssoRefusal(): string {
  const code = new URLSearchParams(location.hash.slice(1)).get("error");
  return SSO_REFUSALS.get(code ?? "") ?? "";
}

export function LoginPage() {
  return (
    <main class="login">
      <p class="brand">
        <svg viewBox="0 0 15 16" aria-hidden="true">
          <path d="M0 0h15v3H0zM0 4.5h12v3H0zM0 9h8v3H0zM0 13.5h4V16H0z" />
        </svg>
        Tiercel
      </p>
      <LoginForm />
    </main>
  );
}

/** The login form, which is also shown over a page whose session has expired. */
export function LoginForm() {
  // The secret of a one-time link for setting a password, if the page was opened with such a link.
  const [link] = useState(linkSecret);
  // The entered name and password, kept if the server demands that the password be changed.
  const [initial, setInitial] = useState<{ name: string; password: string }>();
  // Whether the form sets a new password instead of asking for the current one.
  const setsPassword = Boolean(link || initial);
  const [error, setError] = useState(ssoRefusal);
  const [isBusy, setBusy] = useState(false);
  const oidc = useData<LoginOptions>("/v1/login").value?.oidc;

  const submit = async (data: FormData) => {
    const name = String(data.get("name"));
    const password = String(data.get("password"));
    if (setsPassword && password !== data.get("repeated")) return setError("The passwords differ.");

    setBusy(true);
    try {
      if (link) await request("POST", "/v1/session/link", { link, password });
      else if (initial)
        await request("POST", "/v1/session", { ...initial, new_password: password });
      else await request("POST", "/v1/session", { name, password });

      await loadSession();
      // Leave the login page, and remove the secret of a one-time link from the URL.
      const replacesHistory = true;
      if (path.value === "/login") navigate("/", replacesHistory);
      else if (link) navigate(path.value, replacesHistory);
    } catch (reason) {
      if (reason instanceof RequestError && reason.code === "password_change_required") {
        setInitial({ name, password });
        setError("");
      } else {
        setError(reasonOf(reason));
      }
    }
    setBusy(false);
  };

  return (
    <form
      class="login-form"
      onSubmit={(event) => {
        event.preventDefault();
        submit(new FormData(event.currentTarget));
      }}
    >
      <h1>{setsPassword ? "Set your password" : "Log in"}</h1>
      {!isSecureContext && (
        <p class="bad" role="alert">
          Logins need HTTPS.{" "}
          <a href={location.href.replace("http:", "https:")}>Open this page with HTTPS</a>, or give
          the proxy a certificate.
        </p>
      )}
      {!setsPassword && (
        <label class="field">
          <span>User name</span>
          <input name="name" autocomplete="username" autocapitalize="off" required />
        </label>
      )}
      <label class="field">
        <span>{setsPassword ? "New password, at least 12 characters" : "Password"}</span>
        <input
          key={setsPassword}
          name="password"
          type="password"
          autocomplete={setsPassword ? "new-password" : "current-password"}
          minLength={setsPassword ? 12 : undefined}
          required
        />
      </label>
      {setsPassword && (
        <label class="field">
          <span>Repeat the password</span>
          <input name="repeated" type="password" autocomplete="new-password" required />
        </label>
      )}
      {error && (
        <p class="bad" role="alert">
          {error}
        </p>
      )}
      <div class="buttons">
        <button type="submit" class="main" disabled={isBusy}>
          {setsPassword ? "Set password and log in" : "Log in"}
        </button>
        {oidc && !setsPassword && (
          <a
            class="button"
            href={href(
              `/api/v1/login/oidc?return=${encodeURIComponent(path.value === "/login" ? "/" : path.value + location.search)}`,
            )}
          >
            Log in with {oidc}
          </a>
        )}
      </div>
    </form>
  );
}
