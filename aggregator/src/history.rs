//! Keeps the history of this node complete: copies what it lacks from the other members, and compares it with theirs.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tiercel_health::{HISTORY_LACKS, HISTORY_REPLICA as COMPONENT, LOSS_SHOWN, State};
use tiercel_history::{HistoryError, Members, Repair, Replica};
use tiercel_proto::error::Chain;
use tiercel_raft::Cluster;
use tiercel_state::ArchiveCursor;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// Limit for copying, so that the disks and the network remain available for the log. A full history of the default size
/// takes about a minute.
const COPIED_BYTES_PER_SECOND: f64 = (16 << 20) as f64;

/// Pause after each block that was checked: about 2 MB per second.
const CHECK_PAUSE: Duration = Duration::from_millis(250);

/// How often an idle node looks for gaps, and how often it asks for alerts that it has not got.
const IDLE_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(3);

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
    let check_at = Instant::now();
    let pass = Pass::default();
    let mut keeper =
        Keeper { cluster, replica, check_interval, check_at, pass, difference: None, repair: Repair::Complete };
    tokio::spawn(stop.run_until_cancelled_owned(async move {
        loop {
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
    pass: Pass,
    /// From this pass or the last one.
    difference: Option<String>,
    repair: Repair,
}

/// A check of all blocks.
#[derive(Default)]
struct Pass {
    after: ArchiveCursor,
    has_difference: bool,
}

impl<M: Members> Keeper<M> {
    /// Returns the pause before the next round.
    async fn round(&mut self) -> Result<Duration, HistoryError> {
        let repair = self.replica.repair().await?;
        self.announce(&repair);
        let (reason, mut pause) = match &repair {
            Repair::Copied { missing, bytes } => (
                Some(format!("{HISTORY_LACKS} {missing}, and copies them from other members")),
                Duration::from_secs_f64(*bytes as f64 / COPIED_BYTES_PER_SECOND),
            ),
            Repair::Waiting { missing, reason } => (Some(format!("{HISTORY_LACKS} {missing}; {reason}")), RETRY_PAUSE),
            Repair::Lost { .. } | Repair::Complete => (None, IDLE_PAUSE),
        };
        if reason.is_none() && Instant::now() >= self.check_at {
            self.check_next().await?;
            pause = CHECK_PAUSE;
        }
        match reason.as_ref().or(self.difference.as_ref()) {
            Some(reason) => self.cluster.components().set(COMPONENT, State::Degraded, reason),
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

    async fn check_next(&mut self) -> Result<(), HistoryError> {
        let Some((through, difference)) = self.replica.check(self.pass.after).await? else {
            self.difference = self.difference.take().filter(|_| self.pass.has_difference);
            (self.pass, self.check_at) = (Pass::default(), Instant::now() + self.check_interval);
            return Ok(());
        };
        self.pass.after = through;
        if let Some(difference) = difference.filter(|_| !self.pass.has_difference) {
            warn!(difference, "history differs from that of another member");
            let hint = "stop the member that differs from the others, move its directory `history` away, and start it";
            (self.difference, self.pass.has_difference) = (Some(format!("{difference}; {hint}")), true);
        }
        Ok(())
    }
}
