/** An incident's decisions, responses and notifications, oldest first. */
import type { IncidentDetails, LogEntry } from "../../api/types";
import { clock, day, sanitize } from "../../format";

export function Log({ details: { log, incident } }: { details: IncidentDetails }) {
  if (log.length === 0) return null;

  return (
    <section class="log">
      <h2>Log</h2>
      <ol class="entries">
        {joinNotifications(log).map(({ at, text, author, note }, index) => (
          <li key={index}>
            <time dateTime={at} title={`${at} (UTC)`}>
              {clock(at)}
            </time>
            <div>
              <span class={author ? "" : "quiet"}>{sanitize(text)}</span>
              {day(at) !== day(incident.first_seen) && <span class="dim"> on {day(at)}</span>}
              {note && <q>{sanitize(note)}</q>}
            </div>
          </li>
        ))}
      </ol>
    </section>
  );
}

/** Puts the notifications that were delivered in the same second on one row. */
function joinNotifications(log: LogEntry[]): LogEntry[] {
  const joined: LogEntry[] = [];
  for (const entry of log) {
    const last = joined.at(-1);
    if (
      entry.kind === "notified" &&
      last?.kind === "notified" &&
      Date.parse(entry.at) - Date.parse(last.at) < 1_000
    )
      last.text += ` · ${entry.text}`;
    else joined.push({ ...entry });
  }
  return joined;
}
