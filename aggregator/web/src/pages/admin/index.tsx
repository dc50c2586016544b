/** The page on which admins manage users, and every user manages their password and tokens. */
import { useState } from "preact/hooks";
import { change } from "../../api/client";
import { useData } from "../../api/data";
import { session } from "../../api/session";
import type { PasswordLink, Token, TokenAdded, Tokens, User, Users } from "../../api/types";
import { Secret } from "../../components/secret";
import { Loaded } from "../../components/states";
import { age, day, visible } from "../../format";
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
      {session.value?.kind === "user" && <Password />}
    </main>
  );
}

const userPath = (name: string) => `/v1/users/${encodeURIComponent(name)}`;

/** Sends the fields of a submitted form as JSON, and clears the form if the change succeeded. */
async function postForm<T>(what: string, path: string, form: HTMLFormElement): Promise<T | null> {
  const result = await change<T>(what, "POST", path, Object.fromEntries(new FormData(form)));
  if (result) form.reset();
  return result;
}

interface UserProps {
  user: User;
  /** Shows the one-time link with which the user sets a new password. */
  showLink: (result: PasswordLink | null) => void;
}

/**
 * The buttons in the row of a user. `change` sends a request, and its first argument completes the
 * error text "Failed to ...". A user from single sign-on (`oidc`) has no password to reset.
 */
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
          change("change the user", "PATCH", userPath(user.name), { disabled: !user.disabled })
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
          confirm(`Remove user ${user.name} with all tokens?`) &&
          change("remove the user", "DELETE", userPath(user.name))
        }
      >
        Remove
      </button>
    </>
  );
}

/**
 * One user in the table. The scope is a condition that limits which alerts the user sees, and
 * `login` is how the user logs in. `visible` exposes deceptive characters in a text.
 */
function UserRow({ user, showLink }: UserProps) {
  const changeRole = (role: string) =>
    change("change the role", "PATCH", userPath(user.name), { role });

  return (
    <tr class={user.disabled ? "disabled" : ""}>
      <td>
        <b>{visible(user.name)}</b> {user.disabled && <span class="warn">disabled</span>}
      </td>
      <td>
        <select
          aria-label={`Role of ${user.name}`}
          value={user.role}
          onChange={(event) => changeRole(event.currentTarget.value)}
        >
          {ROLES.map((role) => (
            <option key={role}>{role}</option>
          ))}
        </select>
      </td>
      <td class="mono only-wide">{visible(user.scope) || "all alerts"}</td>
      <td
        class="quiet only-wide"
        title={user.oidc ? visible(`${user.oidc.subject} at ${user.oidc.issuer}`) : undefined}
      >
        {user.login} {user.oidc && `as ${visible(user.oidc.name)}`}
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

/** The table of users, and the form that adds one. */
function UserList() {
  const users = useData<Users>("/v1/users");
  const [link, setLink] = useState("");

  // A new user, or one whose password was reset, gets a one-time link. The server returns only its
  // path, which becomes a full URL here.
  const showLink = (result: PasswordLink | null) =>
    setLink(result?.link ? `${location.origin}${href(`/${result.link.replace(/^\//, "")}`)}` : "");

  return (
    <section>
      <h2>Users</h2>
      <Loaded data={users}>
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
                  <span class="vh">Actions</span>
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
      </Loaded>
      <form
        class="inline-form"
        onSubmit={async (event) => {
          event.preventDefault();
          showLink(await postForm<PasswordLink>("add the user", "/v1/users", event.currentTarget));
        }}
      >
        <input name="name" aria-label="Name of the new user" placeholder="Name" required />
        <RoleSelect />
        <input name="scope" aria-label="Scope" placeholder="Scope, such as k8s.ns.name = shop" />
        <button type="submit">Add user</button>
      </form>
      <Secret name="The user sets a password with this one-time link:" text={link} />
    </section>
  );
}

/** Offers the roles that are not higher than the role of the logged-in user. */
function RoleSelect() {
  return (
    <select name="role" aria-label="Role">
      {ROLES.slice(0, ROLES.indexOf(session.value?.role ?? "viewer") + 1).map((role) => (
        <option key={role}>{role}</option>
      ))}
    </select>
  );
}

/**
 * One API token in the table. `visible` exposes deceptive characters in a text. `change` sends a
 * request, and its first argument completes the error text "Failed to ...".
 */
function TokenRow({ token }: { token: Token }) {
  return (
    <tr>
      <td>
        {visible(token.user)}/<b>{visible(token.name)}</b>
      </td>
      <td class="role">{token.role}</td>
      <td class="mono only-wide">{visible(token.scope) || "all alerts"}</td>
      <td class="quiet only-wide">expires {day(token.expires_at)}</td>
      <td class="quiet only-wide">
        {token.last_used_at ? `used ${age(token.last_used_at)} ago` : "never used"}
      </td>
      <td class="num">
        <button
          type="button"
          class="link"
          onClick={() =>
            confirm(`Revoke token ${token.name} of ${token.user}?`) &&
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

/**
 * The table of API tokens. The form that creates one is shown only to a logged-in user, not to a
 * session from a certificate or token. `added` is the secret of the token just created.
 */
function TokenList() {
  const tokens = useData<Tokens>("/v1/tokens");
  const [added, setAdded] = useState("");

  return (
    <section>
      <h2>API tokens</h2>
      <Loaded data={tokens}>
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
      </Loaded>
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
            setAdded(result?.token ?? "");
          }}
        >
          <input name="name" aria-label="Name of the new token" placeholder="Name" required />
          <RoleSelect />
          <button type="submit">Create token</button>
        </form>
      )}
      <Secret name="The token is shown only once:" text={added} />
    </section>
  );
}

/** The form with which users change their own password. `postForm` returns `null` on failure. */
function Password() {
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
      {isChanged && <p role="status">Password changed. All other sessions ended.</p>}
    </section>
  );
}
