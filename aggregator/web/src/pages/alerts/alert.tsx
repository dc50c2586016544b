/** Everything that is known about one alert. There are no tabs, because readers overlook them. */
import type { ComponentChildren } from "preact";
import { field, priorityClass, stepsOf } from "../../api/alerts";
import { query } from "../../api/client";
import { useData } from "../../api/data";
import type {
  Alert as AlertType,
  Finding,
  Findings,
  Histogram,
  IncidentDetails,
  Notes as NotesType,
  RuleDetails,
  ProcessTree as Tree,
} from "../../api/types";
import { Fields } from "../../components/fields";
import { FindingButtons, subjectOf, useFindingKeys } from "../../components/finding-actions";
import { Notes } from "../../components/notes";
import { NotificationHistory } from "../../components/notification-history";
import { ProcessTree } from "../../components/process-tree";
import { RuleText } from "../../components/rule-text";
import { Loaded } from "../../components/states";
import { Strip } from "../../components/strip";
import { totalsOf } from "../../components/timeline";
import { age, clock, day, moment, plural, visible } from "../../format";
import { useKeys } from "../../keys";
import { findingUrl, href, setParams } from "../../url";
import "./alert.css";

interface Props {
  id: string;
  /** Position in the list, and buttons that leave the alert. */
  navigation?: ComponentChildren;
}

export function Alert({ id, navigation }: Props) {
  const alert = useData<AlertType>(`/v1/alerts/${id}`);
  return (
    <article class="alert-details" aria-label="Alert">
      {alert.value === null && <div class="top only-close">{navigation}</div>}
      <Loaded data={alert}>{(value) => <Details alert={value} navigation={navigation} />}</Loaded>
    </article>
  );
}

/**
 * Everything about one alert and its finding. `navigation` has the buttons that move to other
 * alerts of the list.
 */
function Details({ alert, navigation }: { alert: AlertType; navigation: ComponentChildren }) {
  const condition = `fingerprint = ${alert.fingerprint}`;
  const findings = useData<Findings>(query("/v1/findings", { condition, since: "30days" }));
  const finding = findings.value?.findings[0] ?? null;

  // The buttons and keys act on the finding of this alert, for which the alert itself stands in.
  const subject = subjectOf([{ ...alert, latest: alert }]);
  const copyLink = () =>
    navigator.clipboard.writeText(`${location.origin}${href(`/alerts/${alert.id}`)}`);
  useFindingKeys(subject);
  useKeys({ l: copyLink, c: () => navigator.clipboard.writeText(JSON.stringify(alert, null, 2)) });

  // The time of receipt is shown only if it differs from the alert's time by more than a minute.
  const place = [alert.hostname, workload(alert)].filter(Boolean).join(", ");
  const arrivedLate = Math.abs(Date.parse(alert.received_at) - Date.parse(alert.time)) > 60_000;

  return (
    <>
      <header class={priorityClass(alert.priority)}>
        <div class="top">
          <h1>{visible(alert.rule)}</h1>
          {navigation}
        </div>
        <p class="quiet">
          <span class="priority">{alert.priority}</span> on {visible(place)},{" "}
          {day(alert.time) !== day(Date.now()) && `${day(alert.time)}, `}
          <time dateTime={alert.time} title={`${alert.time} (UTC)`}>
            {clock(alert.time)}
          </time>
          {arrivedLate && ` (received ${moment(alert.received_at)})`}
          {finding &&
            finding.alerts > 1 &&
            `, ${plural(finding.alerts, "alert")} since ${moment(finding.first_seen)}`}
        </p>
        <div class="buttons">
          <FindingButtons subject={subject} status={finding?.status ?? null} />
          <button type="button" onClick={copyLink}>
            Copy link <kbd>L</kbd>
          </button>
          <a
            class="button plain"
            href={href(`/api/v1/alerts/${alert.id}`)}
            target="_blank"
            rel="noreferrer"
          >
            JSON
          </a>
        </div>
      </header>
      <PartOfIncident id={alert.incident ?? null} />
      <FindingStatus finding={finding} />
      <ResolvedPath alert={alert} />
      <Description rule={alert.rule} />
      <Steps alert={alert} />
      <Processes alert={alert} />
      <NotificationHistory alert={alert} finding={finding} />
      <FindingNotes fingerprint={alert.fingerprint} />
      <Earlier condition={condition} finding={finding} />
      <Fields alert={alert} />
      <section>
        <h2>Output</h2>
        <p class="mono output">{visible(alert.output)}</p>
      </section>
    </>
  );
}

function workload(alert: AlertType): string {
  const pod = field(alert, "k8s.pod.name");
  if (pod) return `${field(alert, "k8s.ns.name")}/${pod}`;
  const container = field(alert, "container.name");
  return container && container !== "host" ? `container ${container}` : "";
}

function PartOfIncident({ id }: { id: string | null }) {
  const incident = useData<IncidentDetails>(id && `/v1/incidents/${id}`).value?.incident;
  if (!incident || incident.id !== id || incident.findings.length < 2) return null;
  return (
    <section>
      <p>
        Part of the incident <a href={href(`/incidents/${id}`)}>{visible(incident.name)}</a>, with{" "}
        {plural(incident.findings.length, "finding")}
      </p>
    </section>
  );
}

function FindingStatus({ finding }: { finding: Finding | null }) {
  if (!finding?.status || finding.status === "open") return null;

  const { status, owner, status_since, classification, note } = finding;
  return (
    <section>
      <p>
        <b>
          {status.charAt(0).toUpperCase() + status.slice(1)}
          {owner && ` by ${visible(owner)}`}
        </b>
        {status_since && ` ${age(status_since)} ago`}
        {classification && `, ${classification.replaceAll("_", " ")}`}
        {note && `: ${visible(note)}`}
      </p>
    </section>
  );
}

/** Shows the path as given beside the resolved path: attackers use links that look harmless. */
function ResolvedPath({ alert }: { alert: AlertType }) {
  const given = field(alert, "fd.nameraw");
  const resolved = field(alert, "fd.name");
  if (!given || !resolved || given === resolved) return null;
  return (
    <section>
      <p>
        Opened as <code>{visible(given)}</code>, resolves to <code>{visible(resolved)}</code>
      </p>
    </section>
  );
}

function Description({ rule }: { rule: string }) {
  const path = `/rules/${encodeURIComponent(rule)}`;
  const description = useData<RuleDetails>(`/v1${path}`).value?.definitions[0]?.description;
  if (!description) return null;
  return (
    <section>
      <p>
        <RuleText text={description} /> <a href={href(path)}>Rule</a>
      </p>
    </section>
  );
}

function Steps({ alert }: { alert: AlertType }) {
  const steps = stepsOf(alert);
  if (steps.length === 0) return null;

  return (
    <section>
      <h2>
        Steps{" "}
        <span class="dim">
          {plural(Number(field(alert, "correlation.count")) || steps.length, "event")}
        </span>
      </h2>
      <ol class="correlation-steps mono">
        {steps.map(({ time, event }, index) => (
          <li key={index}>
            <time class="quiet" dateTime={time} title={`${time} (UTC)`}>
              {clock(time)}
            </time>{" "}
            {visible(event)}
          </li>
        ))}
      </ol>
    </section>
  );
}

/** The process tree around an alert. A click on another alert in the tree opens that alert. */
function Processes({ alert }: { alert: AlertType }) {
  const tree = useData<Tree>(`/v1/alerts/${alert.id}/process-tree`);

  // Without a process tree, the names of the ancestors in the alert's fields are shown,
  // the most distant one first. Level 2 is the grandparent.
  const names = [5, 4, 3, 2].map((level) => field(alert, `proc.aname[${level}]`));
  const chain = [...names, field(alert, "proc.pname"), field(alert, "proc.name")].filter(Boolean);
  if (tree.error?.status === 404 || tree.value?.processes.length === 0) {
    if (chain.length === 0) return null;
    return (
      <section>
        <h2>Processes</h2>
        <p class="mono">{chain.map(visible).join(" → ")}</p>
      </section>
    );
  }

  const alerts =
    tree.value?.processes.reduce((sum, process) => sum + process.alerts.length, 0) ?? 0;
  return (
    <section>
      <h2>
        Process tree <span class="dim">{alerts > 0 && plural(alerts, "alert")}</span>
      </h2>
      <Loaded data={tree}>
        {(value) => (
          <ProcessTree tree={value} marked={value.alerted} onOpen={(open) => setParams({ open })} />
        )}
      </Loaded>
    </section>
  );
}

function FindingNotes({ fingerprint }: { fingerprint: string }) {
  const notes = useData<NotesType>(query("/v1/notes", { about: "finding", subject: fingerprint }));
  if (notes.error || notes.value?.notes.length === 0) return null;
  return (
    <section>
      <h2>Notes</h2>
      <Notes data={notes} empty="" />
    </section>
  );
}

function Earlier({ condition, finding }: { condition: string; finding: Finding | null }) {
  const histogram = useData<Histogram>(
    query("/v1/histogram", { condition, since: "30days", steps: 30 }),
  ).value;
  if (!histogram || !finding) return null;

  return (
    <section>
      <h2>
        Last 30 days{" "}
        <a href={href(findingUrl(finding.fingerprint))}>
          {plural(finding.alerts, "alert")} of this finding
        </a>
      </h2>
      <Strip values={totalsOf(histogram)} width={300} height={24} />
      <p class="quiet">
        {finding.hostnames.length > 1 && `On ${finding.hostnames.map(visible).join(", ")}`}
      </p>
    </section>
  );
}
