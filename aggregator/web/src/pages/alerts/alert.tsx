/** Everything that is known about one alert. There are no tabs, because readers overlook them. */
import type { ComponentChildren } from "preact";
import { field, knownField, priorityClass, silenceMatchers, stepsOf } from "../../api/alerts";
import { query } from "../../api/client";
import { useData } from "../../api/data";
import { needsNoDecision, statusText } from "../../api/incidents";
import { may, missingPermission } from "../../api/session";
import type {
  Alert as AlertType,
  Finding,
  Findings,
  Histogram,
  IncidentDetails,
  RuleDetails,
  ProcessTree as Tree,
} from "../../api/types";
import { openDialog } from "../../components/decisions";
import { Fields } from "../../components/fields";
import { NotificationHistory } from "../../components/notification-history";
import { ProcessTree } from "../../components/process-tree";
import { RuleText } from "../../components/rule-text";
import { Loaded } from "../../components/states";
import { Strip } from "../../components/strip";
import { totalsOf } from "../../components/timeline";
import { clock, day, moment, plural, visible } from "../../format";
import { useKeys } from "../../keys";
import { findingUrl, href, incidentUrl, navigate, newSilenceUrl, setParams } from "../../url";
import "./alert.css";

/** An alert shows this many of the latest notes of its incident. */
const NOTES_MAX = 3;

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

  // Until the incident of this alert is loaded, `useData` still has that of the previous alert.
  const loaded = useData<IncidentDetails>(
    alert.incident ? `/v1/incidents/${alert.incident}?activity=false` : null,
  );
  const report = loaded.value?.incident.id === alert.incident ? loaded.value : null;
  // The buttons and keys work before the incident is loaded, unless it is no longer kept.
  const incidentId = loaded.error?.status === 404 ? undefined : alert.incident;

  // A decision covers the whole incident, so it is made only where the whole incident is shown. A
  // note decides nothing, and needs no revision.
  const addNote = () =>
    incidentId &&
    openDialog("note", {
      name: report?.incident.name ?? "the incident",
      incidents: [{ id: incidentId, revision: 0, last_seen: alert.received_at }],
    });
  const silence = () => navigate(newSilenceUrl(silenceMatchers(alert)));
  const copyLink = () =>
    navigator.clipboard.writeText(`${location.origin}${href(`/alerts/${alert.id}`)}`);
  useKeys({
    i: () => incidentId && navigate(incidentUrl(incidentId)),
    n: () => may("acknowledge") && addNote(),
    s: () => may("silence") && silence(),
    l: copyLink,
    c: () => navigator.clipboard.writeText(JSON.stringify(alert, null, 2)),
  });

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
          {incidentId && (
            <a class="button main" href={href(incidentUrl(incidentId))}>
              Open incident <kbd>I</kbd>
            </a>
          )}
          <button
            type="button"
            disabled={!may("silence")}
            title={missingPermission("silence")}
            onClick={silence}
          >
            Silence… <kbd>S</kbd>
          </button>
          {incidentId && (
            <button
              type="button"
              disabled={!may("acknowledge")}
              title={missingPermission("acknowledge")}
              onClick={addNote}
            >
              Note <kbd>N</kbd>
            </button>
          )}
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
      <Command alert={alert} />
      <ResolvedPath alert={alert} />
      {report && <PartOfIncident report={report} />}
      <Description rule={alert.rule} />
      <Steps alert={alert} />
      <Processes alert={alert} />
      <NotificationHistory alert={alert} finding={finding} />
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

/** Says who ran which command, and on what file or address. */
function Command({ alert }: { alert: AlertType }) {
  const command = knownField(alert, "proc.cmdline", "proc.name");
  if (!command) return null;

  const user = knownField(alert, "user.name");
  const login = knownField(alert, "user.loginname", "origin.user");
  const address = knownField(alert, "origin.address");
  const object = knownField(alert, "fs.path.written", "fd.name");
  const facts = [
    user && `as ${user}`,
    login && login !== user && `login ${login}`,
    address && `from ${address}`,
  ];

  return (
    <section class="alert-command">
      <p>
        <code>{visible(command)}</code>
        {object && !command.includes(object) && <code> → {visible(object)}</code>}
      </p>
      <p class="quiet">{visible(facts.filter(Boolean).join(", "))}</p>
    </section>
  );
}

/** Names the incident of an alert, with its status and its latest notes. */
function PartOfIncident({ report: { incident, log } }: { report: IncidentDetails }) {
  const { id, name, findings, status, classification, assignee } = incident;
  const notes = log.filter(({ note }) => note).slice(-NOTES_MAX);

  return (
    <section>
      <p>
        Part of the incident <a href={href(incidentUrl(id))}>{visible(name)}</a> with{" "}
        {plural(findings, "finding")}:{" "}
        <b>
          {needsNoDecision(incident) ? "needs no decision" : statusText(status, classification)}
        </b>
        {assignee && `, assigned to ${visible(assignee)}`}
      </p>
      {notes.map(({ at, author, note }) => (
        <p key={at} class="note">
          <b>{visible(author ?? "")}</b> <span class="dim">{moment(at)}</span> {visible(note)}
        </p>
      ))}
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
