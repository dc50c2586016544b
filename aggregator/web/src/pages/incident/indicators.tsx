/** The Indicators section, with its fleet-wide journal search, and the Cleanup section. */
import { useState } from "preact/hooks";
import { errorMessage, request } from "../../api/client";
import { can, missingPermission } from "../../api/session";
import type { ActivitySearch, CleanupItem, Indicator } from "../../api/types";
import { count, plural, sanitize, shortTime } from "../../format";

const INDICATOR_LABELS = { hash: "SHA-256", url: "URL", domain: "Domain", address: "Address" };

const FILE_LABELS = {
  key: "SSH key",
  job: "Job",
  unit: "Unit",
  account: "Account",
  startup: "Startup",
  program: "Program",
  secret: "Secret",
  config: "Config",
  copy: "Secret copy",
  other: "File",
};

/** The maximum number of hosts to list per search warning. */
const HOSTS_MAX = 10;

/** Indicators common to every host, such as the hash of `cat`, are collapsed by default. */
export function Indicators({ indicators }: { indicators: Indicator[] }) {
  const [isExpanded, setExpanded] = useState(false);
  if (indicators.length === 0) return null;

  const shown = indicators.filter(({ routine }) => isExpanded || !routine);
  const copyAll = () => navigator.clipboard.writeText(shown.map(({ value }) => value).join("\n"));

  return (
    <section class="indicators labeled">
      <h2>
        Indicators
        {shown.length > 1 && (
          <button type="button" class="link" onClick={copyAll}>
            Copy all
          </button>
        )}
      </h2>
      <dl>
        {shown.map((indicator) => (
          <IndicatorRow key={indicator.value} indicator={indicator} />
        ))}
      </dl>
      {shown.length < indicators.length && (
        <button type="button" class="link" onClick={() => setExpanded(true)}>
          Show {plural(indicators.length - shown.length, "common system indicator")}
        </button>
      )}
    </section>
  );
}

function IndicatorRow({ indicator: { kind, value, source } }: { indicator: Indicator }) {
  // A string is a progress or error message.
  const [result, setResult] = useState<ActivitySearch | string | null>(null);
  const [isSearching, setSearching] = useState(false);

  const search = async () => {
    setSearching(true);
    setResult("Searching journals on all hosts…");
    const response = request<ActivitySearch>("POST", "/v1/activity/search", { text: value });
    setResult(await response.catch((error) => `Search failed: ${errorMessage(error)}`));
    setSearching(false);
  };

  return (
    <div>
      <dt>{INDICATOR_LABELS[kind]}</dt>
      <dd>
        <code>{sanitize(value)}</code> <span class="dim">{sanitize(source)}</span>{" "}
        <span class="actions">
          <button type="button" class="link" onClick={() => navigator.clipboard.writeText(value)}>
            Copy
          </button>
          <button
            type="button"
            class="link"
            disabled={isSearching || !can("search_activity")}
            title={missingPermission("search_activity")}
            onClick={search}
          >
            Where else?
          </button>
        </span>
        <div role="status">
          {typeof result === "string" ? (
            <p class="search-results quiet">{sanitize(result)}</p>
          ) : (
            result && <SearchResults search={result} />
          )}
        </div>
      </dd>
    </div>
  );
}

/** Lists the matches and any hosts that weren't fully searched. */
function SearchResults({
  search: { summary, matches, searched, missing },
}: {
  search: ActivitySearch;
}) {
  const hostsByWarning = new Map<string, string[]>();
  const add = (message: string, host: string) =>
    hostsByWarning.set(message, [...(hostsByWarning.get(message) ?? []), host]);
  for (const { hostname, reason } of missing) add(`Not searched (${reason})`, hostname);
  for (const { hostname, warnings } of searched)
    for (const warning of warnings) add(`Partially searched (${warning})`, hostname);

  return (
    <div class="search-results">
      <b>{sanitize(summary)}</b>
      <ul>
        {matches.map(({ hostname, origin, user, activity, entries, last_seen }, index) => (
          <li key={index}>
            {sanitize([hostname, origin].filter(Boolean).join(", "))}:{" "}
            <code>{sanitize(activity)}</code>{" "}
            <span class="dim">
              {sanitize(user)} · {entries > 1 && `${count(entries)} entries, last `}
              {shortTime(last_seen)}
            </span>
          </li>
        ))}
      </ul>
      {[...hostsByWarning].map(([message, hosts]) => (
        <p key={message} class="quiet">
          {sanitize(`${message}: ${hosts.slice(0, HOSTS_MAX).join(", ")}`)}
          {hosts.length > HOSTS_MAX && ` and ${count(hosts.length - HOSTS_MAX)} more`}
        </p>
      ))}
    </div>
  );
}

/** Lists the files written and the secrets read during the incident. */
export function Cleanup({
  files,
  omitted,
  hasMultipleHosts,
}: {
  files: CleanupItem[];
  omitted: number;
  hasMultipleHosts: boolean;
}) {
  if (files.length === 0) return null;

  return (
    <section class="cleanup labeled">
      <h2>
        Cleanup <span class="dim">limited to files that the agent's rules monitor</span>
      </h2>
      <dl>
        {files.map(({ kind, path, hostname, command }) => (
          <div key={`${kind} ${hostname} ${path}`}>
            <dt>{FILE_LABELS[kind]}</dt>
            <dd>
              <code>{sanitize(path)}</code>{" "}
              <span class="dim" title={sanitize(command)}>
                {kind === "secret" ? "read" : "written"} by {sanitize(command.split(" ")[0] ?? "")}
                {hasMultipleHosts && ` on ${sanitize(hostname)}`}
              </span>
            </dd>
          </div>
        ))}
      </dl>
      {omitted > 0 && <p class="dim">{plural(omitted, "more file")} not listed</p>}
    </section>
  );
}
