//! Keeps this member's alert history complete by copying missing alerts from its peers.
//!
//! The repair task runs in rounds. Each round copies some missing alerts, or compares one block of
//! the history with the peers' copies. A pass is the series of rounds that compares every block.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tiercel_health::{Check, LOSS_WARNING_DURATION, State};
use tiercel_history::{ConsistencyCheck, History, HistoryError, Members, RepairOutcome, Replica};
use tiercel_proto::error::Chain;
use tiercel_raft::{Cluster, PeerRequestError};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// Copy rate limit, which leaves disk and network bandwidth for the Raft log. Copying a full
/// history of the default size takes about a minute.
const COPY_BYTES_PER_SECOND: f64 = (16 << 20) as f64;

/// Delay after comparing each block with peers, which limits the check to about 2 MB/s.
const CHECK_DELAY: Duration = Duration::from_millis(250);

/// How often an idle member looks for gaps in its history.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Delay after an error, or when no peer could supply the missing alerts.
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// Maximum delay before the next pass if a peer was unreachable during the last one. Long enough
/// for the peer to restart.
const RECHECK_DELAY: Duration = Duration::from_mins(1);

/// The task is considered stuck if a round takes this long. A round waits at most 30 seconds for
/// each member.
const PROGRESS_TIMEOUT: Duration = Duration::from_mins(5);

/// Gives the history access to the other members.
#[derive(Debug, Clone)]
pub struct Peers(pub Cluster);

impl Members for Peers {
    type Error = PeerRequestError;

    /// Returns the peers in query order. The leader is last, because it is the busiest.
    fn others(&self) -> Vec<u64> {
        let status = self.0.status();
        let mut others: Vec<_> = status
            .members
            .iter()
            .map(|member| member.member_id)
            .filter(|member_id| *member_id != status.member_id)
            .collect();
        others.sort_by_key(|member_id| Some(*member_id) == status.leader);
        others
    }

    async fn request(&self, member_id: u64, request: Bytes) -> Result<Bytes, Self::Error> {
        self.0.read_history(member_id, request).await
    }

    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        match tokio::task::spawn_blocking(work).await {
            Ok(result) => result,
            // The runtime is shutting down and will drop this task.
            Err(_) => std::future::pending().await,
        }
    }
}

/// Repairs and checks the history until `stop` is canceled, waiting `check_interval` between
/// passes. Must be called inside a tokio runtime.
pub fn start(
    cluster: Cluster,
    replica: Replica<impl Members + 'static>,
    check_interval: Duration,
    stop: CancellationToken,
) {
    let task = RepairTask {
        cluster,
        replica,
        check_interval,
        next_pass_at: Instant::now(),
        passes: Passes::default(),
        last_repair: RepairOutcome::Complete,
    };
    tokio::spawn(stop.run_until_cancelled_owned(task.run()));
}

/// Copies missing incident activity from peers until `stop` is canceled. Unlike alerts, activity
/// isn't compared across members. Must be called inside a tokio runtime.
pub fn start_activity_repair(cluster: Cluster, history: &Arc<History>, stop: CancellationToken) {
    let replica = history.activity_replica(Peers(cluster.clone()));
    let history = Arc::downgrade(history);

    tokio::spawn(stop.run_until_cancelled_owned(async move {
        loop {
            let (problem, delay) = repair_activity(&replica).await;
            let write_error = history
                .upgrade()
                .and_then(|history| history.activity_write_error());
            let components = cluster.components();
            components.report_problem(Check::Activity, write_error.or(problem));
            tokio::time::sleep(delay).await;
        }
    }));
}

/// Makes one attempt to fill a gap. Returns any problem to report, and the delay before the next
/// attempt.
async fn repair_activity(replica: &Replica<Peers>) -> (Option<String>, Duration) {
    let problem = "missing incident activity";
    match replica.repair().await {
        Ok(RepairOutcome::Copied { bytes, .. }) => (
            Some(format!("{problem}; copying it from other members")),
            Duration::from_secs_f64(bytes as f64 / COPY_BYTES_PER_SECOND),
        ),
        Ok(RepairOutcome::Waiting { reason, .. }) => {
            (Some(format!("{problem}; {reason}")), RETRY_DELAY)
        }
        // Lost activity can't be repaired. The affected incident pages show a notice instead.
        Ok(RepairOutcome::Complete | RepairOutcome::Lost { .. }) => (None, IDLE_INTERVAL),
        Err(error) => (Some(Chain(&error).to_string()), RETRY_DELAY),
    }
}

struct RepairTask<M> {
    cluster: Cluster,
    replica: Replica<M>,
    check_interval: Duration,
    next_pass_at: Instant,
    passes: Passes,
    last_repair: RepairOutcome,
}

/// The results of the current and previous comparison passes.
#[derive(Debug, Default)]
struct Passes {
    current: ConsistencyCheck,
    /// A difference found by an earlier pass. Kept until a pass compares every block with every
    /// member.
    difference: Option<String>,
    /// Members that the previous pass couldn't reach, each with its error and whether it was also
    /// unreachable in the pass before.
    unreachable_members: BTreeMap<u64, (String, bool)>,
}

impl<M: Members> RepairTask<M> {
    async fn run(mut self) {
        loop {
            self.cluster
                .components()
                .record_progress(Check::HistoryReplica, PROGRESS_TIMEOUT);
            let delay = self.round().await.unwrap_or_else(|error| {
                let reason = Chain(&error).to_string();
                self.cluster
                    .components()
                    .set(Check::HistoryReplica, State::Failed, &reason);
                RETRY_DELAY
            });
            tokio::time::sleep(delay).await;
        }
    }

    /// Copies missing alerts, or compares one block with the other members. Returns the delay
    /// before the next round.
    async fn round(&mut self) -> Result<Duration, HistoryError> {
        let repair = self.replica.repair().await?;
        self.log_transition(&repair);
        let (repair_problem, mut delay) = match &repair {
            // The delay enforces the copy rate limit.
            RepairOutcome::Copied { missing, bytes } => (
                Some(format!(
                    "missing {missing}; copying them from other members"
                )),
                Duration::from_secs_f64(*bytes as f64 / COPY_BYTES_PER_SECOND),
            ),
            RepairOutcome::Waiting { missing, reason } => {
                (Some(format!("missing {missing}; {reason}")), RETRY_DELAY)
            }
            // Lost alerts can't be repaired, and `log_transition` already warned about them.
            RepairOutcome::Lost { .. } | RepairOutcome::Complete => (None, IDLE_INTERVAL),
        };

        // Copying takes priority, so compare blocks only if this round copied nothing.
        if !matches!(repair, RepairOutcome::Copied { .. }) && Instant::now() >= self.next_pass_at {
            let has_more_blocks = self.replica.check_next(&mut self.passes.current).await?;
            if !has_more_blocks {
                let next_pass_delay = self.passes.finish(self.check_interval);
                self.next_pass_at = Instant::now() + next_pass_delay;
            }
            if repair_problem.is_none() {
                delay = CHECK_DELAY;
            }
        }

        let problem =
            repair_problem.or_else(|| self.passes.problem(&Peers(self.cluster.clone()).others()));
        let components = self.cluster.components();
        components.report_problem(Check::HistoryReplica, problem);
        self.last_repair = repair;
        Ok(delay)
    }

    /// Logs any change in the repair status since the previous round.
    fn log_transition(&self, repair: &RepairOutcome) {
        match (&self.last_repair, repair) {
            (previous, RepairOutcome::Lost { missing }) if previous != repair => {
                warn!(missing, "no member has these alerts in its history");
                self.cluster.components().warn(
                    Check::HistoryReplica,
                    &format!("no member has {missing}"),
                    LOSS_WARNING_DURATION,
                );
            }
            (
                RepairOutcome::Complete,
                RepairOutcome::Copied { missing, .. } | RepairOutcome::Waiting { missing, .. },
            ) => {
                info!(
                    missing,
                    "history is missing alerts, copying them from other members"
                );
            }
            (previous, RepairOutcome::Complete) if previous != repair => {
                info!("history is complete again");
                // Clear the warning about lost alerts.
                self.cluster
                    .components()
                    .warn(Check::HistoryReplica, "", Duration::ZERO);
            }
            (_, _) => {}
        }
    }
}

impl Passes {
    /// Finishes the current pass and returns the delay before the next.
    fn finish(&mut self, interval: Duration) -> Duration {
        let ConsistencyCheck {
            difference,
            failures,
            ..
        } = std::mem::take(&mut self.current);

        // A pass that did not reach all members cannot prove that an earlier difference is gone.
        let earlier = self.difference.take().filter(|_| !failures.is_empty());
        self.difference = difference.or(earlier);
        self.unreachable_members = failures
            .into_iter()
            .map(|(member_id, reason)| {
                (
                    member_id,
                    (reason, self.unreachable_members.contains_key(&member_id)),
                )
            })
            .collect();

        if self.unreachable_members.is_empty() {
            interval
        } else {
            interval.min(RECHECK_DELAY)
        }
    }

    /// Describes any difference between the histories. If there is none, reports the first member
    /// in `member_ids` that was unreachable in two consecutive passes.
    fn problem(&self, member_ids: &[u64]) -> Option<String> {
        let hint = "stop the member that differs from the others, move its `history` directory aside, \
             and restart it";
        let current = self.current.difference.as_ref();
        if let Some(difference) = current.or(self.difference.as_ref()) {
            return Some(format!("{difference}; {hint}"));
        }

        let (reason, _) = member_ids
            .iter()
            .filter_map(|member_id| self.unreachable_members.get(member_id))
            .find(|(_, is_repeated)| *is_repeated)?;
        Some(format!(
            "could not compare the history with all members: {reason}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_pass_keeps_difference_and_is_reported_if_repeated() {
        let (mut passes, interval) = (Passes::default(), Duration::from_hours(1));

        // Returns the delay before the next pass, and the problem without its hint.
        let mut finish_pass = |difference: Option<&str>, down: Option<u64>| {
            passes.current.difference = difference.map(str::to_owned);
            passes
                .current
                .failures
                .extend(down.map(|member_id| (member_id, "down".to_owned())));
            let delay = passes.finish(interval);
            (
                delay,
                passes
                    .problem(&[2, 3])
                    .and_then(|problem| problem.split(';').next().map(str::to_owned))
                    .unwrap_or_default(),
            )
        };

        // A difference persists through an incomplete pass, and is cleared by a complete one.
        assert_eq!(finish_pass(Some("other"), None), (interval, "other".into()));
        assert_eq!(finish_pass(None, Some(2)), (RECHECK_DELAY, "other".into()));
        assert_eq!(finish_pass(None, None), (interval, String::new()));

        // A member is reported only if it is down for two passes in a row.
        assert_eq!(finish_pass(None, Some(3)), (RECHECK_DELAY, String::new()));
        assert_eq!(
            finish_pass(None, Some(2)),
            (RECHECK_DELAY, String::new()),
            "a rolling restart"
        );
        assert_eq!(
            finish_pass(None, Some(2)),
            (
                RECHECK_DELAY,
                "could not compare the history with all members: down".into()
            )
        );
        assert_eq!(finish_pass(None, None), (interval, String::new()));

        // Member 4 has left the cluster, so it is never reported.
        finish_pass(None, Some(4));
        assert_eq!(
            finish_pass(None, Some(4)),
            (RECHECK_DELAY, String::new()),
            "the member was removed"
        );
    }
}
