//! Sends every accepted alert to the archives, on the leader only.
//!
//! There is one task per archive. It reads a batch from the history, sends it, and commits the new
//! cursor. If the leader fails in between, the next one sends this batch again.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tiercel_aggregator_config::CurrentConfig;
use tiercel_alert::Text;
use tiercel_health::{Component, LOSS_SHOWN, State};
use tiercel_history::{ArchivePage, Members, Replica};
use tiercel_notify::{Archive, Batching, DeliveryError, RejectedAlert, store_or_give_up};
use tiercel_proto::AlertId;
use tiercel_raft::Cluster;
use tiercel_state::{ArchiveAlert, ArchiveCursor, ArchivedBatch, Command, UnixMillis};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};

use super::circuit_breaker::CircuitBreaker;

/// Interval of checks for new alerts.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Shortest pause after a failed attempt.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);

/// For this long after an archive has rejected a batch or an alert, even an error that looks like
/// an outage, such as status 500, is suspected of being caused by the content of an alert.
const DOUBT_DURATION: Duration = Duration::from_mins(10);

/// The tasks of all archives.
#[derive(Debug)]
pub struct Archives {
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// Starts the archives, also those that are added to the configuration later. Must be called inside
/// a tokio runtime.
pub fn start(
    cluster: Cluster,
    history: Replica<impl Members + Clone + 'static>,
    config: CurrentConfig,
) -> Archives {
    let archives = Archives {
        tasks: TaskTracker::new(),
        stop: CancellationToken::new(),
    };
    let tasks = archives.tasks.clone();
    let stop = archives.stop.clone();

    archives.tasks.spawn(async move {
        let mut changes = config.changes();

        // Each archive has one worker. With each version of the configuration, the workers of
        // removed archives stop, and new archives get one.
        let mut running: BTreeMap<Text, CancellationToken> = BTreeMap::new();
        loop {
            let current = changes.borrow_and_update().clone();
            let removed =
                running.extract_if(.., |name, _| current.receivers.archive(name).is_none());
            for (_, stop_worker) in removed {
                stop_worker.cancel();
            }

            for (name, _) in current.receivers.archives() {
                if running.contains_key(name) {
                    continue;
                }
                let worker = ArchiveWorker {
                    name: name.into(),
                    component: Component::name_of_receiver(name),
                    added_at: cluster.now(),
                    config: config.clone(),
                    cluster: cluster.clone(),
                    history: history.clone(),
                    circuit_breaker: CircuitBreaker::default(),
                    batch_alerts_max: usize::MAX,
                    rejected_at: None,
                    current_term: None,
                };
                let stop_worker = stop.child_token();
                tasks.spawn(worker.run(stop_worker.clone()));
                running.insert(name.into(), stop_worker);
            }
            drop(current);

            // Wait for the next version. The task ends if the node stops first.
            let changed = stop.run_until_cancelled(changes.changed()).await;
            if !matches!(changed, Some(Ok(()))) {
                return;
            }
        }
    });
    archives
}

impl Archives {
    /// Returns when the batches that are being sent are committed.
    pub async fn shutdown(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

struct ArchiveWorker<M> {
    name: Text,
    component: String,
    /// When this node first had the archive in its configuration.
    added_at: UnixMillis,
    config: CurrentConfig,
    cluster: Cluster,
    history: Replica<M>,
    circuit_breaker: CircuitBreaker,
    /// The size of the next batch. It shrinks when the archive rejects a batch, and doubles after
    /// each success, up to the limit of the archive.
    batch_alerts_max: usize,
    /// When the archive last rejected a batch or an alert.
    rejected_at: Option<Instant>,
    /// The term in which this node leads and has applied the cursors of previous leaders.
    current_term: Option<u64>,
}

impl<M: Members> ArchiveWorker<M> {
    async fn run(mut self, stop: CancellationToken) {
        let mut pause = Duration::ZERO;
        while stop.run_until_cancelled(sleep(pause)).await.is_some() {
            pause = self
                .archive_next()
                .await
                .unwrap_or_else(|error| self.record_failure(None, &error));
        }
    }

    /// Archives one batch and returns the pause before the next one.
    async fn archive_next(&mut self) -> anyhow::Result<Duration> {
        let Ok(term) = self.cluster.leads() else {
            return Ok(POLL_INTERVAL);
        };
        if self.current_term != Some(term) {
            // A new leader must first apply the cursors that previous leaders have committed.
            self.cluster
                .catch_up()
                .await
                .context("failed to read the cursor")?;
            self.current_term = Some(term);
        }

        let Some(archive) = self.config.get().receivers.archive(&self.name).cloned() else {
            return Ok(POLL_INTERVAL);
        };

        // The cursor is the position of the last archived alert, and a new archive has none. Its
        // `number` counts alerts, as does `accepted`, the total of the cluster.
        let (cursor, accepted) = self.cluster.read(|state| {
            let progress = state.archives().get(&self.name);
            (
                progress.map(|progress| progress.cursor),
                state.counters().accepted,
            )
        });
        let Some(after) = cursor else {
            return self.commit_first_cursor(&*archive, accepted).await;
        };

        let Batching {
            alerts_max,
            interval,
        } = archive.batching();
        self.batch_alerts_max = self.batch_alerts_max.min(alerts_max);

        // A partial batch waits for further alerts until its oldest alert is `interval` old. Read
        // only that alert first, to avoid reading the whole batch at each poll.
        let is_partial_batch = accepted.saturating_sub(after.number) < self.batch_alerts_max as u64;
        if is_partial_batch
            && !interval.is_zero()
            && self.must_wait(&self.read(Some(after), 1).await?.alerts, interval)
        {
            return Ok(POLL_INTERVAL);
        }

        let page = self.read(Some(after), self.batch_alerts_max).await?;

        // A page without a last position is empty: the archive is up to date.
        let Some(through) = page.through else {
            self.record_success(&[]);
            return Ok(POLL_INTERVAL);
        };
        if !page.is_full && self.must_wait(&page.alerts, interval) {
            return Ok(POLL_INTERVAL);
        }
        self.send_batch(&*archive, &page.alerts, after, through)
            .await
    }

    /// Sends the alerts between the cursors `after` and `through`, and commits `through` as the new
    /// cursor. Returns the pause before the next batch.
    async fn send_batch(
        &mut self,
        archive: &dyn Archive,
        alerts: &[ArchiveAlert],
        after: ArchiveCursor,
        through: ArchiveCursor,
    ) -> anyhow::Result<Duration> {
        // `given_up` has the single alerts that the archive has rejected for good; they are
        // skipped. A permanent error means that it has rejected a batch of several alerts as a
        // whole.
        let doubts_outage = self.circuit_breaker.is_open()
            || self
                .rejected_at
                .is_some_and(|at| at.elapsed() < DOUBT_DURATION);
        let given_up = match store_or_give_up(archive, alerts, doubts_outage).await {
            Ok(given_up) => given_up,
            Err(DeliveryError::Permanent { .. }) => {
                // The batch is halved until the alert that the archive rejects is alone in it.
                self.batch_alerts_max = alerts.len() / 2;
                self.rejected_at = Some(Instant::now());
                return Ok(Duration::ZERO);
            }
            Err(DeliveryError::Retryable {
                after: retry_after,
                source,
                ..
            }) => {
                // Retry with exactly the same alerts. If the retry had more, the failed request
                // could arrive late and overwrite the stored object with a shorter one.
                self.batch_alerts_max = alerts.len().max(1);
                return Ok(self.record_failure(retry_after, &source));
            }
        };

        // After a success, the batch size grows back. `archive_next` applies the upper limit.
        self.batch_alerts_max *= 2;
        self.record_success(&given_up);

        let components = self.cluster.components();
        if let Some(warning) = archive.take_warning() {
            components.warn(&self.component, &warning, LOSS_SHOWN);
        }

        // The cursors count alerts. If they are further apart than the batch is long, alerts are
        // missing.
        let sent = alerts.len() as u64;
        if through.number > after.number + sent {
            let reason = "it has missed alerts that no member has in its history";
            components.warn(&self.component, reason, LOSS_SHOWN);
        }

        let rejected: Vec<AlertId> = given_up
            .iter()
            .filter_map(|alert| alert.alert_id.parse().ok())
            .collect();
        self.commit(ArchivedBatch {
            receiver: self.name.clone(),
            after: Some(after),
            through,
            archived: sent.saturating_sub(rejected.len() as u64),
            rejected,
        })
        .await
    }

    /// Commits the position at which a new archive begins, and returns the pause before its first
    /// batch.
    async fn commit_first_cursor(
        &self,
        archive: &dyn Archive,
        accepted: u64,
    ) -> anyhow::Result<Duration> {
        let Some(through) = self.first_cursor(archive, accepted).await? else {
            return Ok(POLL_INTERVAL);
        };
        self.commit(ArchivedBatch {
            receiver: self.name.clone(),
            after: None,
            through,
            archived: 0,
            rejected: Vec::new(),
        })
        .await
    }

    /// Returns the position before the first alert of a new archive, so that every later gap counts
    /// as missed. Returns `None` if the archive begins with the oldest alert and there is none yet.
    async fn first_cursor(
        &self,
        archive: &dyn Archive,
        accepted: u64,
    ) -> anyhow::Result<Option<ArchiveCursor>> {
        if !archive.gets_earlier_alerts() {
            return Ok(Some(ArchiveCursor {
                received_at: self.added_at,
                number: accepted,
                ..ArchiveCursor::default()
            }));
        }

        let oldest = self.read(None, 1).await?.through;
        Ok(oldest.map(|oldest| ArchiveCursor {
            received_at: UnixMillis(oldest.received_at.0.saturating_sub(1)),
            number: oldest.number.saturating_sub(1),
            ..ArchiveCursor::default()
        }))
    }

    /// Whether a batch that is not full has to wait for further alerts.
    fn must_wait(&self, alerts: &[ArchiveAlert], interval: Duration) -> bool {
        !interval.is_zero()
            && alerts
                .first()
                .is_some_and(|first| self.cluster.now() < first.received_at.plus(interval))
    }

    async fn read(
        &self,
        after: Option<ArchiveCursor>,
        alerts_max: usize,
    ) -> anyhow::Result<ArchivePage> {
        self.history
            .read_after(after.unwrap_or_default(), alerts_max)
            .await
            .context("failed to read the history")
    }

    async fn commit(&self, batch: ArchivedBatch) -> anyhow::Result<Duration> {
        let command = Command::AdvanceArchive {
            at: self.cluster.now(),
            batch,
        };
        self.cluster
            .propose(command)
            .await
            .context("failed to commit the cursor")?;
        Ok(Duration::ZERO)
    }

    /// Reports a failure, and returns the pause before the retry. `asked` is the pause that the
    /// archive has requested.
    fn record_failure(&mut self, asked: Option<Duration>, error: &anyhow::Error) -> Duration {
        let error = format!("{error:#}");
        warn!(
            receiver = &*self.name,
            error, "failed to archive alerts, retrying"
        );
        self.cluster
            .components()
            .set(&self.component, State::Failed, &error);

        self.circuit_breaker
            .failed(asked, Instant::now(), &mut rand::rng());
        self.circuit_breaker
            .pause(Instant::now())
            .unwrap_or_default()
            .max(RETRY_DELAY_MIN)
    }

    /// Marks the archive as available, and reports the alerts that it has rejected.
    fn record_success(&mut self, given_up: &[RejectedAlert]) {
        let receiver = &*self.name;
        if self.circuit_breaker.is_open() {
            info!(receiver, "archive is available again");
        }
        self.circuit_breaker.succeeded();
        self.cluster
            .components()
            .set(&self.component, State::Ok, "");

        for RejectedAlert { alert_id, reason } in given_up {
            error!(receiver, alert = alert_id, reason, "archive rejected alert");
            self.rejected_at = Some(Instant::now());
            let command = format!("tiercelctl dead-letters resend --receiver {receiver}");
            let reason = format!("dead-lettered an alert, which `{command}` sends again: {reason}");
            self.cluster
                .components()
                .warn(&self.component, &reason, LOSS_SHOWN);
        }
    }
}
