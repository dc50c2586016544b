/** Findings that were added to incidents after the user last saw them. */
import { useLayoutEffect, useRef } from "preact/hooks";
import { describeActivity, PRIORITIES, priorityClass } from "../../api/alerts";
import { get, query } from "../../api/client";
import { fetchFindings } from "../../api/incidents";
import type { Finding, Incident, IncidentDetails, Incidents } from "../../api/types";
import { plural, sanitize } from "../../format";
import { href, incidentUrl } from "../../url";
import type { Subject } from "./subject";

/** The API's maximum page size for incidents and findings. */
const PAGE_SIZE_MAX = 1_000;
/** The maximum number of new findings to list, most severe first. */
const SHOWN_MAX = 50;

/** An alert reaches the history slightly after it updates its incident, so searches are retried. */
const ATTEMPTS_MAX = 5;
const RETRY_DELAY_MS = 400;

export interface UnseenFindings {
  /** The subject with up-to-date revisions, to resubmit after the user reviews the findings. */
  subject: Subject;
  /** The incidents with a newer revision. */
  changed: Incident[];
  /** The new findings in the changed incidents, most severe first. */
  findings: Finding[];
  /** Whether the search covered every finding in the changed incidents. */
  isComplete: boolean;
}

/** Loads the findings added since the subject's snapshot. Returns `null` if nothing changed. */
export async function loadUnseenFindings(subject: Subject): Promise<UnseenFindings | null> {
  const snapshots = new Map(subject.incidents.map((incident) => [incident.id, incident]));

  // Load the incidents before their findings. In the opposite order, a finding that arrived between
  // the two requests would be included in the new revision without being shown to the user.
  const current = await loadIncidents(subject);
  const changed = current.filter(
    ({ id, revision }) => revision > (snapshots.get(id)?.revision ?? revision),
  );
  if (changed.length === 0) return null;

  const { findings, isComplete } = await loadFindings(changed);
  const isNew = ({ incident, first_seen }: Finding) =>
    Date.parse(first_seen) > Date.parse(snapshots.get(incident?.id ?? "")?.last_seen ?? "");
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

/**
 * Loads a subject's incidents. For a group, loads its open and acknowledged incidents, including
 * any that aren't in the subject.
 */
async function loadIncidents({ group, incidents }: Subject): Promise<Incident[]> {
  if (group) {
    const search = { group: group.key, status: "open,acknowledged", limit: PAGE_SIZE_MAX };
    return (await get<Incidents>(query("/v1/incidents", search))).incidents;
  }

  const requests = incidents.map(({ id }) =>
    get<IncidentDetails>(`/v1/incidents/${id}?activity=false`),
  );
  return (await Promise.all(requests)).map(({ incident }) => incident);
}

/** Loads the incidents' findings, retrying a few times until they include the latest alert. */
async function loadFindings(incidents: Incident[]) {
  const latestTime = (items: { last_seen: string }[]) =>
    Math.max(...items.map(({ last_seen }) => Date.parse(last_seen)));

  for (let attempt = 1; ; attempt++) {
    const result = await fetchFindings(incidents, { limit: PAGE_SIZE_MAX });
    if (latestTime(result.findings) >= latestTime(incidents)) return result;
    if (attempt === ATTEMPTS_MAX) return { ...result, isComplete: false };

    await new Promise((resolve) => setTimeout(resolve, RETRY_DELAY_MS));
  }
}

/** Explains that nothing was resolved and lists the new findings. */
export function UnseenFindingsNotice({ unseen }: { unseen: UnseenFindings }) {
  const { subject, changed, findings, isComplete } = unseen;

  // Move focus off the Resolve button so that a second Enter can't resolve the new findings.
  const notice = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => notice.current?.focus(), [unseen]);

  // A revision can also increase without a new finding.
  const withoutFinding = changed.filter(({ id }) =>
    findings.every(({ incident }) => incident?.id !== id),
  );

  return (
    <div ref={notice} class="unseen-findings" role="alert" tabIndex={-1}>
      <p>
        <b>Not resolved: there are new alerts.</b> Review them and try again.
      </p>
      <ul>
        {findings.slice(0, SHOWN_MAX).map(({ fingerprint, priority, rule, incident, latest }) => (
          <li key={fingerprint} class={priorityClass(priority)}>
            <span class="priority">{priority}</span>{" "}
            <IncidentLink id={incident?.id ?? ""} text={rule} />{" "}
            {subject.incidents.length > 1 && (
              <span class="dim">{sanitize(incident?.name ?? "")}</span>
            )}
            <code>{sanitize(describeActivity(latest))}</code>
          </li>
        ))}
        {findings.length > SHOWN_MAX && (
          <li>
            and {plural(findings.length - SHOWN_MAX, "more alert")} of equal or lower priority
          </li>
        )}
        {withoutFinding.map(({ id, name }) => (
          <li key={id}>
            <IncidentLink id={id} text={name} />:{" "}
            {isComplete
              ? "an alert became more severe or spread to another host or pod."
              : "open the incident to see what changed."}
          </li>
        ))}
      </ul>
      {!isComplete && <p class="warn">The search was incomplete. There may be more alerts.</p>}
    </div>
  );
}

/** Opens the incident in a new tab so that the user's input in the dialog isn't lost. */
function IncidentLink({ id, text }: { id: string; text: string }) {
  return (
    <a href={href(incidentUrl(id))} target="_blank" rel="noreferrer">
      {sanitize(text)}
    </a>
  );
}
