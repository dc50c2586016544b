/** The whole audit log: who changed what, and when. */
import { query } from "../../api/client";
import { useData } from "../../api/data";
import type { AuditLog } from "../../api/types";
import { Loaded } from "../../components/states";
import { moment, plural, visible } from "../../format";
import { param, replaceParams } from "../../url";
import "./audit.css";

const REFRESH_MS = 10_000;
const PERIODS: [string, string][] = [
  ["", "All"],
  ["24h", "Last 24 h"],
  ["7days", "Last 7 days"],
  ["30days", "Last 30 days"],
];

/** Lists who changed what. The filters for author (`author`) and period (`since`) are in the URL. */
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
            aria-label="Period"
            value={param("since")}
            onChange={(event) => replaceParams({ since: event.currentTarget.value })}
          >
            {PERIODS.map(([value, name]) => (
              <option key={value} value={value}>
                {name}
              </option>
            ))}
          </select>
        </form>
      </div>
      <Loaded data={log}>
        {({ entries }) => (
          <table>
            <thead>
              <tr>
                <th class="time">Time</th>
                <th class="author">Author</th>
                <th class="action">Action</th>
                <th class="only-wide">Object</th>
                <th>Change</th>
              </tr>
            </thead>
            <tbody>
              {entries.map((entry) => (
                <tr key={entry.at + entry.action + entry.object}>
                  <td class="quiet" title={entry.at}>
                    {moment(entry.at)}
                  </td>
                  <td title={entry.author.kind}>
                    <b>{visible(entry.author.name)}</b>
                  </td>
                  <td>{entry.action}</td>
                  <td class="mono quiet only-wide" title={visible(entry.object)}>
                    {visible(entry.object)}
                  </td>
                  <td class="change">
                    {[entry.before, entry.after].filter(Boolean).map(visible).join(" → ")}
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
      </Loaded>
    </main>
  );
}
