/** The page of the cluster: the health of its members, the accounting of alerts, and the audit log. */
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { change } from "../../api/client";
import { useData } from "../../api/data";
import { may } from "../../api/session";
import type { AuditLog, Counters, HealthReport, MemberHealth, Status } from "../../api/types";
import { Loaded } from "../../components/states";
import { Strip } from "../../components/strip";
import { count, duration, moment, plural, visible } from "../../format";
import { href } from "../../url";
import { AddMember } from "./add-member";
import "./cluster.css";

const REFRESH_MS = 10_000;
/** Values beyond these limits are highlighted. The cluster's own warnings use the same limits. */
const CERTIFICATE_MS = 30 * 86_400_000;
const FSYNC_US = 10_000;
const SKEW_MS = 1_000;
const DISK_PERCENT = 85;

export function ClusterPage() {
  const health = useData<HealthReport>("/v1/cluster/doctor", REFRESH_MS);
  const status = useData<Status>("/v1/status", REFRESH_MS);
  return (
    <main class="page cluster" tabIndex={0}>
      <Loaded data={health}>{(report) => <Members report={report} status={status.value} />}</Loaded>
      <div class="columns">
        <Accounting />
        <Audit />
      </div>
    </main>
  );
}

function headline({ members, voters, quorum }: HealthReport, status: Status | null): string {
  if (status && status.leader === null) return "The cluster has no leader";

  const reachable = members.filter((member) => member.voter && member.reachable).length;
  const tolerated = Math.max(0, reachable - quorum);
  const spare = ["no", "one", "two", "three"][tolerated] ?? String(tolerated);
  const failures = tolerated <= 1 ? "member failure" : "member failures";

  if (reachable < voters)
    return `${plural(voters - reachable, "member")} unavailable, tolerates ${spare} further ${failures}`;
  return `Cluster healthy, tolerates ${spare} ${failures}`;
}

/**
 * The table of members with the warnings about them. Members that were added but have not joined yet
 * come last.
 */
function Members({ report, status }: { report: HealthReport; status: Status | null }) {
  const [isAdding, setAdding] = useState(false);
  const reachableCount = report.members.filter(({ reachable }) => reachable).length;

  return (
    <>
      <div class="page-head">
        <h1>{headline(report, status)}</h1>
        <span class="dim">
          {reachableCount} of {plural(report.members.length, "member")} reachable
        </span>
        <span class="end">
          {may("manage_members") && (
            <button type="button" onClick={() => setAdding(true)}>
              Add member
            </button>
          )}
          {may("backup") && (
            <a class="button" href={href("/api/v1/cluster/backup")} download="tiercel-backup">
              Back up now
            </a>
          )}
        </span>
      </div>
      {isAdding && <AddMember onClose={() => setAdding(false)} />}
      <table>
        <thead>
          <tr>
            <th class="name">Member</th>
            <th class="role">Role</th>
            <th class="only-wide">Version</th>
            <th class="num">Lag</th>
            <th class="num only-wide">Round trip</th>
            <th class="trend only-wide">Log fsync, 24 h</th>
            <th class="num only-wide">fsync p99</th>
            <th class="trend only-wide">Disk, 24 h</th>
            <th class="num only-wide">Disk</th>
            <th class="num only-wide">Clock skew</th>
            <th class="num only-wide">Certificate</th>
            <th class="num only-wide">Agents</th>
            <th class="num action">
              <span class="vh">Action</span>
            </th>
          </tr>
        </thead>
        <tbody>
          {report.members.map((member) => (
            <MemberRow key={member.id} member={member} report={report} status={status} />
          ))}
          {status?.joining.map(({ id, name, raft }) => (
            <tr key={id}>
              <td>
                <b>{visible(name)}</b>
              </td>
              <td class="quiet">joining</td>
              <td colSpan={11} class="quiet">
                Expected at {visible(raft)}
              </td>
            </tr>
          ))}
        </tbody>
      </table>
      {report.warnings.length > 0 && (
        <section class="warnings">
          <h2>Warnings</h2>
          <ul>
            {report.warnings.map((warning) => (
              <li key={warning}>{visible(warning)}</li>
            ))}
          </ul>
        </section>
      )}
    </>
  );
}

function formatMicroseconds(us: number | null | undefined): string {
  return us ? `${(us / 1000).toFixed(1)} ms` : "–";
}

/**
 * One member in the table: name, role, version, lag in log entries, round trip, fsync times, disk
 * use, clock skew, time left of its certificate, and agents. `Value` is a cell that is highlighted
 * unless it `isNormal`; the constants are the limits of the normal range.
 */
function MemberRow({
  member,
  report,
  status,
}: {
  member: MemberHealth;
  report: HealthReport;
  status: Status | null;
}) {
  const highestIndex = Math.max(...report.members.map(({ applied_index }) => applied_index ?? 0));
  const isLeader = status?.leader === member.id;
  const name =
    member.name ?? status?.members.find(({ id }) => id === member.id)?.name ?? `member ${member.id}`;

  if (!member.reachable) {
    return (
      <tr>
        <td>
          <b>{visible(name)}</b>
        </td>
        <td class="bad">unavailable</td>
        <td colSpan={11} class="quiet">
          {visible(member.error ?? "")}
        </td>
      </tr>
    );
  }

  const otherRole = member.voter ? "follower" : "learner";
  const role = isLeader ? "leader" : otherRole;
  const certificateLeft = member.certificate_expires_at
    ? Date.parse(member.certificate_expires_at) - Date.now()
    : null;
  const leaderVersion = report.members.find(({ id }) => id === status?.leader)?.version;
  // Round trips and clock skews are measured from the member that made the report.
  const isReporter = member.id === report.reported_by;

  return (
    <tr>
      <td>
        <b>{visible(name)}</b>
      </td>
      <td class={isLeader ? "" : "quiet"}>{role}</td>
      <Value isNormal={!leaderVersion || member.version === leaderVersion}>{member.version}</Value>
      <td class="num quiet">{count(Math.max(0, highestIndex - (member.applied_index ?? 0)))}</td>
      <Value isNumber>{isReporter ? "–" : formatMicroseconds(member.round_trip_us)}</Value>
      <Trend values={member.log_write_trend_us} unit="µs" />
      <Value isNumber isNormal={(member.log_write_p99_us ?? 0) < FSYNC_US}>
        {formatMicroseconds(member.log_write_p99_us)}
      </Value>
      <Trend values={member.disk_used_trend_percent} unit="%" highest={100} />
      <Value isNumber isNormal={(member.disk_used_percent ?? 0) < DISK_PERCENT}>
        {member.disk_used_percent === null ? "–" : `${member.disk_used_percent} %`}
      </Value>
      <Value isNumber isNormal={Math.abs(member.clock_skew_ms) < SKEW_MS}>
        {isReporter ? "–" : `${member.clock_skew_ms} ms`}
      </Value>
      <Value isNumber isNormal={certificateLeft === null || certificateLeft > CERTIFICATE_MS}>
        {certificateLeft === null ? "–" : duration(certificateLeft)}
      </Value>
      <Value isNumber>{member.agents === null ? "–" : count(member.agents)}</Value>
      <td class="num">
        {may("manage_members") && member.voter && !isLeader && (
          <button
            type="button"
            class="link"
            title="Make this member the leader"
            onClick={() =>
              change("transfer leadership", "POST", "/v1/cluster/transfer-leadership", {
                to: member.id,
              })
            }
          >
            Make leader
          </button>
        )}
      </td>
    </tr>
  );
}

/** A table cell that is highlighted if its value is outside the normal range. */
function Value({
  isNormal = true,
  isNumber,
  children,
}: {
  isNormal?: boolean;
  isNumber?: boolean;
  children: ComponentChildren;
}) {
  return (
    <td class={`only-wide ${isNumber ? "num" : ""} ${isNormal ? "quiet" : "attention"}`}>
      {children}
    </td>
  );
}

/** A table cell with a bar for each of the last 24 hours. Missing hours at the start are empty. */
function Trend({ values, unit, highest }: { values: number[]; unit: string; highest?: number }) {
  const shown = [...Array(Math.max(0, 24 - values.length)).fill(0), ...values];
  return (
    <td class="only-wide" title={`Each hour, in ${unit}: ${values.join(", ")}`}>
      <Strip values={shown} {...(highest ? { highest } : {})} />
    </td>
  );
}

/**
 * Shows what became of all alerts and notifications, as three lists with their totals. `imbalance`
 * is the difference between counters that must be equal, so it is 0 unless there is a bug.
 */
function Accounting() {
  const counters = useData<Counters>("/v1/counters", REFRESH_MS);
  return (
    <section>
      <Loaded data={counters}>
        {(value) => {
          const { notifications: sent } = value;
          const failed = sum(Object.values(sent.failed));
          return (
            <>
              <h2>
                Alert accounting{" "}
                <span class="dim">
                  at log index {value.applied_index};{" "}
                  {value.imbalance === 0 ? "balanced" : `difference ${value.imbalance}`}
                </span>
              </h2>
              <div class="accounting">
                <Sum
                  name="Alerts accepted"
                  rows={[["notified", value.notified], ...Object.entries(value.suppressed)]}
                />
                <Sum
                  name="Notifications"
                  rows={[
                    ["delivered", sent.delivered],
                    ["pending", sent.pending],
                    ["failed", failed],
                    ["cancelled", sent.cancelled],
                  ]}
                />
                <Sum
                  name="Not accepted"
                  rows={[
                    ["retransmitted by agents", value.retransmitted],
                    ["invalid", value.invalid],
                    ["dropped by agents", sum(Object.values(value.dropped))],
                  ]}
                />
              </div>
            </>
          );
        }}
      </Loaded>
    </section>
  );
}

const sum = (values: number[]) => values.reduce((total, value) => total + value, 0);

function Sum({ name, rows }: { name: string; rows: [string, number][] }) {
  return (
    <div>
      <h3>{name}</h3>
      <dl class="facts">
        {rows.map(([label, value]) => (
          <>
            <dt>{label.replaceAll("_", " ")}</dt>
            <dd>{count(value)}</dd>
          </>
        ))}
        <dt class="sum">Total</dt>
        <dd class="sum">{count(sum(rows.map(([, value]) => value)))}</dd>
      </dl>
    </div>
  );
}

/** Describes an audit entry. The ID of a silence is replaced by its content. */
function describe({ action, object, before, after }: AuditLog["entries"][number]): string {
  if (!object || /^[0-9a-f-]{32}/.test(object))
    return `${action}: ${[before, after].filter(Boolean).join(", ")}`;
  const content = after || before;
  return `${action} ${object}${content && ` (${content})`}`;
}

function Audit() {
  const log = useData<AuditLog>("/v1/audit", REFRESH_MS);
  return (
    <section>
      <h2>
        Audit log <a href={href("/audit")}>View all</a>
      </h2>
      <Loaded data={log}>
        {({ entries }) => (
          <ul class="audit">
            {entries.slice(0, 30).map((entry) => (
              <li key={entry.at + entry.action + entry.object}>
                <time dateTime={entry.at}>{moment(entry.at)}</time>
                <b>{visible(entry.author.name)}</b>
                <span title={visible(describe(entry))}>{visible(describe(entry))}</span>
              </li>
            ))}
            {entries.length === 0 && <li class="quiet">No changes yet</li>}
          </ul>
        )}
      </Loaded>
    </section>
  );
}
