/** One incident as a report: how it began, who did it, what it touched, and what was decided. */
import { useEffect, useState } from "preact/hooks";
import { priorityClass } from "../../api/alerts";
import { query } from "../../api/client";
import { type Data, useData } from "../../api/data";
import type {
  Artifacts as ArtifactsType,
  IncidentDetails,
  LogEntry,
  TimelineEntry,
} from "../../api/types";
import { DecisionButtons, useDecisionKeys } from "../../components/decisions";
import { subjectOfIncidents } from "../../components/decisions/subject";
import { Menu } from "../../components/menu";
import { ProcessTree } from "../../components/process-tree";
import { Loaded, Notice } from "../../components/states";
import { clock, clockAfter, count, day, plural, title, visible } from "../../format";
import { alertsHref, href, navigate, path } from "../../url";
import { Artifacts, useArtifacts } from "./artifacts";
import { Related } from "./related";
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
 * The page of one incident: its summary, the related incidents, its timeline, what it touched
 * (`artifacts`), the advice of its rules, and its process tree. `missing` says which alerts the
 * server lacks, if any.
 */
function Report({
  details,
  artifacts,
}: {
  details: IncidentDetails;
  artifacts: Data<ArtifactsType>;
}) {
  const { incident, related, advice, tree, missing } = details;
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
      <div class={tree.processes.length > 0 || advice.length > 0 ? "report" : ""}>
        <Advice advice={advice} />
        <div class="events">
          <h2>
            Timeline{" "}
            <a href={alertsHref(`incident = ${incident.id}`, incident.first_seen)}>
              {plural(incident.alerts, "alert")}
            </a>
          </h2>
          <Entries details={details} marked={marked} mark={mark} />
          <Artifacts incident={incident} data={artifacts} />
        </div>
        {tree.processes.length > 0 && (
          <section class="processes">
            <h2>Process tree {!tree.complete && <span class="dim">of the first alerts</span>}</h2>
            <ProcessTree tree={tree} marked={marked} onOpen={(_, process) => mark(process)} />
          </section>
        )}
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

interface EntriesProps {
  details: IncidentDetails;
  /** The index of the highlighted process in the process tree. */
  marked: number | null;
  mark: (process: number | null) => void;
}

/** The findings and the log of an incident in one list, ordered by time. */
function Entries({ details, marked, mark }: EntriesProps) {
  const lines = [
    ...details.timeline.map((entry) => ({ at: entry.alert.time, entry })),
    ...details.log.map((logged, index) => ({ at: logged.at, logged, index })),
  ];
  lines.sort((left, right) => Date.parse(left.at) - Date.parse(right.at));

  return (
    <ol class="entries">
      {lines.map((line) =>
        "logged" in line ? (
          <LogLine key={line.index} entry={line.logged} start={lines[0]?.at ?? line.at} />
        ) : (
          <Step
            key={line.entry.alert.id}
            entry={line.entry}
            details={details}
            marked={marked}
            mark={mark}
          />
        ),
      )}
    </ol>
  );
}

interface StepProps extends EntriesProps {
  entry: TimelineEntry;
}

/**
 * One finding in the timeline, shown by its first alert. `alerts` is the number of its alerts.
 * `process` and `marked`, the highlighted process, are indexes into the process tree.
 */
function Step({
  entry: { alert, alerts, last_time, activity, user, process },
  details,
  marked,
  mark,
}: StepProps) {
  const { incident, tree } = details;

  // A timeline entry names only the process of its first alert. If no entry names the marked
  // process, that process raised a repeat. Then the entry with the same rule is marked.
  const isRepetitionMarked =
    tree.processes[marked ?? -1]?.alerts.some(({ rule }) => rule === alert.rule) &&
    details.timeline.every((entry) => entry.process !== marked);
  const isMarked = marked !== null && (process === marked || (alerts > 1 && isRepetitionMarked));

  const tactics = alert.tags
    .filter((tag) => tag.startsWith("mitre_"))
    .map((tag) => title(tag.slice("mitre_".length)));
  // The remarks after the name of the rule. Those that are false or empty are left out.
  const about = [
    alerts > 1 && `until ${clockAfter(alert.time, last_time)}`,
    user,
    incident.hostnames.length > 1 && `${alerts > 1 ? "first " : ""}on ${alert.hostname}`,
    tactics.join(", "),
  ];

  return (
    <li
      class={`${priorityClass(alert.priority)}${isMarked ? " marked" : ""}`}
      onClick={() => mark(process)}
      onFocusIn={() => mark(process)}
    >
      <time dateTime={alert.time} title={`${alert.time} (UTC)`}>
        {clock(alert.time)}
      </time>
      <div>
        <span class="priority" title={alert.priority}>
          <span class="vh">{alert.priority}</span>
        </span>
        <a class="rule" href={href(`/alerts/${alert.id}`)}>
          {visible(alert.rule)}
        </a>{" "}
        {alerts > 1 && (
          <a
            href={alertsHref(
              `incident = ${incident.id} and fingerprint = ${alert.fingerprint}`,
              incident.first_seen,
            )}
          >
            {count(alerts)} times
          </a>
        )}{" "}
        <span class="dim">{visible(about.filter(Boolean).join(" · "))}</span>
        <code>{visible(activity)}</code>
      </div>
    </li>
  );
}

/**
 * An entry of the log. A decision can be much later than `start`, the beginning of the timeline, so
 * an entry of another day names that day.
 */
function LogLine({ entry: { at, text, author, note }, start }: { entry: LogEntry; start: string }) {
  return (
    <li class="logged">
      <time dateTime={at} title={`${at} (UTC)`}>
        {clock(at)}
      </time>
      <div>
        <span class={author ? "" : "quiet"}>{visible(text)}</span>
        {day(at) !== day(start) && <span class="dim"> on {day(at)}</span>}
        {note && <q>{visible(note)}</q>}
      </div>
    </li>
  );
}
