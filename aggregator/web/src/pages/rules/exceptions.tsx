/** Exceptions that analysts have proposed. */
import { change } from "../../api/client";
import { useData } from "../../api/data";
import { may } from "../../api/session";
import type { Exception, Exceptions as List } from "../../api/types";
import { equals } from "../../condition";
import { count, moment, plural, visible } from "../../format";
import { alertsHref } from "../../url";

export function Exceptions() {
  const exceptions = useData<List>("/v1/exceptions", 15_000).value?.exceptions ?? [];
  if (exceptions.length === 0) return null;
  const proposed = exceptions.filter(({ state }) => state === "proposed").length;
  return (
    <details class="exceptions" open={proposed > 0}>
      <summary>
        <b>{plural(exceptions.length, "exception")}</b>, {proposed} to review
      </summary>
      {exceptions.some(({ state }) => state === "accepted") && (
        <p class="quiet">
          Agents apply only signed exceptions. To sign all accepted ones, run{" "}
          <code>tiercelctl rules exceptions sign --signing-key FILE</code>.
        </p>
      )}
      <ul>
        {exceptions.map((exception) => (
          <Item key={exception.id} {...exception} />
        ))}
      </ul>
    </details>
  );
}

/**
 * One proposed or accepted exception, with a link to the alerts that it matches. `change` sends a
 * request, and its first argument completes the error text "Failed to ...".
 */
function Item(exception: Exception) {
  const { id, state, rule, condition, reason, author, proposed_at, accepted_by } = exception;
  const startOfHistory = new Date(0).toISOString();

  return (
    <li>
      <b>{visible(rule)}:</b> {visible(reason)}{" "}
      <span class="dim">
        by {visible(author)}, {moment(proposed_at)}
        {accepted_by && `; accepted by ${visible(accepted_by)}`}
      </span>
      <pre>{visible(condition)}</pre>
      <Effect {...exception} />
      <a href={alertsHref(`${equals("rule", rule)} and ${condition}`, startOfHistory)}>
        Alerts that it matches
      </a>
      {may("manage_rules") && (
        <div class="buttons">
          {state === "proposed" && (
            <button
              type="button"
              onClick={() =>
                change("accept the exception", "POST", `/v1/exceptions/${id}/accept`, {})
              }
            >
              Accept
            </button>
          )}
          <button
            type="button"
            onClick={() => change("remove the exception", "DELETE", `/v1/exceptions/${id}`)}
          >
            Remove
          </button>
        </div>
      )}
    </li>
  );
}

/** Says where and until when an exception applies, and how many agents have confirmed it. */
function Effect({ state, hosts, expires_at, nodes, nodes_in_force }: Exception) {
  const where = hosts.length > 0 ? visible(hosts.join(", ")) : "all hosts";
  const isComplete = nodes > 0 && nodes_in_force === nodes;

  return (
    <p>
      {state === "signed" ? (
        <b class={isComplete ? undefined : "warn"}>
          In force on {count(nodes_in_force)} of {plural(nodes, "connected node")}.
        </b>
      ) : (
        <b>{state === "expired" ? "Expired." : "Not in force until it is signed."}</b>
      )}{" "}
      <span class="quiet">
        For {where}
        {expires_at && `, until ${moment(expires_at)}`}.
      </span>
    </p>
  );
}
