/** What to look for on other hosts, with the search of their journals, and what to clean up. */
import { useState } from "preact/hooks";
import { reasonOf, request } from "../../api/client";
import { may, missingPermission } from "../../api/session";
import type { ActivitySearch, Cleanup as File, Indicator } from "../../api/types";
import { count, moment, visible } from "../../format";

const KINDS = { hash: "SHA-256", url: "URL", domain: "Domain", address: "Address" };

const FILE_KINDS = {
  key: "SSH key",
  job: "Job",
  unit: "Unit",
  account: "Account",
  startup: "Start-up",
  program: "Program",
  secret: "Secret",
  copy: "Its copy",
};

/** This many hosts are named for each reason why they were not searched. */
const NAMES_MAX = 10;

/** The indicators. Those that every host has, such as the hash of `cat`, are folded. */
export function Indicators({ indicators }: { indicators: Indicator[] }) {
  const [showsAll, setShowsAll] = useState(false);
  if (indicators.length === 0) return null;

  const shown = indicators.filter(({ routine }) => showsAll || !routine);
  const copyAll = () => navigator.clipboard.writeText(shown.map(({ value }) => value).join("\n"));

  return (
    <section class="indicators labelled">
      <h2>
        What to look for
        {shown.length > 1 && (
          <button type="button" class="link" onClick={copyAll}>
            Copy all
          </button>
        )}
      </h2>
      <dl>
        {shown.map((indicator) => (
          <Line key={indicator.value} indicator={indicator} />
        ))}
      </dl>
      {shown.length < indicators.length && (
        <button type="button" class="link" onClick={() => setShowsAll(true)}>
          Show {count(indicators.length - shown.length)} of the system, such as its programs
        </button>
      )}
    </section>
  );
}

function Line({ indicator: { kind, value, source } }: { indicator: Indicator }) {
  // A text says that the search runs, or why it has failed.
  const [result, setResult] = useState<ActivitySearch | string | null>(null);
  const [isSearching, setSearching] = useState(false);

  const search = async () => {
    setSearching(true);
    setResult("Searching the journals of all hosts…");
    const searching = request<ActivitySearch>("POST", "/v1/activity/search", { text: value });
    setResult(await searching.catch((error) => `Failed to search: ${reasonOf(error)}`));
    setSearching(false);
  };

  return (
    <div>
      <dt>{KINDS[kind]}</dt>
      <dd>
        <code>{visible(value)}</code> <span class="dim">{visible(source)}</span>{" "}
        <span class="actions">
          <button type="button" class="link" onClick={() => navigator.clipboard.writeText(value)}>
            Copy
          </button>
          <button
            type="button"
            class="link"
            disabled={isSearching || !may("search_activity")}
            title={missingPermission("search_activity")}
            onClick={search}
          >
            Where else?
          </button>
        </span>
        <div role="status">
          {typeof result === "string" ? (
            <p class="found quiet">{visible(result)}</p>
          ) : (
            result && <Found search={result} />
          )}
        </div>
      </dd>
    </div>
  );
}

/** The result of a search, and what the search has not covered. */
function Found({ search: { summary, matches, searched, missing } }: { search: ActivitySearch }) {
  const doubts = new Map<string, string[]>();
  const add = (doubt: string, host: string) =>
    doubts.set(doubt, [...(doubts.get(doubt) ?? []), host]);
  for (const { hostname, reason } of missing) add(`Not searched (${reason})`, hostname);
  for (const { hostname, warnings } of searched)
    for (const warning of warnings) add(`Searched in part (${warning})`, hostname);

  return (
    <div class="found">
      <b>{visible(summary)}</b>
      <ul>
        {matches.map(({ hostname, origin, user, activity, entries, last_seen }, index) => (
          <li key={index}>
            {visible([hostname, origin].filter(Boolean).join(", "))}:{" "}
            <code>{visible(activity)}</code>{" "}
            <span class="dim">
              {visible(user)} · {entries > 1 && `${count(entries)} entries, last `}
              {moment(last_seen)}
            </span>
          </li>
        ))}
      </ul>
      {[...doubts].map(([doubt, hosts]) => (
        <p key={doubt} class="quiet">
          {visible(`${doubt}: ${hosts.slice(0, NAMES_MAX).join(", ")}`)}
          {hosts.length > NAMES_MAX && ` and ${count(hosts.length - NAMES_MAX)} more`}
        </p>
      ))}
    </div>
  );
}

/** The files that the incident has changed to stay, and the secrets that it has read. */
export function Cleanup({ files, hasSeveralHosts }: { files: File[]; hasSeveralHosts: boolean }) {
  if (files.length === 0) return null;

  return (
    <section class="cleanup labelled">
      <h2>
        What to clean up <span class="dim">as far as the rules of the agent watch these files</span>
      </h2>
      <dl>
        {files.map(({ kind, path, hostname, command }) => (
          <div key={`${kind} ${hostname} ${path}`}>
            <dt>{FILE_KINDS[kind]}</dt>
            <dd>
              <code>{visible(path)}</code>{" "}
              <span class="dim" title={visible(command)}>
                {kind === "secret" ? "read" : "written"} by {visible(command.split(" ")[0] ?? "")}
                {hasSeveralHosts && ` on ${visible(hostname)}`}
              </span>
            </dd>
          </div>
        ))}
      </dl>
    </section>
  );
}
