//! Keeps the history of this node complete: copies what it lacks from the other members, and compares it with theirs.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tiercel_health::{LOSS_SHOWN, State};
use tiercel_history::{Check, HistoryError, Members, Repair, Replica};
use tiercel_proto::error::Chain;
use tiercel_raft::Cluster;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

const COMPONENT: &str = "history_replica";

/// Limit for copying, so that the disks and the network remain available for the log. A full history of the default size
/// takes about a minute.
const COPIED_BYTES_PER_SECOND: f64 = (16 << 20) as f64;

/// Pause after each block that was checked: about 2 MB per second.
const CHECK_PAUSE: Duration = Duration::from_millis(250);

/// How often an idle node looks for gaps, and how often it asks for alerts that it has not got.
const IDLE_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(3);

/// Limit for the pause after a pass in which a member has not responded. A restart takes less.
const REPEAT_PAUSE: Duration = Duration::from_mins(1);

/// A round waits for at most half a minute for each member.
const PROGRESS_TIMEOUT: Duration = Duration::from_mins(5);

/// The other members, as the history sees them.
#[derive(Debug, Clone)]
pub struct Peers(pub Cluster);

impl Members for Peers {
    /// The leader is last, because it has most to do.
    fn others(&self) -> Vec<u64> {
        let status = self.0.status();
        let mut others: Vec<_> = status.members.iter().map(|it| it.node).filter(|node| *node != status.node).collect();
        others.sort_by_key(|node| Some(*node) == status.leader);
        others
    }

    async fn ask(&self, node: u64, request: Bytes) -> Result<Bytes, String> {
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

/// Runs until `stop` is cancelled. After all blocks were checked, the next pass begins `check_interval` later. Must be called
/// inside a tokio runtime.
pub fn start(
    cluster: Cluster,
    replica: Replica<impl Members + 'static>,
    check_interval: Duration,
    stop: CancellationToken,
) {
    let (check_at, passes) = (Instant::now(), Passes::default());
    let mut keeper = Keeper { cluster, replica, check_interval, check_at, passes, repair: Repair::Complete };
    tokio::spawn(stop.run_until_cancelled_owned(async move {
        loop {
            keeper.cluster.components().progress(COMPONENT, PROGRESS_TIMEOUT);
            let pause = keeper.round().await.unwrap_or_else(|error| {
                keeper.cluster.components().set(COMPONENT, State::Failed, &Chain(&error).to_string());
                RETRY_PAUSE
            });
            tokio::time::sleep(pause).await;
        }
    }));
}

struct Keeper<M> {
    cluster: Cluster,
    replica: Replica<M>,
    check_interval: Duration,
    /// When the next pass begins.
    check_at: Instant,
    passes: Passes,
    repair: Repair,
}

/// What the checks of all blocks have found.
#[derive(Debug, Default)]
struct Passes {
    /// The first difference and failure of the pass in progress, and how far it has come.
    current: Check,
    /// It stands until a pass has compared all blocks with all members.
    difference: Option<String>,
    /// Of the previous pass, and how many passes in a row had one.
    failure: Option<(String, u32)>,
}

impl<M: Members> Keeper<M> {
    /// Returns the pause before the next round.
    async fn round(&mut self) -> Result<Duration, HistoryError> {
        let repair = self.replica.repair().await?;
        self.announce(&repair);
        let (reason, mut pause) = match &repair {
            Repair::Copied { missing, bytes } => (
                Some(format!("it lacks {missing}, and copies them from other members")),
                Duration::from_secs_f64(*bytes as f64 / COPIED_BYTES_PER_SECOND),
            ),
            Repair::Waiting { missing, reason } => (Some(format!("it lacks {missing}; {reason}")), RETRY_PAUSE),
            Repair::Lost { .. } | Repair::Complete => (None, IDLE_PAUSE),
        };
        if !matches!(repair, Repair::Copied { .. }) && Instant::now() >= self.check_at {
            match self.replica.check(self.passes.current.through).await? {
                Some(check) => self.passes.add(check),
                None => self.check_at = Instant::now() + self.passes.finish(self.check_interval),
            }
            pause = if reason.is_none() { CHECK_PAUSE } else { pause };
        }
        match reason.or_else(|| self.passes.problem()) {
            Some(reason) => self.cluster.components().set(COMPONENT, State::Degraded, &reason),
            None => self.cluster.components().set(COMPONENT, State::Ok, ""),
        }
        self.repair = repair;
        Ok(pause)
    }

    fn announce(&self, repair: &Repair) {
        match (&self.repair, repair) {
            (before, Repair::Lost { missing }) if before != repair => {
                warn!(missing, "no member has these alerts in its history");
                self.cluster.components().warn(COMPONENT, &format!("no member has {missing}"), LOSS_SHOWN);
            }
            (Repair::Complete, Repair::Copied { missing, .. } | Repair::Waiting { missing, .. }) => {
                info!(missing, "history lacks alerts, copying them from other members");
            }
            (before, Repair::Complete) if before != repair => {
                info!("history is complete again");
                self.cluster.components().warn(COMPONENT, "", Duration::ZERO);
            }
            (_, _) => {}
        }
    }
}

impl Passes {
    fn add(&mut self, Check { through, difference, failure }: Check) {
        if let Some(difference) = difference.filter(|_| self.current.difference.is_none()) {
            warn!(difference, "history differs from that of another member");
            self.current.difference = Some(difference);
        }
        self.current.through = through;
        self.current.failure = self.current.failure.take().or(failure);
    }

    /// Returns the pause before the next pass.
    fn finish(&mut self, interval: Duration) -> Duration {
        let Check { difference, failure, .. } = std::mem::take(&mut self.current);
        self.difference = difference.or(self.difference.take().filter(|_| failure.is_some()));
        self.failure = failure.map(|reason| (reason, self.failure.as_ref().map_or(1, |(_, passes)| passes + 1)));
        if self.failure.is_some() { interval.min(REPEAT_PAUSE) } else { interval }
    }

    fn problem(&self) -> Option<String> {
        let hint = "stop the member that differs from the others, move its directory `history` away, and start it";
        match (self.current.difference.as_ref().or(self.difference.as_ref()), &self.failure) {
            (Some(difference), _) => Some(format!("{difference}; {hint}")),
            (None, Some((reason, 2..))) => Some(format!("it is not compared with all members: {reason}")),
            (None, _) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pass_that_lacks_a_member_clears_no_difference_and_is_reported_if_it_recurs() {
        let (mut passes, interval) = (Passes::default(), Duration::from_hours(1));
        let mut pass = |difference: Option<&str>, failure: Option<&str>| {
            let [difference, failure] = [difference, failure].map(|text| text.map(str::to_owned));
            passes.add(Check { difference, failure, ..Check::default() });
            passes.add(Check::default());
            let pause = passes.finish(interval);
            (pause, passes.problem().and_then(|it| it.split(';').next().map(str::to_owned)).unwrap_or_default())
        };
        assert_eq!(pass(Some("other"), None), (interval, "other".into()));
        assert_eq!(pass(None, Some("down")), (REPEAT_PAUSE, "other".into()));
        assert_eq!(pass(None, None), (interval, String::new()));
        assert_eq!(pass(None, Some("down")), (REPEAT_PAUSE, String::new()));
        assert_eq!(pass(None, Some("down")), (REPEAT_PAUSE, "it is not compared with all members: down".into()));
        assert_eq!(pass(None, None), (interval, String::new()));
    }
}
