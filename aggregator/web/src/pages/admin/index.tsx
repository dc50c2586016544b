/** Users and tokens for admins, the own password and tokens for everybody. */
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

const ROLES = ["viewer", "analyst", "admin"];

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

function UserList() {
  const users = useData<Users>("/v1/users");
  const [link, setLink] = useState("");
  const show = (result: PasswordLink | null) =>
    setLink(result?.link ? `${location.origin}${href(`/${result.link.replace(/^\//, "")}`)}` : "");
  const userPath = (name: string) => `/v1/users/${encodeURIComponent(name)}`;
  const actions = (user: User) => (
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
        <button
          type="button"
          class="link"
          onClick={async () =>
            show(
              await change(
                "reset the password",
                "POST",
                `${userPath(user.name)}/reset-password`,
                {},
              ),
            )
          }
        >
          Reset password
        </button>
      )}{" "}
      <button
        type="button"
        class="link"
        onClick={() =>
          confirm(`Remove user ${user.name} with all tokens and views?`) &&
          change("remove the user", "DELETE", userPath(user.name))
        }
      >
        Remove
      </button>
    </>
  );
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
                <tr key={user.name} class={user.disabled ? "disabled" : ""}>
                  <td>
                    <b>{visible(user.name)}</b>{" "}
                    {user.disabled && <span class="warn">disabled</span>}
                  </td>
                  <td>
                    <select
                      aria-label={`Role of ${user.name}`}
                      value={user.role}
                      onChange={(event) =>
                        change("change the role", "PATCH", userPath(user.name), {
                          role: event.currentTarget.value,
                        })
                      }
                    >
                      {ROLES.map((role) => (
                        <option key={role}>{role}</option>
                      ))}
                    </select>
                  </td>
                  <td class="mono only-wide">{visible(user.scope) || "all alerts"}</td>
                  <td
                    class="quiet only-wide"
                    title={
                      user.oidc ? visible(`${user.oidc.subject} at ${user.oidc.issuer}`) : undefined
                    }
                  >
                    {user.login} {user.oidc && `as ${visible(user.oidc.name)}`}
                  </td>
                  <td class="quiet only-wide">
                    {user.last_used_at ? `${age(user.last_used_at)} ago` : "never"}
                  </td>
                  <td class="num">{actions(user)}</td>
                </tr>
              ))}
            </tbody>
          </table>
        )}
      </Loaded>
      <form
        class="inline-form"
        onSubmit={async (event) => {
          event.preventDefault();
          const form = event.currentTarget;
          const result = await change<PasswordLink>(
            "add the user",
            "POST",
            "/v1/users",
            Object.fromEntries(new FormData(form)),
          );
          if (result) form.reset();
          show(result);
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

/** Offers the roles up to the own one. */
function RoleSelect() {
  return (
    <select name="role" aria-label="Role">
      {ROLES.slice(0, ROLES.indexOf(session.value?.role ?? "viewer") + 1).map((role) => (
        <option key={role}>{role}</option>
      ))}
    </select>
  );
}

function TokenList() {
  const tokens = useData<Tokens>("/v1/tokens");
  const [added, setAdded] = useState("");
  const row = (token: Token) => (
    <tr key={`${token.user}/${token.name}`}>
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
  return (
    <section>
      <h2>API tokens</h2>
      <Loaded data={tokens}>
        {({ tokens: list }) =>
          list.length === 0 ? (
            <p class="quiet">No tokens.</p>
          ) : (
            <table>
              <tbody>{list.map(row)}</tbody>
            </table>
          )
        }
      </Loaded>
      {session.value?.kind === "user" && (
        <form
          class="inline-form"
          onSubmit={async (event) => {
            event.preventDefault();
            const form = event.currentTarget;
            const result = await change<TokenAdded>(
              "create the token",
              "POST",
              "/v1/tokens",
              Object.fromEntries(new FormData(form)),
            );
            if (result) form.reset();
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

function Password() {
  const [isChanged, setChanged] = useState(false);
  return (
    <section>
      <h2>Password</h2>
      <form
        class="inline-form"
        onSubmit={async (event) => {
          event.preventDefault();
          const form = event.currentTarget;
          const result = await change(
            "change the password",
            "POST",
            "/v1/session/password",
            Object.fromEntries(new FormData(form)),
          );
          if (result) form.reset();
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
