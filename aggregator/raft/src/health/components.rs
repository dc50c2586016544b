//! The components of this node that concern Raft, the machine and the time. Readiness, `doctor`, the
//! web UI and alerts only show their states.

use std::time::{Duration, Instant};

use humantime::format_duration;
use tiercel_health::State;
use tiercel_state::{TimeJump, UnixMillis, rfc3339};

use crate::clock::{PendingJump, SLEW_PARTS, STEP_MS_MAX, wall_clock};
use crate::cluster::Cluster;
use crate::cluster::status::{ClusterStatus, Role};
use crate::disk::DiskSpace;

/// Limit for committed entries that are not applied. A busy node applies this number within a
/// second.
const LAG_ENTRIES_MAX: u64 = 10_000;

/// How long entries may wait without any of them being committed. An election takes less time.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The disk has failed if its free space is below both the percentage and the size, because writes
/// of the log will soon fail. The percentage alone would stop a node with 200 GB of 10 TB left.
const DISK_FAILED_PERCENT: u64 = 2;
const DISK_FAILED_BYTES: u64 = 1 << 30;
/// The same for a warning.
const DISK_LOW_PERCENT: u64 = 15;
const DISK_LOW_BYTES: u64 = 10 << 30;

const DAY_MS: u64 = 24 * 3_600_000;

/// A certificate that expires within this time is a warning. The node still serves, because load
/// balancers would otherwise remove all nodes before the certificates expire.
const CERTIFICATE_LOW_MS: u64 = 30 * DAY_MS;

/// The wall clock may differ from the clocks of the majority by this much without a warning. The
/// longest round trip is added, because it limits the accuracy of the measurement.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(1);

/// The state of a component, and its reason.
type Verdict = (State, String);

impl Cluster {
    /// Updates the components that need neither the disk nor cryptography.
    pub(crate) fn update_raft_components(&self) {
        let status = self.status();
        let is_known = *self.inner.is_known.borrow();

        self.set("state", replica(self.quarantine_reason()));
        self.set("member", member(&status, is_known));
        self.set(
            "commits",
            commits(&status, self.time_without_commit(&status)),
        );
    }

    /// Updates all components of this file. `disk` is the space on the disk of the data directory.
    pub(crate) fn update_components(&self, disk: Option<DiskSpace>) {
        self.update_raft_components();
        self.set("disk", self::disk(disk));

        let wall = wall_clock();
        let ends_at = UnixMillis::from(self.inner.credentials.not_after());
        let left_ms = ends_at.since_ms(wall);
        self.set(
            "certificate",
            certificate(left_ms, self.certificate_error()),
        );

        let probes = self.peer_statuses();
        let responses = probes.values().filter(|probe| probe.response.is_ok());
        let slowest = responses.map(|probe| probe.round_trip).max();
        let tolerance = CLOCK_ERROR_MAX + slowest.unwrap_or_default();
        let wall_time = self.wall_time();
        self.set("clock", clock(wall_clock(), wall_time, tolerance));

        let now = self.now();
        let pending = self.clock().pending_jump(Instant::now());
        let held = self.read(|state| state.time_jump(now));
        self.set("time", time(now, wall_time, pending, held));

        let warnings = self.warnings_about_members(probes, &self.status());
        let state = if warnings.is_empty() {
            State::Ok
        } else {
            State::Degraded
        };
        self.set(super::MEMBERS, (state, warnings.join("; ")));
    }

    fn set(&self, name: &str, (state, reason): Verdict) {
        self.components().set(name, state, &reason);
    }

    /// Returns for how long entries have been waiting without any of them being applied.
    fn time_without_commit(&self, status: &ClusterStatus) -> Duration {
        let mut waiting = self.inner.waiting_since.lock();

        *waiting = match *waiting {
            _ if status.last_log_index <= status.applied_index => None,
            Some((applied, since)) if applied == status.applied_index => Some((applied, since)),
            Some(_) | None => Some((status.applied_index, Instant::now())),
        };
        waiting.map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }

    /// Returns why other members would reject the certificate of this node, if they would.
    fn certificate_error(&self) -> Option<String> {
        let members = self.status().members;
        let own = members
            .iter()
            .find(|member| member.node == self.node())
            .filter(|_| members.len() > 1);
        self.inner
            .credentials
            .verify(own.map(|member| &*member.member.raft))
            .err()
            .map(|error| error.to_string())
    }
}

fn replica(quarantine: Option<&str>) -> Verdict {
    match quarantine {
        Some(reason) => (State::Failed, format!("this node is quarantined: {reason}")),
        None => (State::Ok, "no quorum reports a different state".to_owned()),
    }
}

fn member(status: &ClusterStatus, is_known: bool) -> Verdict {
    let mut members = status.members.iter();
    let (state, reason) = if !members.any(|member| member.node == status.node) {
        (State::Failed, "this node is not a member of a cluster yet")
    } else if is_known {
        (State::Ok, "this node is a member")
    } else {
        (
            State::Failed,
            "the node has just started and is verifying its membership",
        )
    };
    (state, reason.to_owned())
}

fn commits(status: &ClusterStatus, time_without_commit: Duration) -> Verdict {
    let last = status.last_log_index.unwrap_or_default();
    let waiting = last.saturating_sub(status.applied_index.unwrap_or_default());

    let reason = match (status.leader, status.last_quorum_contact_ms) {
        _ if status.role == Role::Stopping => "the node is stopping".to_owned(),
        (None, Some(ms)) => format!("no quorum for {} s: start the other members", ms / 1000),
        (None, None) => "this node knows no leader".to_owned(),
        (Some(_), _) if time_without_commit >= COMMIT_TIMEOUT => format!(
            "nothing has been committed for {} s, so no alert is stored",
            time_without_commit.as_secs()
        ),
        (Some(_), _) if waiting > LAG_ENTRIES_MAX => {
            format!("{waiting} log entries are not applied yet")
        }
        (Some(leader), _) => return (State::Ok, format!("node {leader} is the leader")),
    };
    (State::Failed, reason)
}

fn disk(space: Option<DiskSpace>) -> Verdict {
    let Some(space) = space else {
        return (State::Degraded, "free disk space is unknown".to_owned());
    };

    let free = space.free_bytes;
    let percent = free.saturating_mul(100) / space.total_bytes.max(1);
    let state = if percent < DISK_FAILED_PERCENT && free < DISK_FAILED_BYTES {
        State::Failed
    } else if percent < DISK_LOW_PERCENT && free < DISK_LOW_BYTES {
        State::Degraded
    } else {
        State::Ok
    };

    let mut reason = format!("{percent} % of the disk is free ({} MiB)", free >> 20);
    if state != State::Ok {
        reason += "; free some space, or lower `history.retention_size`";
    }
    (state, reason)
}

fn certificate(left_ms: u64, error: Option<String>) -> Verdict {
    let expiry = match left_ms / 3_600_000 {
        hours @ ..48 => format!("the certificate of this node expires in {hours} hours"),
        hours => format!(
            "the certificate of this node expires in {} days",
            hours / 24
        ),
    };

    match error {
        Some(error) => (State::Failed, error),
        None if left_ms < CERTIFICATE_LOW_MS => (
            State::Degraded,
            format!("{expiry}: renew it with `tiercel-certs renew`, or set `tls.ca_key_file`"),
        ),
        None => (State::Ok, expiry),
    }
}

fn clock(own: UnixMillis, of_majority: UnixMillis, tolerance: Duration) -> Verdict {
    if Duration::from_millis(own.0.abs_diff(of_majority.0)) <= tolerance {
        return (State::Ok, String::new());
    }
    let error = distance(of_majority, own);
    let reason = format!("it is {error} the cluster: check its time synchronisation");
    (State::Degraded, reason)
}

/// Checks the cluster's time. It is degraded while a jump of the clocks is `pending`, while it is
/// well ahead of the wall clocks, or while a jump of more than a day is `held`. `now` is the
/// cluster's time, and `wall_time` that of the majority's wall clocks.
fn time(
    now: UnixMillis,
    wall_time: UnixMillis,
    pending: Option<PendingJump>,
    held: Option<TimeJump>,
) -> Verdict {
    const CONFIRM: &str = "`tiercelctl cluster confirm-time`";

    let ahead_ms = now.since_ms(wall_time);
    let reason = if let Some(PendingJump { to, followed_in }) = pending {
        format!(
            "the clocks of the members have jumped to {}, {} the cluster's time, which follows them in {} s; \
             correct them, or run {CONFIRM} if they are right",
            rfc3339(to),
            distance(now, to),
            followed_in.as_secs()
        )
    } else if ahead_ms > STEP_MS_MAX {
        format!(
            "the cluster's time is {} the clocks of the members, and runs more slowly for {} until they have caught \
             up; to set it back at once, recover the cluster with `--set-clock-back`, as the manual describes for a \
             wrong clock",
            distance(wall_time, now),
            length(ahead_ms.saturating_mul(SLEW_PARTS.into()))
        )
    } else if let Some(jump) = held.filter(|jump| jump.length_ms > DAY_MS) {
        format!(
            "the cluster's time has advanced by {} at once, after an outage, a restore or with a wrong clock, so nothing \
             is deleted for that until {}; if the time is right, {CONFIRM} ends this warning",
            length(jump.length_ms),
            rfc3339(jump.held_until)
        )
    } else {
        return (State::Ok, String::new());
    };
    (State::Degraded, reason)
}

/// Describes how `time` differs from `reference`, such as `9h ahead of`.
fn distance(reference: UnixMillis, time: UnixMillis) -> String {
    let direction = if time > reference {
        "ahead of"
    } else {
        "behind"
    };
    format!("{} {direction}", length(reference.0.abs_diff(time.0)))
}

/// Formats a duration, rounded to seconds or, if it is long, to days.
fn length(milliseconds: u64) -> String {
    if milliseconds >= 2 * DAY_MS {
        return format!("{} days", milliseconds.saturating_add(DAY_MS / 2) / DAY_MS);
    }
    format_duration(Duration::from_secs((milliseconds + 500) / 1_000)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_fail_without_a_leader_without_progress_with_a_lag_and_during_the_shutdown() {
        let healthy = ClusterStatus {
            node: 2,
            cluster_id: None,
            role: Role::Follower,
            term: 1,
            leader: Some(1),
            last_log_index: Some(5 + LAG_ENTRIES_MAX),
            applied_index: Some(5),
            snapshot_index: None,
            purged_index: None,
            last_quorum_contact_ms: None,
            members: Vec::new(),
            joining: Vec::new(),
        };
        assert_eq!(commits(&healthy, COMMIT_TIMEOUT / 2).0, State::Ok);
        assert_eq!(commits(&healthy, COMMIT_TIMEOUT).0, State::Failed);

        let failure = |change: fn(&mut ClusterStatus)| {
            let mut status = healthy.clone();
            change(&mut status);
            let (state, reason) = commits(&status, Duration::ZERO);
            assert_eq!(state, State::Failed, "{reason}");
            reason
        };
        assert_eq!(
            failure(|status| status.leader = None),
            "this node knows no leader"
        );
        assert_eq!(
            failure(|status| status.applied_index = Some(4)),
            "10001 log entries are not applied yet"
        );
        assert_eq!(
            failure(|status| status.role = Role::Stopping),
            "the node is stopping"
        );
    }

    #[test]
    fn disk_needs_both_a_low_percentage_and_a_low_size_for_a_warning() {
        for (free_bytes, total_bytes, expected) in [
            (1, 100, State::Failed),
            (10, 100, State::Degraded),
            (15, 100, State::Ok),
            (4 << 30, 250 << 30, State::Degraded),
            (200 << 30, 10 << 40, State::Ok),
        ] {
            let (state, reason) = disk(Some(DiskSpace {
                free_bytes,
                total_bytes,
            }));
            assert_eq!(state, expected, "{reason}");
        }
    }

    #[test]
    fn certificate_is_a_warning_a_month_before_it_fails() {
        assert_eq!(certificate(30 * DAY_MS, None).0, State::Ok);
        assert_eq!(certificate(29 * DAY_MS, None).0, State::Degraded);
        assert_eq!(certificate(0, Some("expired".to_owned())).0, State::Failed);
    }

    #[test]
    fn wrong_clock_is_described() {
        let check = |own| clock(UnixMillis(own), UnixMillis(10_000), CLOCK_ERROR_MAX).1;
        assert_eq!(check(10_900), "");
        assert_eq!(
            check(2_800),
            "it is 7s behind the cluster: check its time synchronisation"
        );
    }
}
