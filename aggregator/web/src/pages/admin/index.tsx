/** The Admin page: user management for admins, and password and token settings for everyone. */
import { useState } from "preact/hooks";
import { change } from "../../api/client";
import { useData } from "../../api/data";
import { session } from "../../api/session";
import type { PasswordLink, Token, TokenAdded, Tokens, User, Users } from "../../api/types";
import { Secret } from "../../components/secret";
import { Loader } from "../../components/states";
import { age, day, sanitize } from "../../format";
import { href } from "../../url";
import "./admin.css";

const ROLES = ["viewer", "analyst", "responder", "admin"];

export function AdminPage() {
  return (
    <main class="page admin">
      <div class="page-head">
        <h1>{session.value?.role === "admin" ? "Users and tokens" : "Password and tokens"}</h1>
      </div>
      {session.value?.role === "admin" && <UserList />}
      <TokenList />
      {session.value?.kind === "user" && <PasswordForm />}
    </main>
  );
}

const userPath = (name: string) => `/v1/users/${encodeURIComponent(name)}`;

/** Posts a form as JSON and resets it on success. Returns `null` on failure. */
async function postForm<T>(action: string, path: string, form: HTMLFormElement): Promise<T | null> {
  const result = await change<T>(action, "POST", path, Object.fromEntries(new FormData(form)));
  if (result) form.reset();
  return result;
}

interface UserProps {
  user: User;
  /** Displays the one-time link for setting a new password. */
  showLink: (result: PasswordLink | null) => void;
}

/** The actions for a user. Single sign-on users don't have a password to reset. */
function UserActions({ user, showLink }: UserProps) {
  const resetPassword = async () => {
    const path = `${userPath(user.name)}/reset-password`;
    showLink(await change("reset the password", "POST", path, {}));
  };

  return (
    <>
      <button
        type="button"
        class="link"
        onClick={() =>
          change("update the user", "PATCH", userPath(user.name), { disabled: !user.disabled })
        }
      >
        {user.disabled ? "Enable" : "Disable"}
      </button>{" "}
      {!user.oidc && (
        <button type="button" class="link" onClick={resetPassword}>
          Reset password
        </button>
      )}{" "}
      <button
        type="button"
        class="link"
        onClick={() =>
          confirm(`Remove user ${user.name} and all of their tokens?`) &&
          change("remove the user", "DELETE", userPath(user.name))
        }
      >
        Remove
      </button>
    </>
  );
}

function UserRow({ user, showLink }: UserProps) {
  const changeRole = (role: string) =>
    change("change the role", "PATCH", userPath(user.name), { role });

  return (
    <tr class={user.disabled ? "disabled" : ""}>
      <td>
        <b>{sanitize(user.name)}</b> {user.disabled && <span class="warn">disabled</span>}
      </td>
      <td>
        <select
          aria-label={`Role for ${user.name}`}
          value={user.role}
          onChange={(event) => changeRole(event.currentTarget.value)}
        >
          {ROLES.map((role) => (
            <option key={role}>{role}</option>
          ))}
        </select>
      </td>
      <td class="mono only-wide">{sanitize(user.scope) || "all alerts"}</td>
      <td
        class="quiet only-wide"
        title={user.oidc ? sanitize(`${user.oidc.subject} at ${user.oidc.issuer}`) : undefined}
      >
        {user.login} {user.oidc && `as ${sanitize(user.oidc.name)}`}
      </td>
      <td class="quiet only-wide">
        {user.last_used_at ? `${age(user.last_used_at)} ago` : "never"}
      </td>
      <td class="num">
        <UserActions user={user} showLink={showLink} />
      </td>
    </tr>
  );
}

/** The user table and the form for adding a user. */
function UserList() {
  const users = useData<Users>("/v1/users");
  const [link, setLink] = useState("");

  // Adding a user or resetting a password returns a one-time link as a path. Make it absolute.
  const showLink = (result: PasswordLink | null) =>
    setLink(result?.link ? `${location.origin}${href(`/${result.link.replace(/^\//, "")}`)}` : "");

  return (
    <section>
      <h2>Users</h2>
      <Loader data={users}>
        {({ users: list }) => (
          <table>
            <thead>
              <tr>
                <th>Name</th>
                <th class="role">Role</th>
                <th class="only-wide">Scope</th>
                <th class="only-wide">Login</th>
                <th class="only-wide">Last used</th>
                <th class="num actions">
                  <span class="sr-only">Actions</span>
                </th>
              </tr>
            </thead>
            <tbody>
              {list.map((user) => (
                <UserRow key={user.name} user={user} showLink={showLink} />
              ))}
            </tbody>
          </table>
        )}
      </Loader>
      <form
        class="inline-form"
        onSubmit={async (event) => {
          event.preventDefault();
          showLink(await postForm<PasswordLink>("add the user", "/v1/users", event.currentTarget));
        }}
      >
        <input name="name" aria-label="New username" placeholder="Name" required />
        <RoleSelect />
        <input name="scope" aria-label="Scope" placeholder="Scope, such as k8s.ns.name = shop" />
        <button type="submit">Add user</button>
      </form>
      <Secret label="Send the user this one-time link to set a password:" text={link} />
    </section>
  );
}

/** Lists the roles up to and including the current user's. */
function RoleSelect() {
  return (
    <select name="role" aria-label="Role">
      {ROLES.slice(0, ROLES.indexOf(session.value?.role ?? "viewer") + 1).map((role) => (
        <option key={role}>{role}</option>
      ))}
    </select>
  );
}

function TokenRow({ token }: { token: Token }) {
  return (
    <tr>
      <td>
        {sanitize(token.user)}/<b>{sanitize(token.name)}</b>
      </td>
      <td class="role">{token.role}</td>
      <td class="mono only-wide">{sanitize(token.scope) || "all alerts"}</td>
      <td class="quiet only-wide">expires {day(token.expires_at)}</td>
      <td class="quiet only-wide">
        {token.last_used_at ? `used ${age(token.last_used_at)} ago` : "never used"}
      </td>
      <td class="num">
        <button
          type="button"
          class="link"
          onClick={() =>
            confirm(`Revoke token ${token.name} for ${token.user}?`) &&
            change(
              "revoke the token",
              "DELETE",
              `/v1/tokens/${encodeURIComponent(token.user)}/${encodeURIComponent(token.name)}`,
            )
          }
        >
          Revoke
        </button>
      </td>
    </tr>
  );
}

/** The API token table and creation form. The form is hidden for certificate and token sessions. */
function TokenList() {
  const tokens = useData<Tokens>("/v1/tokens");
  const [newToken, setNewToken] = useState("");

  return (
    <section>
      <h2>API tokens</h2>
      <Loader data={tokens}>
        {({ tokens: list }) =>
          list.length === 0 ? (
            <p class="quiet">No tokens.</p>
          ) : (
            <table>
              <tbody>
                {list.map((token) => (
                  <TokenRow key={`${token.user}/${token.name}`} token={token} />
                ))}
              </tbody>
            </table>
          )
        }
      </Loader>
      {session.value?.kind === "user" && (
        <form
          class="inline-form"
          onSubmit={async (event) => {
            event.preventDefault();
            const result = await postForm<TokenAdded>(
              "create the token",
              "/v1/tokens",
              event.currentTarget,
            );
            setNewToken(result?.token ?? "");
          }}
        >
          <input name="name" aria-label="New token name" placeholder="Name" required />
          <RoleSelect />
          <button type="submit">Create token</button>
        </form>
      )}
      <Secret label="Copy this token now. It won't be shown again:" text={newToken} />
    </section>
  );
}

function PasswordForm() {
  const [isChanged, setChanged] = useState(false);

  return (
    <section>
      <h2>Password</h2>
      <form
        class="inline-form"
        onSubmit={async (event) => {
          event.preventDefault();
          const result = await postForm(
            "change the password",
            "/v1/session/password",
            event.currentTarget,
          );
          setChanged(result !== null);
        }}
      >
        <input
          name="current_password"
          type="password"
          aria-label="Current password"
          placeholder="Current password"
          autocomplete="current-password"
          required
        />
        <input
          name="password"
          type="password"
          aria-label="New password"
          placeholder="New password"
          autocomplete="new-password"
          minLength={12}
          required
        />
        <button type="submit">Change password</button>
      </form>
      {isChanged && <p role="status">Password changed. All other sessions were logged out.</p>}
    </section>
  );
}
