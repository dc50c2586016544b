/** The alert details view. It avoids tabs because users tend to overlook them. */
import type { ComponentChildren } from "preact";
import {
  correlationSteps,
  field,
  firstField,
  priorityClass,
  silenceMatchers,
} from "../../api/alerts";
import { query } from "../../api/client";
import { useData } from "../../api/data";
import { isBelowTriageThreshold, statusText } from "../../api/incidents";
import { can, missingPermission } from "../../api/session";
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
import { Sparkline } from "../../components/sparkline";
import { Loader } from "../../components/states";
import { stepTotals } from "../../components/timeline";
import { clock, day, plural, sanitize, shortTime } from "../../format";
import { useKeys } from "../../keys";
import { findingUrl, href, incidentUrl, navigate, newSilenceUrl, setParams } from "../../url";
import "./alert.css";

/** The number of recent incident notes to show with an alert. */
const NOTES_MAX = 3;

interface Props {
  id: string;
  /** The list position and navigation buttons. */
  navigation?: ComponentChildren;
}

export function Alert({ id, navigation }: Props) {
  const alert = useData<AlertType>(`/v1/alerts/${id}`);
  return (
    <article class="alert-details" aria-label="Alert">
      {alert.value === null && <div class="top navigation-only">{navigation}</div>}
      <Loader data={alert}>{(value) => <Details alert={value} navigation={navigation} />}</Loader>
    </article>
  );
}

function Details({ alert, navigation }: { alert: AlertType; navigation: ComponentChildren }) {
  const condition = `fingerprint = ${alert.fingerprint}`;
  const findings = useData<Findings>(query("/v1/findings", { condition, since: "30days" }));
  const finding = findings.value?.findings[0] ?? null;

  // Check the ID, because `useData` returns the previous alert's incident until the new one loads.
  const incidentData = useData<IncidentDetails>(
    alert.incident ? `/v1/incidents/${alert.incident}?activity=false` : null,
  );
  const details = incidentData.value?.incident.id === alert.incident ? incidentData.value : null;
  // Enable the buttons and shortcuts before the incident loads, unless it no longer exists.
  const incidentId = incidentData.error?.status === 404 ? undefined : alert.incident;

  // Acknowledging and resolving apply to the whole incident, so this single-alert view only offers
  // notes. A note doesn't change the incident's status, so the revision is just a placeholder.
  const addNote = () =>
    incidentId &&
    openDialog("note", {
      name: details?.incident.name ?? "the incident",
      incidents: [{ id: incidentId, revision: 0, last_seen: alert.received_at }],
    });
  const silence = () => navigate(newSilenceUrl(silenceMatchers(alert)));
  const copyLink = () =>
    navigator.clipboard.writeText(`${location.origin}${href(`/alerts/${alert.id}`)}`);
  useKeys({
    i: () => incidentId && navigate(incidentUrl(incidentId)),
    n: () => can("acknowledge") && addNote(),
    s: () => can("silence") && silence(),
    l: copyLink,
    c: () => navigator.clipboard.writeText(JSON.stringify(alert, null, 2)),
  });

  const resource = [alert.hostname, podOrContainer(alert)].filter(Boolean).join(", ");
  // Show the received time only if it's more than a minute off from the alert's timestamp.
  const timesDiffer = Math.abs(Date.parse(alert.received_at) - Date.parse(alert.time)) > 60_000;

  return (
    <>
      <header class={priorityClass(alert.priority)}>
        <div class="top">
          <h1>{sanitize(alert.rule)}</h1>
          {navigation}
        </div>
        <p class="quiet">
          <span class="priority">{alert.priority}</span> on {sanitize(resource)},{" "}
          {day(alert.time) !== day(Date.now()) && `${day(alert.time)}, `}
          <time dateTime={alert.time} title={`${alert.time} (UTC)`}>
            {clock(alert.time)}
          </time>
          {timesDiffer && ` (received ${shortTime(alert.received_at)})`}
          {finding &&
            finding.alerts > 1 &&
            `, ${plural(finding.alerts, "alert")} since ${shortTime(finding.first_seen)}`}
        </p>
        <div class="buttons">
          {incidentId && (
            <a class="button main" href={href(incidentUrl(incidentId))}>
              Open incident <kbd>I</kbd>
            </a>
          )}
          <button
            type="button"
            disabled={!can("silence")}
            title={missingPermission("silence")}
            onClick={silence}
          >
            Silence… <kbd>S</kbd>
          </button>
          {incidentId && (
            <button
              type="button"
              disabled={!can("acknowledge")}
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
      {details && <IncidentSummary details={details} />}
      <Description rule={alert.rule} />
      <CorrelationSteps alert={alert} />
      <Processes alert={alert} />
      <NotificationHistory alert={alert} finding={finding} />
      <FindingHistory condition={condition} finding={finding} />
      <Fields alert={alert} />
      <section>
        <h2>Output</h2>
        <p class="mono output">{sanitize(alert.output)}</p>
      </section>
    </>
  );
}

function podOrContainer(alert: AlertType): string {
  const pod = field(alert, "k8s.pod.name");
  if (pod) return `${field(alert, "k8s.ns.name")}/${pod}`;
  const container = field(alert, "container.name");
  return container && container !== "host" ? `container ${container}` : "";
}

/** Shows the command, who ran it, and the file or address it accessed. */
function Command({ alert }: { alert: AlertType }) {
  const command = firstField(alert, "proc.cmdline", "proc.name");
  if (!command) return null;

  const user = firstField(alert, "user.name");
  const login = firstField(alert, "user.loginname", "origin.user");
  const address = firstField(alert, "origin.address");
  const target = firstField(alert, "fs.path.written", "fd.name");
  const facts = [
    user && `as ${user}`,
    login && login !== user && `login ${login}`,
    address && `from ${address}`,
  ];

  return (
    <section class="alert-command">
      <p>
        <code>{sanitize(command)}</code>
        {target && !command.includes(target) && <code> → {sanitize(target)}</code>}
      </p>
      <p class="quiet">{sanitize(facts.filter(Boolean).join(", "))}</p>
    </section>
  );
}

/** Shows the alert's incident, with its status and latest notes. */
function IncidentSummary({ details: { incident, log } }: { details: IncidentDetails }) {
  const { id, name, alerts, status, classification, assignee } = incident;
  const notes = log.filter(({ note }) => note).slice(-NOTES_MAX);

  return (
    <section>
      <p>
        Part of incident <a href={href(incidentUrl(id))}>{sanitize(name)}</a> with{" "}
        {plural(alerts, "alert")}:{" "}
        <b>
          {isBelowTriageThreshold(incident)
            ? "no triage needed"
            : statusText(status, classification)}
        </b>
        {assignee && `, assigned to ${sanitize(assignee)}`}
      </p>
      {notes.map(({ at, author, note }) => (
        <p key={at} class="note">
          <b>{sanitize(author ?? "")}</b> <span class="dim">{shortTime(at)}</span> {sanitize(note)}
        </p>
      ))}
    </section>
  );
}

/** Shows both the raw and resolved paths, because attackers use harmless-looking symlinks. */
function ResolvedPath({ alert }: { alert: AlertType }) {
  const raw = field(alert, "fd.nameraw");
  const resolved = field(alert, "fd.name");
  if (!raw || !resolved || raw === resolved) return null;
  return (
    <section>
      <p>
        Opened as <code>{sanitize(raw)}</code>, resolves to <code>{sanitize(resolved)}</code>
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
        <RuleText text={description} /> <a href={href(path)}>View rule</a>
      </p>
    </section>
  );
}

function CorrelationSteps({ alert }: { alert: AlertType }) {
  const steps = correlationSteps(alert);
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
            {sanitize(event)}
          </li>
        ))}
      </ol>
    </section>
  );
}

/** The alert's process tree. Clicking another alert in the tree opens it. */
function Processes({ alert }: { alert: AlertType }) {
  const tree = useData<Tree>(`/v1/alerts/${alert.id}/process-tree`);

  // Without a process tree, fall back to the ancestor names in the alert's fields, oldest first.
  // Level 2 is the grandparent.
  const names = [5, 4, 3, 2].map((level) => field(alert, `proc.aname[${level}]`));
  const chain = [...names, field(alert, "proc.pname"), field(alert, "proc.name")].filter(Boolean);
  if (tree.error?.status === 404 || tree.value?.processes.length === 0) {
    if (chain.length === 0) return null;
    return (
      <section>
        <h2>Processes</h2>
        <p class="mono">{chain.map(sanitize).join(" → ")}</p>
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
      <Loader data={tree}>
        {(value) => (
          <ProcessTree
            tree={value}
            highlighted={value.alerted}
            onOpen={(open) => setParams({ open })}
          />
        )}
      </Loader>
    </section>
  );
}

function FindingHistory({ condition, finding }: { condition: string; finding: Finding | null }) {
  const histogram = useData<Histogram>(
    query("/v1/histogram", { condition, since: "30days", steps: 30 }),
  ).value;
  if (!histogram || !finding) return null;

  return (
    <section>
      <h2>
        Last 30 days{" "}
        <a href={href(findingUrl(finding.fingerprint))}>
          {plural(finding.alerts, "alert")} like this one
        </a>
      </h2>
      <Sparkline values={stepTotals(histogram)} width={300} height={24} />
      <p class="quiet">
        {finding.hostnames.length > 1 && `On ${finding.hostnames.map(sanitize).join(", ")}`}
      </p>
    </section>
  );
}
