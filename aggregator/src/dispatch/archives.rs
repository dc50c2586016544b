//! Sends every accepted alert to the archives, on the leader only.
//!
//! There is one task per archive. It reads a batch from the history, sends it, and commits the new cursor. If the leader
//! fails in between, the next one sends this batch again.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tiercel_aggregator_config::CurrentConfig;
use tiercel_alert::Text;
use tiercel_health::{Component, LOSS_SHOWN, State};
use tiercel_history::{ArchivePage, Members, Replica};
use tiercel_notify::{Archive, Batching, DeliveryError, RejectedAlert, store_or_give_up};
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

/// The tasks of all archives.
#[derive(Debug)]
pub struct Archives {
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// Starts the archives, also those that are added to the configuration later. Must be called inside a tokio runtime.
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
        let mut running: BTreeMap<Text, CancellationToken> = BTreeMap::new();
        loop {
            let current = changes.borrow_and_update().clone();
            for (_, removed) in
                running.extract_if(.., |name, _| current.receivers.archive(name).is_none())
            {
                removed.cancel();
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
                    current_term: None,
                };
                let stop_worker = stop.child_token();
                tasks.spawn(worker.run(stop_worker.clone()));
                running.insert(name.into(), stop_worker);
            }
            drop(current);
            if !matches!(
                stop.run_until_cancelled(changes.changed()).await,
                Some(Ok(()))
            ) {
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
    batch_alerts_max: usize,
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
                .unwrap_or_else(|error| self.failed(None, &error));
        }
    }

    /// Archives one batch and returns the pause before the next one.
    async fn archive_next(&mut self) -> anyhow::Result<Duration> {
        let Ok(term) = self.cluster.leads() else {
            return Ok(POLL_INTERVAL);
        };
        if self.current_term != Some(term) {
            self.cluster
                .catch_up()
                .await
                .context("failed to read the cursor")?;
            self.current_term = Some(term);
        }
        let Some(archive) = self.config.get().receivers.archive(&self.name).cloned() else {
            return Ok(POLL_INTERVAL);
        };
        let receiver = self.name.clone();
        let (after, accepted) = self.cluster.read(|state| {
            (
                state.archives().get(&receiver).map(|it| it.cursor),
                state.counters().accepted,
            )
        });
        if after.is_none() {
            let Some(through) = self.first_cursor(&*archive, accepted).await? else {
                return Ok(POLL_INTERVAL);
            };
            return self
                .commit(ArchivedBatch {
                    receiver,
                    after,
                    through,
                    archived: 0,
                    rejected: 0,
                })
                .await;
        }
        let Batching {
            alerts_max,
            interval,
        } = archive.batching();
        self.batch_alerts_max = self.batch_alerts_max.min(alerts_max);
        // Reading one alert is cheaper than reading the batch again and again.
        let is_small = accepted.saturating_sub(after.map_or(0, |after| after.number))
            < self.batch_alerts_max as u64;
        if is_small
            && !interval.is_zero()
            && self.must_wait(&self.read(after, 1).await?.alerts, interval)
        {
            return Ok(POLL_INTERVAL);
        }
        let ArchivePage {
            alerts,
            through: Some(through),
            is_full,
        } = self.read(after, self.batch_alerts_max).await?
        else {
            self.succeeded(&[]);
            return Ok(POLL_INTERVAL);
        };
        if !is_full && self.must_wait(&alerts, interval) {
            return Ok(POLL_INTERVAL);
        }
        let given_up = match store_or_give_up(&*archive, &alerts).await {
            Ok(given_up) => given_up,
            Err(DeliveryError::Permanent { .. }) => {
                // Smaller batches until a rejected alert is alone.
                self.batch_alerts_max = alerts.len() / 2;
                return Ok(Duration::ZERO);
            }
            Err(DeliveryError::Retryable { after, source, .. }) => {
                // The same batch again: the request may still arrive, and must not replace an object that has more alerts.
                self.batch_alerts_max = alerts.len().max(1);
                return Ok(self.failed(after, &source));
            }
        };
        self.batch_alerts_max *= 2;
        self.succeeded(&given_up);
        if let Some(warning) = archive.take_warning() {
            self.cluster
                .components()
                .warn(&self.component, &warning, LOSS_SHOWN);
        }
        let read = alerts.len() as u64;
        if after.is_some_and(|after| through.number > after.number + read) {
            let reason = "it has missed alerts that no member has in its history";
            self.cluster
                .components()
                .warn(&self.component, reason, LOSS_SHOWN);
        }
        let rejected = given_up.len() as u64;
        self.commit(ArchivedBatch {
            receiver,
            after,
            through,
            archived: read.saturating_sub(rejected),
            rejected,
        })
        .await
    }

    /// Returns the position before the first alert of a new archive, so that every later gap counts as missed. `None` while
    /// the history is empty.
    async fn first_cursor(
        &self,
        archive: &dyn Archive,
        accepted: u64,
    ) -> anyhow::Result<Option<ArchiveCursor>> {
        let at = |received_at, number| ArchiveCursor {
            received_at,
            number,
            ..ArchiveCursor::default()
        };
        if !archive.gets_earlier_alerts() {
            return Ok(Some(at(self.added_at, accepted)));
        }
        let oldest = self.read(None, 1).await?.through;
        Ok(oldest.map(|it| {
            at(
                UnixMillis(it.received_at.0.saturating_sub(1)),
                it.number.saturating_sub(1),
            )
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

    /// Returns the pause after a failure.
    fn failed(&mut self, asked: Option<Duration>, error: &anyhow::Error) -> Duration {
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

    fn succeeded(&mut self, given_up: &[RejectedAlert]) {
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
            let command = format!("tiercelctl receiver resend {receiver} {alert_id}");
            let reason = format!("gave up an alert, which `{command}` sends again: {reason}");
            self.cluster
                .components()
                .warn(&self.component, &reason, LOSS_SHOWN);
        }
    }
}
