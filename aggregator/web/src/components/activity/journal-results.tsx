/** The results of a journal search, and the hosts that weren't fully searched. */
import { inContainer, type Reply } from "../../api/activity";
import type { ActivityMatch, ActivitySearch } from "../../api/types";
import { count, sanitize, shortTime } from "../../format";
import { activityUrl, href, incidentUrl } from "../../url";
import "./results.css";

/** The maximum number of hosts to list per search warning. */
const HOSTS_MAX = 10;

export function originName({ hostname, origin }: ActivityMatch): string {
  return sanitize([hostname, origin].filter(Boolean).join(", "));
}

export function JournalResults({ reply: { value, error } }: { reply: Reply<ActivitySearch> }) {
  if (error) return <p class="search-results bad">Search failed: {sanitize(error)}</p>;
  if (!value) return <p class="search-results quiet">Searching journals on all hosts…</p>;

  const hostsByWarning = new Map<string, string[]>();
  const add = (message: string, host: string) =>
    hostsByWarning.set(message, [...(hostsByWarning.get(message) ?? []), host]);
  for (const { hostname, reason } of value.missing) add(`Not searched (${reason})`, hostname);
  for (const { hostname, warnings } of value.searched)
    for (const warning of warnings) add(`Partially searched (${warning})`, hostname);

  return (
    <div class="search-results">
      <b>{sanitize(value.summary)}</b>
      {[...hostsByWarning].map(([message, hosts]) => (
        <p key={message} class="quiet">
          {sanitize(`${message}: ${hosts.slice(0, HOSTS_MAX).join(", ")}`)}
          {hosts.length > HOSTS_MAX && ` and ${count(hosts.length - HOSTS_MAX)} more`}
        </p>
      ))}
      <ul>
        {value.matches.map((hit, index) => (
          <Hit key={index} hit={hit} />
        ))}
      </ul>
    </div>
  );
}

function Hit({ hit }: { hit: ActivityMatch }) {
  return (
    <li>
      <a href={href(activityUrl(hit.hostname, hit.entry))}>{originName(hit)}</a>:{" "}
      <code>{sanitize(hit.activity)}</code>{" "}
      <span class="dim">
        {sanitize(`${hit.user} ${inContainer(hit.container)}`.trim())} ·{" "}
        {hit.entries > 1 && `${count(hit.entries)} entries, last `}
        {shortTime(hit.last_seen)}
        {hit.uncertain && " · addresses or ports differ"}
        {hit.incident && " · "}
      </span>
      {hit.incident && <a href={href(incidentUrl(hit.incident))}>View&nbsp;incident</a>}
    </li>
  );
}
