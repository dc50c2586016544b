/** Login with a password, a one-time link or single sign-on. */
import { useState } from "preact/hooks";
import { errorMessage, RequestError, request } from "../../api/client";
import { useData } from "../../api/data";
import { loadSession } from "../../api/session";
import type { LoginOptions } from "../../api/types";
import { href, navigate, path } from "../../url";
import "./login.css";

/** Returns the secret from a one-time link, `/login#link=SECRET`. */
const linkSecret = () => new URLSearchParams(location.hash.slice(1)).get("link");

/** Messages for failed single sign-on attempts, which redirect to `/login#error=CODE`. */
const SSO_ERRORS = new Map([
  ["denied", "The identity provider denied the login."],
  ["expired", "The login was started in another window or more than 10 minutes ago. Try again."],
  ["no_role", "None of your groups has a Tiercel role. Ask an admin to check oidc.roles."],
  ["disabled", "Your account is disabled or couldn't be created. Contact an admin."],
  ["failed", "Single sign-on failed. Check the aggregator log for details."],
]);

function ssoError(): string {
  const code = new URLSearchParams(location.hash.slice(1)).get("error");
  return SSO_ERRORS.get(code ?? "") ?? "";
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
  const [link] = useState(linkSecret);
  // The submitted credentials, saved if the server requires a password change.
  const [oldCredentials, setOldCredentials] = useState<{ name: string; password: string }>();
  const isSettingPassword = Boolean(link || oldCredentials);
  const [error, setError] = useState(ssoError);
  const [isBusy, setBusy] = useState(false);
  const oidc = useData<LoginOptions>("/v1/login").value?.oidc;

  const submit = async (data: FormData) => {
    const name = String(data.get("name"));
    const password = String(data.get("password"));
    if (isSettingPassword && password !== data.get("repeated"))
      return setError("Passwords don't match.");

    setBusy(true);
    try {
      if (link) await request("POST", "/v1/session/link", { link, password });
      else if (oldCredentials)
        await request("POST", "/v1/session", { ...oldCredentials, new_password: password });
      else await request("POST", "/v1/session", { name, password });

      await loadSession();
      // Leave the login page and strip any one-time link secret from the URL.
      const replaceHistory = true;
      if (path.value === "/login") navigate("/", replaceHistory);
      else if (link) navigate(path.value, replaceHistory);
    } catch (reason) {
      if (reason instanceof RequestError && reason.code === "password_change_required") {
        setOldCredentials({ name, password });
        setError("");
      } else {
        setError(errorMessage(reason));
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
      <h1>{isSettingPassword ? "Set your password" : "Log in"}</h1>
      {!isSecureContext && (
        <p class="bad" role="alert">
          Logging in requires HTTPS.{" "}
          <a href={location.href.replace("http:", "https:")}>Open this page over HTTPS</a>, or add a
          certificate to the proxy.
        </p>
      )}
      {!isSettingPassword && (
        <label class="field">
          <span>Username</span>
          <input name="name" autocomplete="username" autocapitalize="off" required />
        </label>
      )}
      <label class="field">
        <span>{isSettingPassword ? "New password (at least 12 characters)" : "Password"}</span>
        <input
          key={isSettingPassword}
          name="password"
          type="password"
          autocomplete={isSettingPassword ? "new-password" : "current-password"}
          minLength={isSettingPassword ? 12 : undefined}
          required
        />
      </label>
      {isSettingPassword && (
        <label class="field">
          <span>Confirm password</span>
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
          {isSettingPassword ? "Set password and log in" : "Log in"}
        </button>
        {oidc && !isSettingPassword && (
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
