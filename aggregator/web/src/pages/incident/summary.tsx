/** The summary under an incident's title: what happened, its origin and its triage status. */
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { Data } from "../../api/data";
import {
  EXPIRED_EXPLANATION,
  isBelowTriageThreshold,
  isClosed,
  ORIGIN_LABELS,
  statusText,
} from "../../api/incidents";
import { can, session } from "../../api/session";
import type { Assessment, Container, Incident, IncidentDetails, LogEntry } from "../../api/types";
import { openDialog } from "../../components/decisions";
import { decide, type Subject } from "../../components/decisions/subject";
import { equals } from "../../condition";
import { clockOrDateTime, dateTime, humanize, plural, sanitize, shortTime } from "../../format";
import { href, link } from "../../url";

/** The log entry kinds that change an incident's status. */
const STATUS_CHANGES: LogEntry["kind"][] = [
  "acknowledged",
  "resolved",
  "reopened",
  "new_findings",
  "recovered",
  "expired",
];

const CLIENTS_MAX = 5;
const HOSTS_MAX = 5;
const COLLAPSED_CONTAINERS_MAX = 3;

const STATUS_CLASSES: Partial<Record<Assessment["status"], string>> = {
  running: "bad",
  nothing_found: "quiet",
};

/** What happened, and what is left. A failed check overrides an earlier result. */
export function Lead({ summary, assessment }: { summary: string; assessment: Data<Assessment> }) {
  const check = assessment.error
    ? ({ status: "needs_review", summary: "It may still be running." } as const)
    : assessment.value;

  return (
    <p class="lead">
      {sanitize(summary)}{" "}
      {check && <b class={STATUS_CLASSES[check.status] ?? "warn"}>{check.summary}</b>}
    </p>
  );
}

interface Props {
  details: IncidentDetails;
  /** The incident and any selected related incidents. */
  subject: Subject;
  onSelect: (ids: string[]) => void;
}

export function Summary({ details, subject, onSelect }: Props) {
  const { incident, entry_point, entry_point_details, clients, priority_reason, log } = details;

  // For logins and jobs, the entry point starts with the origin, so show both on one line.
  const startsWithOrigin = Boolean(entry_point_details);

  return (
    <div class="summary">
      <dl>
        <Fact name={startsWithOrigin ? "Entry point" : "Where"}>
          <Origin origin={incident.origin} />
          {entry_point_details?.map((detail) => `, ${sanitize(detail)}`)}
          {incident.origin.shared_session && (
            <p class="dim">The commands could have come from any of this user's active logins.</p>
          )}
        </Fact>
        {entry_point && !startsWithOrigin && (
          <Fact name="Entry point">
            <b>{sanitize(entry_point)}</b>
          </Fact>
        )}
        {clients.length > 0 && (
          <Fact name="Client">
            {clients.slice(0, CLIENTS_MAX).map((address) => (
              <OriginPart key={address} field="proc.server.client" value={address} />
            ))}
            {clients.length > CLIENTS_MAX && ` and ${clients.length - CLIENTS_MAX} more`}
          </Fact>
        )}
        <Containers containers={details.activity.containers} />
        <Fact name="Time">{formatTimeSpan(details)}</Fact>
        <Unresolved details={details} subject={subject} onSelect={onSelect} />
      </dl>
      <dl>
        {incident.rules.length > 1 && priority_reason && (
          <Fact name="Priority">
            {incident.priority} <span class="quiet">({sanitize(priority_reason)})</span>
          </Fact>
        )}
        <Fact name="Status">
          <Status incident={incident} log={log} />
        </Fact>
        <Fact name="Assignee">
          <Assignee incident={incident} subject={subject} />
        </Fact>
        {!isBelowTriageThreshold(incident) && log.every(({ kind }) => kind !== "notified") && (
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

/** The related incidents that are still in the queue, which may be more of the same attack. */
function Unresolved({ details, subject, onSelect }: Props) {
  const incidents = details.related
    .map(({ incident }) => incident)
    .filter((other) => !isClosed(other));
  if (incidents.length === 0) return null;

  const hosts = [...new Set(incidents.flatMap(({ hostnames }) => hostnames))];
  const hasSelection = subject.incidents.length > 1;
  return (
    <Fact name="Related">
      <span class="value">
        {plural(incidents.length, "unresolved incident")} on{" "}
        {sanitize(hosts.slice(0, HOSTS_MAX).join(", "))}
        {hosts.length > HOSTS_MAX && ` and ${hosts.length - HOSTS_MAX} more`}
      </span>
      <button
        type="button"
        class="link"
        onClick={() => onSelect(hasSelection ? [] : incidents.map(({ id }) => id))}
      >
        {hasSelection ? "Clear selection" : "Include"}
      </button>
    </Fact>
  );
}

/** The pods or containers that are involved, and their images. */
function Containers({ containers }: { containers: Container[] }) {
  const [isExpanded, setExpanded] = useState(false);
  if (containers.length === 0) return null;

  const shown = isExpanded ? containers : containers.slice(0, COLLAPSED_CONTAINERS_MAX);
  const images = new Set(
    shown.map(({ image, image_digest }) => [image, image_digest].filter(Boolean).join("@")),
  );
  images.delete("");

  return (
    <>
      <Fact name="Container">
        {shown.map(({ name, pod, image }, index) => (
          <p key={index}>
            {sanitize(name)}
            <OriginPart preposition="in pod" field="k8s.pod.name" value={pod} />
            {images.size > 1 && <span class="dim"> {sanitize(image)}</span>}
          </p>
        ))}
        {shown.length < containers.length && (
          <button type="button" class="link" onClick={() => setExpanded(true)}>
            Show {containers.length - shown.length} more
          </button>
        )}
      </Fact>
      {images.size > 0 && (
        <Fact name="Image">
          {[...images].map((image) => (
            <p key={image} class="quiet">
              {sanitize(image)}
            </p>
          ))}
        </Fact>
      )}
    </>
  );
}

/** Formats the time span from the first unsilenced alert to the last. */
function formatTimeSpan({ incident, timeline }: IncidentDetails): string {
  const unsilenced = timeline.filter(({ silenced }) => !silenced);
  const start = unsilenced[0]?.alert.time ?? incident.first_seen;
  const lastTimes = unsilenced.map((entry) => entry.last_time);
  const end = lastTimes.toSorted().at(-1) ?? incident.last_seen;
  if (dateTime(start) === dateTime(end)) return dateTime(start);
  return `${dateTime(start)} to ${clockOrDateTime(start, end)}`;
}

/** Describes an origin. The user, address and host each link to the incidents that share them. */
function Origin({ origin }: Pick<Incident, "origin">) {
  const { kind, cluster, host, user, users, address, name } = origin;
  if (kind === "overflow") {
    return (
      <>
        Sender {sanitize(host)} sent too many distinct alerts. This incident collects the rest,
        wherever they came from, so they could include an attack.
      </>
    );
  }

  if (kind === "exec") {
    return (
      <>
        {ORIGIN_LABELS[kind]} {user && `by Kubernetes user ${sanitize(user)} `}in pod{" "}
        {sanitize(name)}
        <OriginPart preposition="on" field="hostname" value={host} />
        {!user && ". The user is unknown, because no Kubernetes audit event has matched."}
      </>
    );
  }

  if (kind === "cloud_user") return <>{sanitize(`${ORIGIN_LABELS[kind]} ${user} in ${name}`)}</>;

  const isKubernetesUser = kind === "kubernetes_user";
  return (
    <>
      {ORIGIN_LABELS[kind]}
      {name && !isKubernetesUser && ` ${kind === "login" ? "in " : ""}${sanitize(name)}`}
      {isKubernetesUser ? (
        <>
          <OriginPart field="ka.user.name" value={users[0] ?? user} />
          <OriginPart preposition="as" field="ka.impuser.name" value={users[1] ?? ""} />
        </>
      ) : (
        <OriginPart
          preposition={kind === "login" ? "by" : "run by"}
          field="origin.user"
          value={user}
        />
      )}
      {name && isKubernetesUser && ` in ${sanitize(name)}`}
      <OriginPart preposition="from" field="origin.address" value={address} />
      <OriginPart preposition="on" field="hostname" value={host} />
      <OriginPart preposition="in cluster" field="k8s.cluster.name" value={cluster} />
    </>
  );
}

function OriginPart({
  preposition,
  field,
  value,
}: {
  preposition?: string;
  field: string;
  value: string;
}) {
  if (!value) return null;
  return (
    <>
      {preposition ? ` ${preposition} ` : " "}
      <a href={href(link("/incidents", { q: equals(field, value) }))}>{sanitize(value)}</a>
    </>
  );
}

/** Shows the status and verdict, with the author, time and note from the last status change. */
function Status({ incident, log }: Pick<IncidentDetails, "incident" | "log">) {
  if (isBelowTriageThreshold(incident)) {
    return <>No triage needed. All alerts are below warning priority.</>;
  }

  const { status, classification } = incident;
  const change = log.findLast(({ kind }) => STATUS_CHANGES.includes(kind));

  const explanations: Partial<Record<LogEntry["kind"], string>> = {
    new_findings: "New alerts arrived after the incident was acknowledged.",
    recovered: "The component is healthy again.",
    expired: EXPIRED_EXPLANATION,
  };
  const explanation = change && explanations[change.kind];

  return (
    <>
      <b>
        {change && status === "open" ? "Reopened" : humanize(statusText(status, classification))}
      </b>
      {change?.author && ` by ${sanitize(change.author)}`}
      {change && `, ${shortTime(change.at)}`}
      {change?.note && `: ${sanitize(change.note)}`}
      {explanation && `. ${explanation}`}
    </>
  );
}

function Assignee({ incident, subject }: { incident: Incident; subject: Subject }) {
  const user = session.value?.name ?? "";
  const assignToMe = () => decide(subject, { action: "assign", assignee: user });

  return (
    <>
      <span class="value">{sanitize(incident.assignee ?? "Unassigned")}</span>
      {can("acknowledge") && incident.assignee !== user && (
        <button type="button" class="link" onClick={assignToMe}>
          Assign to me
        </button>
      )}
      {can("acknowledge") && (
        <button type="button" class="link" onClick={() => openDialog("assign", subject)}>
          Assign…
        </button>
      )}
    </>
  );
}
