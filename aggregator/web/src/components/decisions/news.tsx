/** The findings that have arrived in incidents since the user saw these incidents. */
import { useLayoutEffect, useRef } from "preact/hooks";
import { activityOf, PRIORITIES, priorityClass } from "../../api/alerts";
import { get, query } from "../../api/client";
import { findingsOf } from "../../api/incidents";
import type { Finding, Incident, IncidentDetails, Incidents } from "../../api/types";
import { plural, visible } from "../../format";
import { href, incidentUrl } from "../../url";
import type { Subject } from "./subject";

/** The most incidents or findings that the API returns for one request. */
const LOADED_MAX = 1_000;
/** The most new findings that are listed. The most severe ones come first. */
const SHOWN_MAX = 50;

/** The history gets an alert a moment after its incident. It is searched this often, with pauses. */
const SEARCHES_MAX = 5;
const SEARCH_PAUSE_MS = 400;

export interface News {
  /** The subject with the current revisions, for a decision after the user has read the news. */
  subject: Subject;
  /** The incidents with a newer revision. */
  changed: Incident[];
  /** The new findings of the changed incidents, the most severe first. */
  findings: Finding[];
  /** Whether all findings of the changed incidents were searched. */
  isComplete: boolean;
}

/** Loads what is new in the incidents of a subject. Returns `null` if nothing is. */
export async function loadNews(subject: Subject): Promise<News | null> {
  const seen = new Map(subject.incidents.map((incident) => [incident.id, incident]));

  // The revisions are read before the findings, so they cover no finding that is not loaded.
  const current = await loadIncidents(subject);
  const changed = current.filter(
    ({ id, revision }) => revision > (seen.get(id)?.revision ?? revision),
  );
  if (changed.length === 0) return null;

  const { findings, isComplete } = await loadFindings(changed);
  const isNew = ({ incident, first_seen }: Finding) =>
    Date.parse(first_seen) > Date.parse(seen.get(incident?.id ?? "")?.last_seen ?? "");
  const rank = ({ priority }: Finding) => PRIORITIES.indexOf(priority);

  const changedById = new Map(changed.map((incident) => [incident.id, incident]));
  const incidents = subject.incidents.map((incident) => changedById.get(incident.id) ?? incident);

  return {
    subject: { ...subject, incidents },
    changed,
    findings: findings.filter(isNew).sort((left, right) => rank(left) - rank(right)),
    isComplete,
  };
}

/** Loads the incidents of a subject. For a group, the result can also have further incidents. */
async function loadIncidents({ group, incidents }: Subject): Promise<Incident[]> {
  if (group) {
    const search = { group: group.key, status: "open,acknowledged", limit: LOADED_MAX };
    return (await get<Incidents>(query("/v1/incidents", search))).incidents;
  }

  const reports = incidents.map(({ id }) =>
    get<IncidentDetails>(`/v1/incidents/${id}?activity=false`),
  );
  return (await Promise.all(reports)).map(({ incident }) => incident);
}

/** Loads the findings of incidents, once the history has the latest alert of these incidents. */
async function loadFindings(incidents: Incident[]) {
  const latestOf = (items: { last_seen: string }[]) =>
    Math.max(...items.map(({ last_seen }) => Date.parse(last_seen)));

  for (let search = 1; ; search++) {
    const found = await findingsOf(incidents, { limit: LOADED_MAX });
    if (latestOf(found.findings) >= latestOf(incidents)) return found;
    if (search === SEARCHES_MAX) return { ...found, isComplete: false };

    await new Promise((resolve) => setTimeout(resolve, SEARCH_PAUSE_MS));
  }
}

/** Says that nothing was resolved, and lists the new findings. */
export function NewsNotice({ news }: { news: News }) {
  const { subject, changed, findings, isComplete } = news;

  // The focus leaves the button "Resolve", so that a second Enter does not decide about the news.
  const notice = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => notice.current?.focus(), [news]);

  // A revision also grows without a new finding.
  const withoutFinding = changed.filter(({ id }) =>
    findings.every(({ incident }) => incident?.id !== id),
  );

  return (
    <div ref={notice} class="news" role="alert" tabIndex={-1}>
      <p>
        <b>New findings have arrived, so nothing was resolved.</b> Read them, and then decide again.
      </p>
      <ul>
        {findings.slice(0, SHOWN_MAX).map(({ fingerprint, priority, rule, incident, latest }) => (
          <li key={fingerprint} class={priorityClass(priority)}>
            <span class="priority">{priority}</span>{" "}
            <IncidentLink id={incident?.id ?? ""} text={rule} />{" "}
            {subject.incidents.length > 1 && (
              <span class="dim">{visible(incident?.name ?? "")}</span>
            )}
            <code>{visible(activityOf(latest))}</code>
          </li>
        ))}
        {findings.length > SHOWN_MAX && (
          <li>
            and {plural(findings.length - SHOWN_MAX, "more finding")}, none of them more severe
          </li>
        )}
        {withoutFinding.map(({ id, name }) => (
          <li key={id}>
            <IncidentLink id={id} text={name} />:{" "}
            {isComplete
              ? "a finding has become more severe, or has reached another host or pod."
              : "the page of the incident shows what is new."}
          </li>
        ))}
      </ul>
      {!isComplete && <p class="warn">Not all findings were searched, so more may be new.</p>}
    </div>
  );
}

/** Opens the incident in a new tab, so that the dialog keeps its input. */
function IncidentLink({ id, text }: { id: string; text: string }) {
  return (
    <a href={href(incidentUrl(id))} target="_blank" rel="noreferrer">
      {visible(text)}
    </a>
  );
}
