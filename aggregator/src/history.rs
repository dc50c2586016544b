//! Keeps the history of this node complete: copies what it lacks from the other members, and
//! compares it with theirs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tiercel_health::{LOSS_SHOWN, State};
use tiercel_history::{Check, History, HistoryError, Members, Repair, Replica};
use tiercel_proto::error::Chain;
use tiercel_raft::{Cluster, PeerRequestError};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

const COMPONENT: &str = "history_replica";
const ACTIVITY_COMPONENT: &str = "activity";

/// Limit for copying, so that the disks and the network remain available for the log. A full
/// history of the default size takes about a minute.
const COPIED_BYTES_PER_SECOND: f64 = (16 << 20) as f64;

/// Pause after each block that was compared with other members. It limits the check to about 2 MB
/// per second.
const CHECK_PAUSE: Duration = Duration::from_millis(250);

/// How often an idle node looks for gaps in its history.
const IDLE_PAUSE: Duration = Duration::from_secs(1);
/// Pause after an error, or after the other members could not supply the missing alerts.
const RETRY_PAUSE: Duration = Duration::from_secs(3);

/// If a member did not respond during a check of all blocks, the next check begins after at most
/// this pause. A restart of the member takes less time.
const REPEAT_PAUSE: Duration = Duration::from_mins(1);

/// The task counts as stuck if a round takes this long. A round waits at most half a minute for
/// each member.
const PROGRESS_TIMEOUT: Duration = Duration::from_mins(5);

/// The other members, as the history sees them.
#[derive(Debug, Clone)]
pub struct Peers(pub Cluster);

impl Members for Peers {
    type Error = PeerRequestError;

    /// Returns the other members in the order in which to ask them. The leader is last, because it
    /// is the busiest.
    fn others(&self) -> Vec<u64> {
        let status = self.0.status();
        let mut others: Vec<_> = status
            .members
            .iter()
            .map(|member| member.node)
            .filter(|node| *node != status.node)
            .collect();
        others.sort_by_key(|node| Some(*node) == status.leader);
        others
    }

    async fn ask(&self, node: u64, request: Bytes) -> Result<Bytes, Self::Error> {
        self.0.read_history(node, request).await
    }

    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        match tokio::task::spawn_blocking(work).await {
            Ok(result) => result,
            // The runtime is stopping, and drops this task.
            Err(_) => std::future::pending().await,
        }
    }
}

/// Repairs and checks the history until `stop` is cancelled. A pass compares all blocks with the
/// other members, and the next pass begins `check_interval` later. Must be called inside a tokio
/// runtime.
pub fn start(
    cluster: Cluster,
    replica: Replica<impl Members + 'static>,
    check_interval: Duration,
    stop: CancellationToken,
) {
    let keeper = Keeper {
        cluster,
        replica,
        check_interval,
        check_at: Instant::now(),
        passes: Passes::default(),
        repair: Repair::Complete,
    };
    tokio::spawn(stop.run_until_cancelled_owned(keeper.run()));
}

/// Copies the activity that this node lacks from the other members, until `stop` is cancelled. Must be
/// called inside a tokio runtime. Unlike alerts, activity is not compared with that of other members.
pub fn keep_activity(cluster: Cluster, history: &Arc<History>, stop: CancellationToken) {
    let replica = history.activity_replica(Peers(cluster.clone()));
    let history = Arc::downgrade(history);

    tokio::spawn(stop.run_until_cancelled_owned(async move {
        loop {
            let (problem, pause) = repair_activity(&replica).await;
            let write_error = history.upgrade().and_then(|it| it.activity_write_error());
            match write_error.or(problem) {
                Some(reason) => {
                    cluster
                        .components()
                        .set(ACTIVITY_COMPONENT, State::Degraded, &reason)
                }
                None => cluster.components().set(ACTIVITY_COMPONENT, State::Ok, ""),
            }
            tokio::time::sleep(pause).await;
        }
    }));
}

/// Makes one attempt to fill a gap. Returns what is wrong, and the pause before the next attempt.
async fn repair_activity(replica: &Replica<Peers>) -> (Option<String>, Duration) {
    let lacks = "it lacks activity of incidents";
    match replica.repair().await {
        Ok(Repair::Copied { bytes, .. }) => (
            Some(format!("{lacks}, and copies it from other members")),
            Duration::from_secs_f64(bytes as f64 / COPIED_BYTES_PER_SECOND),
        ),
        Ok(Repair::Waiting { reason, .. }) => (Some(format!("{lacks}; {reason}")), RETRY_PAUSE),
        // Nobody can repair a loss. The pages of the incidents of that period mention it.
        Ok(Repair::Complete | Repair::Lost { .. }) => (None, IDLE_PAUSE),
        Err(error) => (Some(Chain(&error).to_string()), RETRY_PAUSE),
    }
}

struct Keeper<M> {
    cluster: Cluster,
    replica: Replica<M>,
    check_interval: Duration,
    /// When the next pass over all blocks begins.
    check_at: Instant,
    passes: Passes,
    /// The result of the repair in the previous round.
    repair: Repair,
}

/// What the checks of all blocks have found.
#[derive(Debug, Default)]
struct Passes {
    current: Check,
    /// A difference that an earlier pass has found. It is kept until a pass has compared all blocks
    /// with all members.
    difference: Option<String>,
    /// The members that the previous pass did not reach. Each value is the error, and whether the
    /// member was unreachable in two consecutive passes.
    failures: BTreeMap<u64, (String, bool)>,
}

impl<M: Members> Keeper<M> {
    async fn run(mut self) {
        loop {
            self.cluster
                .components()
                .progress(COMPONENT, PROGRESS_TIMEOUT);
            let pause = self.round().await.unwrap_or_else(|error| {
                let reason = Chain(&error).to_string();
                self.cluster
                    .components()
                    .set(COMPONENT, State::Failed, &reason);
                RETRY_PAUSE
            });
            tokio::time::sleep(pause).await;
        }
    }

    /// Copies missing alerts, or compares one block with the other members. Returns the pause
    /// before the next round.
    async fn round(&mut self) -> Result<Duration, HistoryError> {
        let repair = self.replica.repair().await?;
        self.announce(&repair);
        let (repair_problem, mut pause) = match &repair {
            // The pause after a copy limits the rate of copying.
            Repair::Copied { missing, bytes } => (
                Some(format!(
                    "it lacks {missing}, and copies them from other members"
                )),
                Duration::from_secs_f64(*bytes as f64 / COPIED_BYTES_PER_SECOND),
            ),
            Repair::Waiting { missing, reason } => {
                (Some(format!("it lacks {missing}; {reason}")), RETRY_PAUSE)
            }
            // Lost alerts cannot be repaired, and `announce` has already warned about them.
            Repair::Lost { .. } | Repair::Complete => (None, IDLE_PAUSE),
        };

        // Copying comes first: blocks are only compared in a round that has copied nothing.
        if !matches!(repair, Repair::Copied { .. }) && Instant::now() >= self.check_at {
            let has_more_blocks = self.replica.check_next(&mut self.passes.current).await?;
            if !has_more_blocks {
                let pause_before_next_pass = self.passes.finish(self.check_interval);
                self.check_at = Instant::now() + pause_before_next_pass;
            }
            if repair_problem.is_none() {
                pause = CHECK_PAUSE;
            }
        }

        let problem =
            repair_problem.or_else(|| self.passes.problem(&Peers(self.cluster.clone()).others()));
        let components = self.cluster.components();
        match problem {
            Some(reason) => components.set(COMPONENT, State::Degraded, &reason),
            None => components.set(COMPONENT, State::Ok, ""),
        }
        self.repair = repair;
        Ok(pause)
    }

    /// Logs how the result of the repair has changed since the previous round.
    fn announce(&self, repair: &Repair) {
        match (&self.repair, repair) {
            (before, Repair::Lost { missing }) if before != repair => {
                warn!(missing, "no member has these alerts in its history");
                self.cluster.components().warn(
                    COMPONENT,
                    &format!("no member has {missing}"),
                    LOSS_SHOWN,
                );
            }
            (
                Repair::Complete,
                Repair::Copied { missing, .. } | Repair::Waiting { missing, .. },
            ) => {
                info!(
                    missing,
                    "history lacks alerts, copying them from other members"
                );
            }
            (before, Repair::Complete) if before != repair => {
                info!("history is complete again");
                // An empty warning replaces the one about lost alerts.
                self.cluster
                    .components()
                    .warn(COMPONENT, "", Duration::ZERO);
            }
            (_, _) => {}
        }
    }
}

impl Passes {
    /// Ends the current pass, and returns the pause before the next pass.
    fn finish(&mut self, interval: Duration) -> Duration {
        let Check {
            difference,
            failures,
            ..
        } = std::mem::take(&mut self.current);

        // A pass that did not reach all members cannot prove that an earlier difference is gone.
        let earlier = self.difference.take().filter(|_| !failures.is_empty());
        self.difference = difference.or(earlier);
        self.failures = failures
            .into_iter()
            .map(|(node, reason)| (node, (reason, self.failures.contains_key(&node))))
            .collect();

        if self.failures.is_empty() {
            interval
        } else {
            interval.min(REPEAT_PAUSE)
        }
    }

    /// Describes a difference between the histories, or else why one of `members` could not be
    /// compared in two consecutive passes.
    fn problem(&self, members: &[u64]) -> Option<String> {
        let hint = "stop the member that differs from the others, move its directory `history` away, and start it";
        let current = self.current.difference.as_ref();
        if let Some(difference) = current.or(self.difference.as_ref()) {
            return Some(format!("{difference}; {hint}"));
        }

        let (reason, _) = members
            .iter()
            .filter_map(|node| self.failures.get(node))
            .find(|(_, recurs)| *recurs)?;
        Some(format!("it is not compared with all members: {reason}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pass_that_lacks_a_member_clears_no_difference_and_is_reported_if_it_recurs() {
        let (mut passes, interval) = (Passes::default(), Duration::from_hours(1));

        // Ends a pass of comparing histories that has found `difference` and could not reach the
        // member `down`. Returns the pause before the next pass, and the problem without its hint.
        // The other members are 2 and 3.
        let mut pass = |difference: Option<&str>, down: Option<u64>| {
            passes.current.difference = difference.map(str::to_owned);
            passes
                .current
                .failures
                .extend(down.map(|node| (node, "down".to_owned())));
            let pause = passes.finish(interval);
            (
                pause,
                passes
                    .problem(&[2, 3])
                    .and_then(|it| it.split(';').next().map(str::to_owned))
                    .unwrap_or_default(),
            )
        };

        // A difference stays through a pass that lacks a member, and ends with a complete pass.
        assert_eq!(pass(Some("other"), None), (interval, "other".into()));
        assert_eq!(pass(None, Some(2)), (REPEAT_PAUSE, "other".into()));
        assert_eq!(pass(None, None), (interval, String::new()));

        // A member that is down is reported only if the same member is down in two passes in a row.
        assert_eq!(pass(None, Some(3)), (REPEAT_PAUSE, String::new()));
        assert_eq!(
            pass(None, Some(2)),
            (REPEAT_PAUSE, String::new()),
            "a rolling restart"
        );
        assert_eq!(
            pass(None, Some(2)),
            (
                REPEAT_PAUSE,
                "it is not compared with all members: down".into()
            )
        );
        assert_eq!(pass(None, None), (interval, String::new()));

        // Node 4 is no longer a member, so it is not reported even then.
        pass(None, Some(4));
        assert_eq!(
            pass(None, Some(4)),
            (REPEAT_PAUSE, String::new()),
            "it was removed"
        );
    }
}
