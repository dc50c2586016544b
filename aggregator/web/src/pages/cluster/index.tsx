/** The Cluster page: member health, alert accounting and the audit log. */
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { change, changeError, download, errorMessage, toSentence } from "../../api/client";
import { useData } from "../../api/data";
import { can } from "../../api/session";
import type { AuditLog, Counters, HealthReport, MemberHealth, Status } from "../../api/types";
import { Sparkline } from "../../components/sparkline";
import { Loader } from "../../components/states";
import { count, duration, plural, sanitize, shortTime } from "../../format";
import { href } from "../../url";
import { AddMember } from "./add-member";
import { headline } from "./headline";
import "./cluster.css";

const REFRESH_MS = 10_000;
/**
 * Values beyond these thresholds are highlighted. The cluster's warnings use similar thresholds.
 */
const CERT_TTL_MS_MIN = 30 * 86_400_000;
const FSYNC_US_MAX = 10_000;
const SKEW_MS_MAX = 1_000;
const DISK_PERCENT_MAX = 85;

export function ClusterPage() {
  const health = useData<HealthReport>("/v1/cluster/doctor", REFRESH_MS);
  const status = useData<Status>("/v1/status", REFRESH_MS);
  return (
    <main class="page cluster" tabIndex={0}>
      <Loader data={health}>{(report) => <Members report={report} status={status.value} />}</Loader>
      <div class="columns">
        <Accounting />
        <RecentChanges />
      </div>
    </main>
  );
}

/** Downloads a backup, and shows a banner if it can't restore the cluster on its own. */
async function backUp() {
  try {
    const headers = await download("/v1/cluster/backup", "tiercel-backup");
    changeError.value = toSentence(headers.get("tiercel-backup-warning") ?? "");
  } catch (error) {
    changeError.value = `Failed to back up: ${errorMessage(error)}`;
  }
}

/** The member table and cluster warnings. Members that haven't joined yet are listed last. */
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
          {can("create_join_tokens") && (
            <button type="button" onClick={() => setAdding(true)}>
              Add member
            </button>
          )}
          {can("backup") && (
            <button type="button" onClick={backUp}>
              Back up now
            </button>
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
            <th class="trend only-wide">Log fsync (24h)</th>
            <th class="num only-wide">fsync p99</th>
            <th class="trend only-wide">Disk (24h)</th>
            <th class="num only-wide">Disk</th>
            <th class="num only-wide">Clock skew</th>
            <th class="num only-wide">Certificate</th>
            <th class="num only-wide">Agents</th>
            <th class="num action">
              <span class="sr-only">Action</span>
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
                <b>{sanitize(name)}</b>
              </td>
              <td class="quiet">joining</td>
              <td colSpan={11} class="quiet">
                Expected at {sanitize(raft)}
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
              <li key={warning}>{sanitize(warning)}</li>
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

/** A member's health metrics. */
function MemberRow({
  member,
  report,
  status,
}: {
  member: MemberHealth;
  report: HealthReport;
  status: Status | null;
}) {
  const isLeader = status?.leader === member.id;
  const name =
    member.name ??
    status?.members.find(({ id }) => id === member.id)?.name ??
    `member ${member.id}`;

  if (!member.reachable) {
    return (
      <tr>
        <td>
          <b>{sanitize(name)}</b>
        </td>
        <td class="bad">unavailable</td>
        <td colSpan={11} class="quiet">
          {sanitize(member.error ?? "")}
        </td>
      </tr>
    );
  }

  const nonLeaderRole = member.voter ? "follower" : "learner";
  const role = isLeader ? "leader" : nonLeaderRole;
  const certTtl = member.certificate_expires_at
    ? Date.parse(member.certificate_expires_at) - Date.now()
    : null;
  const leaderVersion = report.members.find(({ id }) => id === status?.leader)?.version;
  // Round-trip time and clock skew are relative to the reporting member.
  const isReporter = member.id === report.reported_by;

  return (
    <tr>
      <td>
        <b>{sanitize(name)}</b>
      </td>
      <td class={isLeader ? "" : "quiet"}>{role}</td>
      <Value isNormal={!leaderVersion || member.version === leaderVersion}>{member.version}</Value>
      <td class={`num ${member.up_to_date ? "quiet" : "bad"}`}>
        {member.lag_ms === null ? "–" : duration(member.lag_ms)}
      </td>
      <Value isNumber>{isReporter ? "–" : formatMicroseconds(member.round_trip_us)}</Value>
      <Trend values={member.log_write_trend_us} unit="µs" />
      <Value isNumber isNormal={(member.log_write_p99_us ?? 0) < FSYNC_US_MAX}>
        {formatMicroseconds(member.log_write_p99_us)}
      </Value>
      <Trend values={member.disk_used_trend_percent} unit="%" max={100} />
      <Value isNumber isNormal={(member.disk_used_percent ?? 0) < DISK_PERCENT_MAX}>
        {member.disk_used_percent === null ? "–" : `${member.disk_used_percent}%`}
      </Value>
      <Value isNumber isNormal={Math.abs(member.clock_skew_ms) < SKEW_MS_MAX}>
        {isReporter ? "–" : `${member.clock_skew_ms} ms`}
      </Value>
      <Value isNumber isNormal={certTtl === null || certTtl > CERT_TTL_MS_MIN}>
        {certTtl === null ? "–" : duration(certTtl)}
      </Value>
      <Value isNumber>{member.agents === null ? "–" : count(member.agents)}</Value>
      <td class="num">
        {can("manage_members") && member.voter && !isLeader && (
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

/** A cell with hourly bars for the last 24 hours, left-padded if there isn't enough data. */
function Trend({ values, unit, max }: { values: number[]; unit: string; max?: number }) {
  const padded = [...Array(Math.max(0, 24 - values.length)).fill(0), ...values];
  return (
    <td class="only-wide" title={`Hourly values (${unit}): ${values.join(", ")}`}>
      <Sparkline values={padded} {...(max ? { max } : {})} />
    </td>
  );
}

/**
 * Breaks down all alerts and notifications by outcome. `imbalance` is the difference between
 * counters that must be equal, so a nonzero value indicates a bug.
 */
function Accounting() {
  const counters = useData<Counters>("/v1/counters", REFRESH_MS);
  return (
    <section>
      <Loader data={counters}>
        {(value) => {
          const { notifications } = value;
          const failed = sum(Object.values(notifications.failed));
          return (
            <>
              <h2>
                Alert accounting{" "}
                <span class="dim">
                  at log index {value.applied_index};{" "}
                  {value.imbalance === 0 ? "balanced" : `off by ${value.imbalance}`}
                </span>
              </h2>
              <div class="accounting">
                <Breakdown
                  name="Alerts accepted"
                  rows={[["notified", value.notified], ...Object.entries(value.suppressed)]}
                />
                <Breakdown
                  name="Notifications"
                  rows={[
                    ["delivered", notifications.delivered],
                    ["pending", notifications.pending],
                    ["failed", failed],
                    ["canceled", notifications.canceled],
                  ]}
                />
                <Breakdown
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
      </Loader>
    </section>
  );
}

const sum = (values: number[]) => values.reduce((total, value) => total + value, 0);

function Breakdown({ name, rows }: { name: string; rows: [string, number][] }) {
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

/** Describes an audit entry, showing a silence's content instead of its ID. */
function describeEntry({ action, object, before, after }: AuditLog["entries"][number]): string {
  if (!object || /^[0-9a-f-]{32}/.test(object))
    return `${action}: ${[before, after].filter(Boolean).join(", ")}`;
  const content = after || before;
  return `${action} ${object}${content && ` (${content})`}`;
}

function RecentChanges() {
  const log = useData<AuditLog>("/v1/audit", REFRESH_MS);
  return (
    <section>
      <h2>
        Audit log <a href={href("/audit")}>View all</a>
      </h2>
      <Loader data={log}>
        {({ entries }) => (
          <ul class="audit">
            {entries.slice(0, 30).map((entry) => (
              <li key={entry.at + entry.action + entry.object}>
                <time dateTime={entry.at}>{shortTime(entry.at)}</time>
                <b>{sanitize(entry.author.name)}</b>
                <span title={sanitize(describeEntry(entry))}>{sanitize(describeEntry(entry))}</span>
              </li>
            ))}
            {entries.length === 0 && <li class="quiet">No changes yet</li>}
          </ul>
        )}
      </Loader>
    </section>
  );
}
