//! Health checks for this member's Raft, host and clock components. Readiness, `doctor`, the web UI
//! and alerts all report the results of these checks.

use std::time::{Duration, Instant};

use humantime::format_duration;
use tiercel_health::{Check, State};
use tiercel_state::{TimeJump, UnixMillis, rfc3339};

use crate::clock::{PendingJump, SLEW_DIVISOR, STEP_MS_MAX, wall_clock};
use crate::cluster::Cluster;
use crate::cluster::status::{ClusterStatus, Role};
use crate::disk::DiskSpace;
use crate::lag::Lag;

/// How long entries may wait with no commit progress. This is longer than an election takes.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The disk is reported as failed when free space is below both of these thresholds, because log
/// writes will soon fail. With only the percentage, a 10 TB disk would be reported as failed with
/// almost 200 GB still free.
const DISK_FAILED_PERCENT: u64 = 2;
const DISK_FAILED_BYTES: u64 = 1 << 30;
/// The corresponding warning thresholds.
const DISK_LOW_PERCENT: u64 = 15;
const DISK_LOW_BYTES: u64 = 10 << 30;

const DAY_MS: u64 = 24 * 3_600_000;

/// Warn when the certificate expires within this window. The warning doesn't affect readiness,
/// because load balancers would otherwise remove every member before the certificates expire.
const CERTIFICATE_WARNING_MS: u64 = 30 * DAY_MS;

/// Warn when this member's clock differs from the majority's by more than this. The slowest probe's
/// round-trip time is added to the limit, because it bounds the measurement's accuracy.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(1);

/// A check's state and the reason for it.
type Verdict = (State, String);

impl Cluster {
    /// Runs the checks that are cheap enough to check on every probe.
    pub(crate) fn update_raft_components(&self) {
        let status = self.status();
        let is_verified = *self.inner.membership_verified.borrow();

        self.set_check(Check::State, check_state(self.quarantine_reason()));
        self.set_check(Check::Membership, check_membership(&status, is_verified));
        self.set_check(
            Check::Commits,
            check_commits(&status, self.time_without_commit(&status)),
        );
    }

    /// Runs every check in this module.
    pub(crate) fn update_components(&self) {
        self.update_raft_components();
        self.set_check(Check::Disk, check_disk(self.inner.disk_trend.usage().space));

        let wall = wall_clock();
        let expires_at = UnixMillis::from(self.inner.credentials.not_after());
        let remaining_ms = expires_at.since_ms(wall);
        self.set_check(
            Check::Certificate,
            check_certificate(remaining_ms, self.certificate_error()),
        );

        let probes = self.peer_statuses();
        let responses = probes.values().filter(|probe| probe.response.is_ok());
        let slowest = responses.map(|probe| probe.round_trip).max();
        let tolerance = CLOCK_SKEW_MAX + slowest.unwrap_or_default();
        let wall_time = self.wall_time();
        self.set_check(
            Check::Clock,
            check_clock(wall_clock(), wall_time, tolerance),
        );

        let now = self.now();
        let pending_jump = self.clock().pending_jump(Instant::now());
        let unconfirmed_jump = self.read(|state| state.time_jump(now));
        self.set_check(
            Check::ClusterTime,
            check_cluster_time(now, wall_time, pending_jump, unconfirmed_jump),
        );

        let warnings = self.cluster_warnings(probes, &self.status());
        let state = if warnings.is_empty() {
            State::Ok
        } else {
            State::Degraded
        };
        self.set_check(Check::Members, (state, warnings.join("; ")));
    }

    fn set_check(&self, check: Check, (state, reason): Verdict) {
        self.components().set(check, state, &reason);
    }

    /// Returns how long the applied index has been stuck while entries were waiting to be applied.
    fn time_without_commit(&self, status: &ClusterStatus) -> Duration {
        let mut progress = self.inner.apply_progress.lock();

        *progress = match *progress {
            _ if status.last_log_index <= status.applied_index => None,
            Some((applied, since)) if applied == status.applied_index => Some((applied, since)),
            Some(_) | None => Some((status.applied_index, Instant::now())),
        };
        progress.map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }

    /// Returns the reason, if any, that peers would reject this member's certificate.
    fn certificate_error(&self) -> Option<String> {
        let members = self.status().members;
        let local = members
            .iter()
            .find(|member| member.member_id == self.member_id())
            .filter(|_| members.len() > 1);
        self.inner
            .credentials
            .verify(local.map(|member| &*member.member.raft))
            .err()
            .map(|error| error.to_string())
    }
}

fn check_state(quarantine: Option<&str>) -> Verdict {
    match quarantine {
        Some(reason) => (
            State::Failed,
            format!("this member is quarantined: {reason}"),
        ),
        None => (State::Ok, "no state divergence detected".to_owned()),
    }
}

fn check_membership(status: &ClusterStatus, is_verified: bool) -> Verdict {
    let mut members = status.members.iter();
    let (state, reason) = if !members.any(|member| member.member_id == status.member_id) {
        (
            State::Failed,
            "this aggregator has not joined a cluster yet",
        )
    } else if is_verified {
        (State::Ok, "membership verified")
    } else {
        (
            State::Failed,
            "this member just started and is verifying its membership",
        )
    };
    (state, reason.to_owned())
}

fn check_commits(status: &ClusterStatus, time_without_commit: Duration) -> Verdict {
    let reason = match (status.leader, status.last_quorum_contact_ms) {
        _ if status.role == Role::Stopping => "this member is shutting down".to_owned(),
        (None, Some(ms)) => format!("no quorum for {}s; start the other members", ms / 1000),
        (None, None) => "no known leader".to_owned(),
        (Some(_), _) if time_without_commit >= COMMIT_TIMEOUT => format!(
            "no commits for {}s, so alerts are not being stored",
            time_without_commit.as_secs()
        ),
        (Some(leader), _) => match status.lag {
            Lag::UpToDate(_) => return (State::Ok, format!("member {leader} is the leader")),
            Lag::Unknown => "this member just started and is catching up".to_owned(),
            Lag::Behind(lag) => format!("this member is {}s behind", lag.as_secs()),
        },
    };
    (State::Failed, reason)
}

fn check_disk(space: Option<DiskSpace>) -> Verdict {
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

    let mut reason = format!("{percent}% of the disk is free ({} MiB)", free >> 20);
    if state != State::Ok {
        reason += "; free up space or lower `history.retention_size`";
    }
    (state, reason)
}

fn check_certificate(remaining_ms: u64, error: Option<String>) -> Verdict {
    let expiry = match remaining_ms / 3_600_000 {
        1 => "this member's certificate expires in 1 hour".to_owned(),
        hours @ ..48 => format!("this member's certificate expires in {hours} hours"),
        hours => format!("this member's certificate expires in {} days", hours / 24),
    };

    match error {
        Some(error) => (State::Failed, error),
        None if remaining_ms < CERTIFICATE_WARNING_MS => (
            State::Degraded,
            format!("{expiry}; renew it with `tiercel-certs renew` or set `tls.ca_key_file`"),
        ),
        None => (State::Ok, expiry),
    }
}

fn check_clock(local_time: UnixMillis, majority_time: UnixMillis, tolerance: Duration) -> Verdict {
    if Duration::from_millis(local_time.0.abs_diff(majority_time.0)) <= tolerance {
        return (State::Ok, String::new());
    }
    let offset = describe_offset(majority_time, local_time);
    let reason = format!("clock is {offset} the cluster; check time synchronization");
    (State::Degraded, reason)
}

/// Reports cluster time (`now`) as degraded if any of these is true:
///
/// - The majority's clocks jumped, and cluster time hasn't followed them yet.
/// - Cluster time is well ahead of the majority's `wall_time`.
/// - Cluster time jumped by more than a day, and the jump hasn't been confirmed.
fn check_cluster_time(
    now: UnixMillis,
    wall_time: UnixMillis,
    pending_jump: Option<PendingJump>,
    unconfirmed_jump: Option<TimeJump>,
) -> Verdict {
    const CONFIRM: &str = "`tiercelctl cluster confirm-time`";

    let ahead_ms = now.since_ms(wall_time);
    let reason = if let Some(PendingJump { to, applies_in }) = pending_jump {
        format!(
            "member clocks jumped to {} ({} cluster time), and cluster time will follow in {}s; \
             fix the clocks, or run {CONFIRM} if they are correct",
            rfc3339(to),
            describe_offset(now, to),
            applies_in.as_secs()
        )
    } else if ahead_ms > STEP_MS_MAX {
        format!(
            "cluster time is {} the member clocks and will run slower for {} until they catch up; \
             to reset it immediately, recover the cluster with `--set-clock-back` (see the \
             documentation on wrong clocks)",
            describe_offset(wall_time, now),
            format_rounded_duration(ahead_ms.saturating_mul(SLEW_DIVISOR.into()))
        )
    } else if let Some(jump) = unconfirmed_jump.filter(|jump| jump.length_ms > DAY_MS) {
        format!(
            "cluster time jumped forward by {} because of an outage, a restore or a wrong clock, \
             so retention ignores the jump until {}; if the time is correct, run {CONFIRM} to \
             clear this warning",
            format_rounded_duration(jump.length_ms),
            rfc3339(jump.confirm_at)
        )
    } else {
        return (State::Ok, String::new());
    };
    (State::Degraded, reason)
}

/// Describes how `time` differs from `reference`, such as `9h ahead of`.
fn describe_offset(reference: UnixMillis, time: UnixMillis) -> String {
    let direction = if time > reference {
        "ahead of"
    } else {
        "behind"
    };
    format!(
        "{} {direction}",
        format_rounded_duration(reference.0.abs_diff(time.0))
    )
}

/// Formats a duration, rounded to seconds. Durations of two days or more are rounded to days.
fn format_rounded_duration(milliseconds: u64) -> String {
    if milliseconds >= 2 * DAY_MS {
        return format!("{} days", milliseconds.saturating_add(DAY_MS / 2) / DAY_MS);
    }
    format_duration(Duration::from_secs((milliseconds + 500) / 1_000)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_check_fails_when_stalled_leaderless_lagging_or_stopping() {
        let healthy = ClusterStatus {
            member_id: 2,
            cluster_id: None,
            role: Role::Follower,
            term: 1,
            leader: Some(1),
            last_log_index: Some(6),
            applied_index: Some(5),
            snapshot_index: None,
            purged_index: None,
            last_quorum_contact_ms: None,
            lag: Lag::UpToDate(Duration::ZERO),
            members: Vec::new(),
            joining: Vec::new(),
        };
        assert_eq!(check_commits(&healthy, COMMIT_TIMEOUT / 2).0, State::Ok);
        assert_eq!(check_commits(&healthy, COMMIT_TIMEOUT).0, State::Failed);

        let failure = |change: fn(&mut ClusterStatus)| {
            let mut status = healthy.clone();
            change(&mut status);
            let (state, reason) = check_commits(&status, Duration::ZERO);
            assert_eq!(state, State::Failed, "{reason}");
            reason
        };
        assert_eq!(failure(|status| status.leader = None), "no known leader");
        assert_eq!(
            failure(|status| status.lag = Lag::Behind(Duration::from_secs(12))),
            "this member is 12s behind"
        );
        assert_eq!(
            failure(|status| status.lag = Lag::Unknown),
            "this member just started and is catching up"
        );
        assert_eq!(
            failure(|status| status.role = Role::Stopping),
            "this member is shutting down"
        );
    }

    #[test]
    fn disk_warning_requires_both_thresholds() {
        for (free_bytes, total_bytes, expected) in [
            (1, 100, State::Failed),
            (10, 100, State::Degraded),
            (15, 100, State::Ok),
            (4 << 30, 250 << 30, State::Degraded),
            (200 << 30, 10 << 40, State::Ok),
        ] {
            let (state, reason) = check_disk(Some(DiskSpace {
                free_bytes,
                total_bytes,
            }));
            assert_eq!(state, expected, "{reason}");
        }
    }

    #[test]
    fn warns_a_month_before_certificate_expiry() {
        assert_eq!(check_certificate(30 * DAY_MS, None).0, State::Ok);
        assert_eq!(check_certificate(29 * DAY_MS, None).0, State::Degraded);
        assert_eq!(
            check_certificate(0, Some("expired".to_owned())).0,
            State::Failed
        );
    }

    #[test]
    fn reports_clock_skew() {
        let check =
            |local_ms| check_clock(UnixMillis(local_ms), UnixMillis(10_000), CLOCK_SKEW_MAX).1;
        assert_eq!(check(10_900), "");
        assert_eq!(
            check(2_800),
            "clock is 7s behind the cluster; check time synchronization"
        );
    }
}
