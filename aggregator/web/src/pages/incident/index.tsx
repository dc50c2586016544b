/** The page for one incident: its origin, timeline, what is left and triage status. */
import { useEffect, useState } from "preact/hooks";
import { priorityClass } from "../../api/alerts";
import { query } from "../../api/client";
import { useData } from "../../api/data";
import type { Assessment, IncidentDetails } from "../../api/types";
import { DecisionButtons, useDecisionKeys } from "../../components/decisions";
import { subjectFromIncidents } from "../../components/decisions/subject";
import { WatchList } from "../../components/decisions/watch-list";
import { Menu } from "../../components/menu";
import { ProcessTree } from "../../components/process-tree";
import { Loader, Notice } from "../../components/states";
import { plural, sanitize } from "../../format";
import { alertsHref, href, navigate, path } from "../../url";
import { Indicators } from "./indicators";
import { Related } from "./related";
import { Lead, Summary } from "./summary";
import { IncidentTimeline } from "./timeline";
import { WhatIsLeft } from "./what-is-left";
import "./incident.css";

const REFRESH_MS = 10_000;
/** Longer, because each check makes the agents read their journals. */
const ASSESSMENT_REFRESH_MS = 30_000;

const COLLAPSED_ADVICE_MAX = 2;

export function IncidentPage() {
  // The key resets the data and selection when the user opens another incident.
  const id = path.value.slice("/incidents/".length);
  return <IncidentLoader key={id} id={id} />;
}

function IncidentLoader({ id }: { id: string }) {
  const details = useData<IncidentDetails>(`/v1/incidents/${id}`, REFRESH_MS);

  // If the incident no longer exists, redirect to its first alert, which normally has the same ID
  // and may still be in the history.
  useEffect(() => {
    if (details.error?.status === 404) navigate(`/alerts/${id}`, true);
  }, [details.error]);

  return (
    <main class="incident page">
      <Loader data={details} rows={10}>
        {(value) => <Report details={value} />}
      </Loader>
    </main>
  );
}

function Report({ details }: { details: IncidentDetails }) {
  const { incident, related, advice, activity, tree, missing } = details;
  const assessment = useData<Assessment>(
    `/v1/incidents/${incident.id}/assessment`,
    ASSESSMENT_REFRESH_MS,
  );
  const hasSecondColumn = [tree.processes, related, advice, activity.indicators].some(
    (list) => list.length > 0,
  );
  // The index of the process highlighted in both the tree and the timeline.
  const [highlighted, highlight] = useState<number | null>(null);

  // Buttons and shortcuts apply to this incident and any selected related incidents.
  const [selected, select] = useState<string[]>([]);
  const others = related.map((item) => item.incident).filter(({ id }) => selected.includes(id));
  const incidents = [incident, ...others];
  const subject = subjectFromIncidents(incidents);
  useDecisionKeys(subject);

  return (
    <>
      <header class={priorityClass(incident.priority)}>
        <div class="page-head">
          <h1>
            <span class="priority">{incident.priority} priority</span> {sanitize(incident.name)}
          </h1>
          <div class="end buttons">
            <DecisionButtons subject={subject} statuses={incidents.map(({ status }) => status)} />
            <ExportMenu incident={incident} />
          </div>
        </div>
        <Lead summary={details.summary} assessment={assessment} />
        <Summary details={details} subject={subject} />
      </header>
      {missing && (
        <Notice kind="notice">
          <p>Some alerts are missing: {missing}.</p>
        </Notice>
      )}
      <div class={hasSecondColumn ? "report" : ""}>
        <div>
          <WhatIsLeft
            id={incident.id}
            data={assessment}
            isExecSession={incident.origin.kind === "exec"}
          />
          <WatchList incident={incident} />
          <Advice advice={advice} />
          <Related details={details} selected={selected} onSelect={select} />
        </div>
        <div class="events">
          <h2>
            Timeline{" "}
            <a href={alertsHref(`incident = ${incident.id}`, incident.first_seen)}>
              {plural(incident.alerts, "alert")}
            </a>
          </h2>
          <IncidentTimeline details={details} highlighted={highlighted} highlight={highlight} />
          {activity.gaps.map((gap) => (
            <p key={gap} class="gap quiet">
              {sanitize(gap)}
            </p>
          ))}
        </div>
        <div class="evidence">
          <Indicators indicators={activity.indicators} />
          {tree.processes.length > 0 && (
            <section class="processes">
              <h2>Process tree {!tree.complete && <span class="dim">first alerts only</span>}</h2>
              <ProcessTree
                tree={tree}
                highlighted={highlighted}
                onOpen={(_, process) => highlight(process)}
              />
            </section>
          )}
        </div>
      </div>
    </>
  );
}

function ExportMenu({ incident }: Pick<IncidentDetails, "incident">) {
  const alertsExport = query("/v1/alerts/export", {
    condition: `incident = ${incident.id}`,
    since: incident.first_seen,
    format: "ndjson",
  });

  return (
    <Menu label="Export">
      <a href={href(`/api/v1/incidents/${incident.id}/export`)} download="incident.md">
        Report as Markdown
      </a>
      <a href={href(`/api/v1/incidents/${incident.id}`)} download="incident.json">
        Report as JSON
      </a>
      <a href={href(`/api${alertsExport}`)} download="incident.ndjson">
        Alerts as NDJSON
      </a>
    </Menu>
  );
}

/** Recommended actions from the incident's rules, most severe rule first. */
function Advice({ advice }: Pick<IncidentDetails, "advice">) {
  const [isExpanded, setExpanded] = useState(false);
  if (advice.length === 0) return null;

  const shown = isExpanded ? advice : advice.slice(0, COLLAPSED_ADVICE_MAX);
  return (
    <section class="advice">
      <h2>What to do</h2>
      {shown.map(({ rule, text }) => (
        <p key={rule}>
          <span class="quiet">{sanitize(rule)}:</span> {sanitize(text)}
        </p>
      ))}
      {shown.length < advice.length && (
        <button type="button" class="link" onClick={() => setExpanded(true)}>
          Show advice for {plural(advice.length - shown.length, "more rule")}
        </button>
      )}
    </section>
  );
}
