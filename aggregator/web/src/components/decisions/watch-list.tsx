/** The active watches, either for one incident or for all of them. */
import { change, query } from "../../api/client";
import { useData } from "../../api/data";
import { isClosed } from "../../api/incidents";
import { can } from "../../api/session";
import type { Incident, Watches } from "../../api/types";
import { sanitize, shortTime } from "../../format";
import { href } from "../../url";
import { openDialog } from ".";
import { subjectFromIncidents } from "./subject";

const REFRESH_MS = 60_000;

export function WatchList({ incident }: { incident?: Incident }) {
  const all = useData<Watches>("/v1/watches", REFRESH_MS).value?.watches ?? [];
  const watches = all.filter((watch) => !incident || watch.incident === incident.id);
  const canStart =
    incident &&
    (!isClosed(incident) || incident.classification === "true_positive") &&
    can("acknowledge");
  if (watches.length === 0 && !canStart) return null;

  return (
    <section class="watches">
      <h2>Watches</h2>
      <ul>
        {watches.map(({ incident: id, value, expires_at, author, scope }) => (
          <li key={`${id} ${value} ${scope}`}>
            <div>
              <code>{sanitize(value)}</code>{" "}
              <span class="dim">
                until {shortTime(expires_at)}, by {sanitize(author)}
                {scope && `, where ${sanitize(scope)}`}
              </span>
            </div>
            {!incident && <a href={href(`/incidents/${id}`)}>Incident</a>}
            {can("acknowledge") && (
              <button
                type="button"
                class="link"
                aria-label={`End the watch for ${sanitize(value)}`}
                onClick={() =>
                  change("end the watch", "DELETE", query(`/v1/incidents/${id}/watches`, { value }))
                }
              >
                End
              </button>
            )}
          </li>
        ))}
      </ul>
      {canStart && (
        <button
          type="button"
          class="link"
          onClick={() => openDialog("watch", subjectFromIncidents([incident]))}
        >
          Watch indicators…
        </button>
      )}
    </section>
  );
}
