/** The page for one incident: what happened, what is left and its triage status. */
import { useEffect, useState } from "preact/hooks";
import { priorityClass } from "../../api/alerts";
import { query } from "../../api/client";
import { useData } from "../../api/data";
import type { Assessment, IncidentDetails, RunningProcess } from "../../api/types";
import { DecisionButtons, useDecisionKeys } from "../../components/decisions";
import { subjectFromIncidents } from "../../components/decisions/subject";
import { WatchList } from "../../components/decisions/watch-list";
import { Menu } from "../../components/menu";
import { Loader, Notice } from "../../components/states";
import { plural, sanitize } from "../../format";
import { href, navigate, path } from "../../url";
import { Indicators } from "./indicators";
import { Log } from "./log";
import { AttackMap } from "./map";
import { Related } from "./related";
import { selectedRow } from "./selection";
import { Session } from "./session";
import { Lead, Summary } from "./summary";
import { WhatIsLeft } from "./what-is-left";
import "./incident.css";

const REFRESH_MS = 10_000;
/** Longer, because each check makes the agents read their journals. */
const ASSESSMENT_REFRESH_MS = 30_000;

const COLLAPSED_ADVICE_MAX = 2;
const LOGINS_MAX = 3;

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
  const { incident, related, advice, activity, missing } = details;

  // Decisions, the assessment and kills apply to this incident and any selected related incidents.
  const [selected, select] = useState<string[]>([]);
  const others = related.map((item) => item.incident).filter(({ id }) => selected.includes(id));
  const incidents = [incident, ...others];
  const subject = subjectFromIncidents(incidents);
  useDecisionKeys(subject);

  const selection = { with: others.map(({ id }) => id).join() };
  const assessmentPath = query(`/v1/incidents/${incident.id}/assessment`, selection);
  const assessment = useData<Assessment>(assessmentPath, ASSESSMENT_REFRESH_MS);
  const running = [...(assessment.value?.tracked ?? []), ...(assessment.value?.others ?? [])];
  const logins = related.filter(({ relation }) => relation === "login_target");
  useEffect(() => {
    selectedRow.value = "";
  }, []);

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
        <Summary details={details} subject={subject} onSelect={select} />
      </header>
      {missing && (
        <Notice kind="notice">
          <p>Some alerts are missing: {missing}.</p>
        </Notice>
      )}
      <AttackMap key={assessment.loadedPath} details={details} assessment={assessment} />
      <div class="report">
        <WhatIsLeft
          id={incident.id}
          data={assessment}
          killPath={
            assessment.loadedPath === assessmentPath
              ? query(`/v1/incidents/${incident.id}/kills`, selection)
              : null
          }
          isExecSession={incident.origin.kind === "exec"}
        />
        <div class="sessions">
          <Session details={details} running={running} />
          {logins.slice(0, LOGINS_MAX).map(({ incident: { id } }) => (
            <LoginSession key={id} id={id} running={running} />
          ))}
        </div>
        <div class="context">
          <Related details={details} selected={selected} onSelect={select} />
          <WatchList incident={incident} />
          <Advice advice={advice} />
          <Indicators indicators={activity.indicators} />
          <Log details={details} />
        </div>
      </div>
    </>
  );
}

/** The session of an incident on another host that started with a login from this one. */
function LoginSession({ id, running }: { id: string; running: RunningProcess[] }) {
  const details = useData<IncidentDetails>(`/v1/incidents/${id}`, REFRESH_MS);
  return <Loader data={details}>{(value) => <Session details={value} running={running} />}</Loader>;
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
