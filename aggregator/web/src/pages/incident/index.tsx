/** One incident as a report: how it began, who did it, and what it touched. */
import { useEffect, useState } from "preact/hooks";
import { priorityClass } from "../../api/alerts";
import { query } from "../../api/client";
import { type Data, useData } from "../../api/data";
import type {
  Artifacts as ArtifactsType,
  IncidentDetails,
  Note,
  TimelineEntry,
} from "../../api/types";
import { FindingButtons, type Subject, useFindingKeys } from "../../components/finding-actions";
import { Menu } from "../../components/menu";
import { ProcessTree } from "../../components/process-tree";
import { Loaded, Notice } from "../../components/states";
import { clock, clockAfter, count, dayClock, plural, title, visible } from "../../format";
import { alertsHref, href, navigate, path } from "../../url";
import { Artifacts, useArtifacts } from "./artifacts";
import "./incident.css";

const REFRESH_MS = 10_000;

export function IncidentPage() {
  const id = path.value.slice("/incidents/".length);
  const details = useData<IncidentDetails>(`/v1/incidents/${id}`, REFRESH_MS);
  const artifacts = useArtifacts(id, details.value?.timeline.length);

  // The first notification links to this page before it is known whether the alert will grow into
  // an incident. If there is no incident with this ID, the alert is shown.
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
 * Returns the findings to which an action on the incident applies. Findings that were resolved
 * separately are left out, unless the whole incident is resolved.
 */
function subjectOf({ incident }: IncidentDetails): Subject {
  const findings = incident.findings.filter(
    ({ status }) => status !== "resolved" || incident.status === "resolved",
  );

  return {
    name: incident.name,
    findings,
    incident: incident.id,
    largeIncidents: incident.has_more_findings ? [incident] : [],
  };
}

/**
 * The page of one incident: its summary, its timeline, what it touched (`artifacts`), and its
 * process tree. `missing` says which alerts the server lacks, if any.
 */
function Report({
  details,
  artifacts,
}: {
  details: IncidentDetails;
  artifacts: Data<ArtifactsType>;
}) {
  const { incident, tree, missing } = details;
  // The index of the process that is highlighted, both in the tree and in the timeline.
  const [marked, mark] = useState<number | null>(null);

  // The buttons and their keyboard shortcuts act on all findings of the incident.
  const subject = subjectOf(details);
  useFindingKeys(subject);

  return (
    <>
      <header class={priorityClass(incident.priority)}>
        <div class="page-head">
          <h1>
            <span class="priority">{incident.priority}</span> {visible(incident.name)}
          </h1>
          <span class={incident.status === "open" ? "quiet" : "good"}>
            {title(incident.status)}
            {incident.status !== "open" && incident.owner && ` by ${visible(incident.owner)}`}
          </span>
          <div class="end buttons">
            <FindingButtons subject={subject} status={incident.status} />
            <ExportMenu incident={incident} />
          </div>
        </div>
        <Story details={details} />
      </header>
      {missing && (
        <Notice kind="notice">
          <p>Not all alerts are included: {missing}.</p>
        </Notice>
      )}
      <div class={tree.processes.length > 0 ? "report" : ""}>
        <div>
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

/** The summary below the title: when the incident happened, its origin, and who was notified. */
function Story({ details }: { details: IncidentDetails }) {
  const { incident, origin, notified, timeline } = details;
  const start = timeline[0]?.alert.time ?? incident.first_seen;
  const lastTimes = timeline.map((entry) => entry.last_time);
  const end = lastTimes.toSorted().at(-1) ?? incident.last_seen;

  const notifiedByTime = Map.groupBy(notified, ({ at }) => clockAfter(start, at));
  const deliveries = [...notifiedByTime].map(([time, notifications]) => {
    const receivers = notifications.map(({ receiver }) => receiver).join(", ");
    return `${visible(receivers)} at ${time}`;
  });

  return (
    <p class="story">
      {dayClock(start)} to {clockAfter(start, end)}. <b>{visible(origin)}</b>{" "}
      {notified.length > 0 ? (
        `Notified: ${deliveries.join("; ")}.`
      ) : (
        <span class="warn">No notification was delivered.</span>
      )}
    </p>
  );
}

interface EntriesProps {
  details: IncidentDetails;
  /** The index of the highlighted process in the process tree. */
  marked: number | null;
  mark: (process: number | null) => void;
}

/** The findings and the notes of an incident in one list, ordered by time. */
function Entries({ details, marked, mark }: EntriesProps) {
  const lines = [
    ...details.timeline.map((entry) => ({ at: entry.alert.time, entry })),
    ...details.notes.map((note) => ({ at: note.at, note })),
  ];
  lines.sort((left, right) => Date.parse(left.at) - Date.parse(right.at));

  return (
    <ol class="entries">
      {lines.map((line) =>
        "note" in line ? (
          <NoteLine key={line.note.id} {...line.note} />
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
  entry: { alert, alerts, last_time, activity, user, status, process },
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
    status !== incident.status && status !== "open" && status,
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

function NoteLine({ at, author, text }: Note) {
  return (
    <li>
      <time dateTime={at}>{clock(at)}</time>
      <div>
        <b>{visible(author)}:</b> {visible(text)}
      </div>
    </li>
  );
}
