/** The activity that matches the search bar's text: in unresolved incidents, and in journals. */
import { lastSearch, searchJournals, useActivity } from "../../api/activity";
import { missingPermission } from "../../api/session";
import type { IncidentMatches } from "../../api/types";
import { clock, sanitize } from "../../format";
import { href, incidentUrl } from "../../url";
import { JournalResults } from "./journal-results";

export function ActivityMatches({ text }: { text: string }) {
  return (
    <section class="activity-matches" aria-label="Matching activity" aria-live="polite">
      <dl>
        <dt>Incident activity</dt>
        <dd class="search-results">
          <Incidents key={text} text={text} />
        </dd>
        <dt>Journals</dt>
        <dd>
          <Journals text={text} />
        </dd>
      </dl>
    </section>
  );
}

function Incidents({ text }: { text: string }) {
  const { value, error } = useActivity<IncidentMatches>("search/incidents", { text });
  if (!value)
    return <p class="quiet">{error ? `Not searched: ${sanitize(error)}` : "Searching…"}</p>;

  return (
    <>
      {!value.complete && <p class="warn">Some incident activity wasn't searched.</p>}
      {value.matches.length === 0 && (
        <p class="quiet">Not found in unresolved incidents. Past incidents weren't searched.</p>
      )}
      <ul>
        {value.matches.map(({ incident, name, activity }) => (
          <li key={incident}>
            <a href={href(incidentUrl(incident))}>{sanitize(name)}</a>:{" "}
            <code>{sanitize(activity)}</code>
          </li>
        ))}
      </ul>
    </>
  );
}

function Journals({ text }: { text: string }) {
  const denial = missingPermission("search_activity");
  if (denial) return <p class="quiet">Not searched. {denial}</p>;

  const search = lastSearch.value?.text === text ? lastSearch.value : null;
  return (
    <>
      {search && <JournalResults reply={search} />}
      <p class="quiet">
        {search ? `As of ${clock(search.at)}.` : "Not searched yet."}{" "}
        <button type="button" class="link" onClick={() => searchJournals(text)}>
          {search ? "Search again" : "Search all hosts"}
        </button>
      </p>
    </>
  );
}
