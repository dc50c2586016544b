/** The facts below the title of an incident: where it came from, and what was decided. */
import type { ComponentChildren } from "preact";
import { EXPIRED_EXPLANATION, needsNoDecision, statusText } from "../../api/incidents";
import { may, session } from "../../api/session";
import type { Incident, IncidentDetails, LogEntry } from "../../api/types";
import { openDialog } from "../../components/decisions";
import { decide, type Subject } from "../../components/decisions/subject";
import { equals } from "../../condition";
import { clockAfter, dayClock, moment, title, visible } from "../../format";
import { href, link } from "../../url";

/** The kinds of log entries that change the status of an incident. */
const STATUS_CHANGES: LogEntry["kind"][] = [
  "acknowledged",
  "resolved",
  "reopened",
  "new_findings",
  "recovered",
  "expired",
];

const ORIGIN_KINDS: Record<Incident["origin"]["kind"], string> = {
  login: "Login",
  job: "Scheduled job",
  service: "Service",
  workload: "Kubernetes workload",
  container: "Container",
  kubernetes_user: "Kubernetes user",
  host: "No known login, job or service",
  component: "Tiercel's component",
  overflow: "Several origins",
};

/** `subject` has the incident, and the related incidents that the user has selected. */
export function Summary({ details, subject }: { details: IncidentDetails; subject: Subject }) {
  const { incident, entry_point, log } = details;

  // The entry point of a login or a job begins with its origin, so the two share one line.
  const { description } = incident.origin;
  const beginsWithOrigin = description !== "" && entry_point.startsWith(description);

  return (
    <div class="summary">
      <dl>
        <Fact name={beginsWithOrigin ? "Entry point" : "Origin"}>
          <Origin origin={incident.origin} />
          {beginsWithOrigin && visible(entry_point.slice(description.length))}
          {isSharedTerminal(incident) && (
            <p class="dim">Any open login of this user can have typed the commands.</p>
          )}
        </Fact>
        {entry_point && !beginsWithOrigin && (
          <Fact name="Entry point">
            <b>{visible(entry_point)}</b>
          </Fact>
        )}
        <Fact name="Time">{periodOf(details)}</Fact>
      </dl>
      <dl>
        <Fact name="Status">
          <Status incident={incident} log={log} />
        </Fact>
        <Fact name="Assignee">
          <Assignee incident={incident} subject={subject} />
        </Fact>
        {!needsNoDecision(incident) && log.every(({ kind }) => kind !== "notified") && (
          <Fact name="Notified">
            <span class="warn">No notification was delivered.</span>
          </Fact>
        )}
      </dl>
    </div>
  );
}

function Fact({ name, children }: { name: string; children: ComponentChildren }) {
  return (
    <div>
      <dt>{name}</dt>
      <dd>{children}</dd>
    </div>
  );
}

function isSharedTerminal({ origin }: Incident): boolean {
  return origin.kind === "login" && ["tmux", "screen", "systemd --user"].includes(origin.name);
}

/** Returns the times of the first and the last event. */
function periodOf({ incident, timeline }: IncidentDetails): string {
  const own = timeline.filter(({ silenced }) => !silenced);
  const start = own[0]?.alert.time ?? incident.first_seen;
  const lastTimes = own.map((entry) => entry.last_time);
  const end = lastTimes.toSorted().at(-1) ?? incident.last_seen;
  if (dayClock(start) === dayClock(end)) return dayClock(start);
  return `${dayClock(start)} to ${clockAfter(start, end)}`;
}

/** The parts of an origin. The user, the address and the host link to all their incidents. */
function Origin({ origin }: Pick<Incident, "origin">) {
  const { kind, host, user, address, name } = origin;
  if (kind === "overflow") {
    return (
      <>
        The sender {visible(host)} has more findings than the cluster keeps for one sender. This
        incident collects its further alerts, whatever their origin, so an attack can be among them.
      </>
    );
  }

  const isKubernetesUser = kind === "kubernetes_user";
  return (
    <>
      {ORIGIN_KINDS[kind]}
      {name && ` ${kind === "login" ? "in " : ""}${visible(name)}`}
      {isKubernetesUser ? (
        <OriginPart field="ka.user.name" value={user} />
      ) : (
        <OriginPart word="of" field="origin.user" value={user} />
      )}
      <OriginPart word="from" field="origin.address" value={address} />
      <OriginPart word="on" field="hostname" value={host} />
    </>
  );
}

function OriginPart({ word, field, value }: { word?: string; field: string; value: string }) {
  if (!value) return null;
  return (
    <>
      {word ? ` ${word} ` : " "}
      <a href={href(link("/incidents", { q: equals(field, value) }))}>{visible(value)}</a>
    </>
  );
}

/** The status with its verdict, and the author, the time and the note of its latest change. */
function Status({ incident, log }: Pick<IncidentDetails, "incident" | "log">) {
  if (needsNoDecision(incident)) {
    return <>Needs no decision, because all its alerts are less severe than a warning.</>;
  }

  const { status, classification } = incident;
  const change = log.findLast(({ kind }) => STATUS_CHANGES.includes(kind));

  const explanations: Partial<Record<LogEntry["kind"], string>> = {
    new_findings: "New findings have arrived after the acknowledgement.",
    recovered: "The component is healthy again.",
    expired: EXPIRED_EXPLANATION,
  };
  const explanation = change && explanations[change.kind];

  return (
    <>
      <b>{change && status === "open" ? "Reopened" : title(statusText(status, classification))}</b>
      {change?.author && ` by ${visible(change.author)}`}
      {change && `, ${moment(change.at)}`}
      {change?.note && `: ${visible(change.note)}`}
      {explanation && `. ${explanation}`}
    </>
  );
}

function Assignee({ incident, subject }: { incident: Incident; subject: Subject }) {
  const user = session.value?.name ?? "";
  const take = () => decide(subject, { action: "assign", assignee: user });

  return (
    <>
      <span class="assignee">{visible(incident.assignee ?? "Nobody")}</span>
      {may("acknowledge") && incident.assignee !== user && (
        <button type="button" class="link" onClick={take}>
          Take
        </button>
      )}
      {may("acknowledge") && (
        <button type="button" class="link" onClick={() => openDialog("assign", subject)}>
          Assign…
        </button>
      )}
    </>
  );
}
