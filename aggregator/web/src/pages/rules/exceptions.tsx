/** Exceptions that analysts have proposed. */
import { change } from "../../api/client";
import { useData } from "../../api/data";
import { may } from "../../api/session";
import type { Exception, Exceptions as List } from "../../api/types";
import { equals } from "../../condition";
import { moment, plural, visible } from "../../format";
import { alertsHref } from "../../url";

export function Exceptions() {
  const exceptions = useData<List>("/v1/exceptions", 60_000).value?.exceptions ?? [];
  if (exceptions.length === 0) return null;
  const proposed = exceptions.filter(({ accepted_by }) => !accepted_by).length;
  return (
    <details class="exceptions" open={proposed > 0}>
      <summary>
        <b>{plural(exceptions.length, "exception")}</b>, {proposed} to review
      </summary>
      <p class="quiet">
        Accepted ones have no effect until they are in the rule files:{" "}
        <code>tiercelctl rules exceptions</code> prints them.
      </p>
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
function Item({ id, rule, condition, reason, author, proposed_at, accepted_by }: Exception) {
  const startOfHistory = new Date(0).toISOString();

  return (
    <li>
      <b>{visible(rule)}:</b> {visible(reason)}{" "}
      <span class="dim">
        by {visible(author)}, {moment(proposed_at)}
        {accepted_by && `; accepted by ${visible(accepted_by)}`}
      </span>
      <pre>{visible(condition)}</pre>
      <a href={alertsHref(`${equals("rule", rule)} and ${condition}`, startOfHistory)}>
        Alerts that it matches
      </a>
      {may("manage_rules") && (
        <div class="buttons">
          {!accepted_by && (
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
