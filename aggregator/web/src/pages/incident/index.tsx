/** One incident as a report: how it began, who did it, what it touched, and what was decided. */
import { useEffect, useState } from "preact/hooks";
import { priorityClass } from "../../api/alerts";
import { query } from "../../api/client";
import { type Data, useData } from "../../api/data";
import type { Artifacts as ArtifactsType, IncidentDetails } from "../../api/types";
import { DecisionButtons, useDecisionKeys } from "../../components/decisions";
import { subjectOfIncidents } from "../../components/decisions/subject";
import { Menu } from "../../components/menu";
import { ProcessTree } from "../../components/process-tree";
import { Loaded, Notice } from "../../components/states";
import { plural, visible } from "../../format";
import { alertsHref, href, navigate, path } from "../../url";
import { Artifacts, useArtifacts } from "./artifacts";
import { Entries } from "./entries";
import { Cleanup, Indicators } from "./indicators";
import { Related } from "./related";
import { Running } from "./running";
import { Summary } from "./summary";
import "./incident.css";

const REFRESH_MS = 10_000;

/** The advice of this many rules is shown until the user asks for all. */
const FIRST_ADVICE = 2;

export function IncidentPage() {
  // The key discards the data and the selection of one incident when the user opens another.
  const id = path.value.slice("/incidents/".length);
  return <LoadedIncident key={id} id={id} />;
}

function LoadedIncident({ id }: { id: string }) {
  const details = useData<IncidentDetails>(`/v1/incidents/${id}`, REFRESH_MS);
  const artifacts = useArtifacts(id, details.value?.timeline.length);

  // Alerts stay in the history longer than their incident. The ID of an incident is normally that
  // of its first alert, so an old link still leads to that alert.
  useEffect(() => {
    if (details.error?.status === 404) navigate(`/alerts/${id}`, true);
  }, [details.error]);

  return (
    <main class="incident page">
      <Loaded data={details} rows={10}>
        {(value) => <Report details={value} artifacts={artifacts} />}
      </Loaded>
    </main>
  );
}

/**
 * The page of one incident: its summary, the related incidents, its timeline, what follows
 * from it, what its alerts name (`artifacts`), the advice of its rules, and its processes. `missing` says which alerts the
 * server lacks, if any.
 */
function Report({
  details,
  artifacts,
}: {
  details: IncidentDetails;
  artifacts: Data<ArtifactsType>;
}) {
  const { incident, related, advice, activity, tree, missing } = details;
  const hasSeveralHosts = incident.hostnames.length > 1;
  const hasSecondColumn = [tree.processes, advice, activity.indicators].some((it) => it.length > 0);
  // The index of the process that is highlighted, both in the tree and in the timeline.
  const [marked, mark] = useState<number | null>(null);

  // The buttons and their keys act on this incident, and on the selected related incidents.
  const [selected, select] = useState<string[]>([]);
  const others = related.map((item) => item.incident).filter(({ id }) => selected.includes(id));
  const incidents = [incident, ...others];
  const subject = subjectOfIncidents(incidents);
  useDecisionKeys(subject);

  return (
    <>
      <header class={priorityClass(incident.priority)}>
        <div class="page-head">
          <h1>
            <span class="priority">{incident.priority}</span> {visible(incident.name)}
          </h1>
          <div class="end buttons">
            <DecisionButtons
              subject={subject}
              isOpen={incidents.some(({ status }) => status === "open")}
            />
            <ExportMenu incident={incident} />
          </div>
        </div>
        <Summary details={details} subject={subject} />
      </header>
      {missing && (
        <Notice kind="notice">
          <p>Not all alerts are included: {missing}.</p>
        </Notice>
      )}
      <Related details={details} selected={selected} onSelect={select} />
      <div class={hasSecondColumn ? "report" : ""}>
        <div>
          <Running id={incident.id} hasSeveralHosts={hasSeveralHosts} />
          <Advice advice={advice} />
        </div>
        <div class="events">
          <h2>
            Timeline{" "}
            <a href={alertsHref(`incident = ${incident.id}`, incident.first_seen)}>
              {plural(incident.alerts, "alert")}
            </a>
          </h2>
          <Entries details={details} marked={marked} mark={mark} />
          {activity.gaps.map((gap) => (
            <p key={gap} class="gap quiet">
              {visible(gap)}
            </p>
          ))}
          <Artifacts incident={incident} data={artifacts} />
        </div>
        <div class="consequences">
          <Cleanup files={activity.cleanup} hasSeveralHosts={hasSeveralHosts} />
          <Indicators indicators={activity.indicators} />
          {tree.processes.length > 0 && (
            <section class="processes">
              <h2>Process tree {!tree.complete && <span class="dim">of the first alerts</span>}</h2>
              <ProcessTree tree={tree} marked={marked} onOpen={(_, process) => mark(process)} />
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

/** What the rules of the incident advise to do, beginning with the most severe rule. */
function Advice({ advice }: Pick<IncidentDetails, "advice">) {
  const [showsAll, setShowsAll] = useState(false);
  if (advice.length === 0) return null;

  const shown = showsAll ? advice : advice.slice(0, FIRST_ADVICE);
  return (
    <section class="advice">
      <h2>What to do</h2>
      {shown.map(({ rule, text }) => (
        <p key={rule}>
          <span class="quiet">{visible(rule)}:</span> {visible(text)}
        </p>
      ))}
      {shown.length < advice.length && (
        <button type="button" class="link" onClick={() => setShowsAll(true)}>
          Show the advice of {plural(advice.length - shown.length, "more rule")}
        </button>
      )}
    </section>
  );
}
