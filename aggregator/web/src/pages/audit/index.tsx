/** The full audit log: who changed what, and when. */
import { query } from "../../api/client";
import { useData } from "../../api/data";
import type { AuditLog } from "../../api/types";
import { Loader } from "../../components/states";
import { plural, sanitize, shortTime } from "../../format";
import { param, replaceParams } from "../../url";
import "./audit.css";

const REFRESH_MS = 10_000;
const RANGES: [string, string][] = [
  ["", "All time"],
  ["24h", "Last 24 hours"],
  ["7days", "Last 7 days"],
  ["30days", "Last 30 days"],
];

/** The `author` and `since` filters are stored in the URL. */
export function AuditPage() {
  const log = useData<AuditLog>(
    query("/v1/audit", { author: param("author"), since: param("since") }),
    REFRESH_MS,
  );

  return (
    <main class="page audit-page" tabIndex={0}>
      <div class="page-head">
        <h1>Audit log</h1>
        <span class="dim">{log.value && plural(log.value.entries.length, "change")}</span>
        <form class="end" onSubmit={(event) => event.preventDefault()}>
          <input
            aria-label="Author"
            placeholder="Author"
            value={param("author")}
            onChange={(event) => replaceParams({ author: event.currentTarget.value.trim() })}
          />
          <select
            aria-label="Time range"
            value={param("since")}
            onChange={(event) => replaceParams({ since: event.currentTarget.value })}
          >
            {RANGES.map(([value, name]) => (
              <option key={value} value={value}>
                {name}
              </option>
            ))}
          </select>
        </form>
      </div>
      <Loader data={log}>
        {({ entries }) => (
          <table>
            <thead>
              <tr>
                <th class="time">Time</th>
                <th class="author">Author</th>
                <th class="action">Action</th>
                <th>Object</th>
                <th>Change</th>
              </tr>
            </thead>
            <tbody>
              {entries.map((entry) => (
                <tr key={entry.at + entry.action + entry.object}>
                  <td class="quiet" title={entry.at}>
                    {shortTime(entry.at)}
                  </td>
                  <td title={entry.author.kind}>
                    <b>{sanitize(entry.author.name)}</b>
                  </td>
                  <td>{entry.action}</td>
                  <td class="mono quiet" title={sanitize(entry.object)}>
                    {sanitize(entry.object)}
                  </td>
                  <td class="change">
                    {[entry.before, entry.after].filter(Boolean).map(sanitize).join(" → ")}
                  </td>
                </tr>
              ))}
              {entries.length === 0 && (
                <tr>
                  <td colSpan={5} class="quiet">
                    No changes
                  </td>
                </tr>
              )}
            </tbody>
          </table>
        )}
      </Loader>
    </main>
  );
}
