//! Sends every accepted alert to the archives. Runs only on the leader.
//!
//! Each archive has a cursor in the replicated state, which points at the last archived alert. The
//! archive's worker reads the next batch from the history, sends it, and commits the new cursor. If
//! the leader fails before committing, the next leader resends the batch.
//!
//! An archive that also stores incident activity has a second worker and cursor for it, so that
//! neither feed can delay the other.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tiercel_alert::Text;
use tiercel_health::{CheckId, LOSS_WARNING_DURATION, State};
use tiercel_history::{ArchivePage, Members, Replica};
use tiercel_notify::{Batching, RejectedAlert};
use tiercel_proto::AlertId;
use tiercel_raft::Cluster;
use tiercel_state::{
    ArchiveAlert, ArchiveCursor, ArchiveProgress, ArchivedBatch, Command, UnixMillis,
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};

use super::attempt::{self, Declined, Outcome, ReceiverSettings};
use super::circuit_breaker::CircuitBreaker;
use super::feed::Feed;
use super::relay::{Job, Relay, StoreTask, Task, UNUSABLE_ERROR};
use super::relay_service::HISTORY_TIMEOUT;

/// How often to check for new alerts.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Minimum delay after a failed attempt.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);

/// For this long after an archive rejects an alert or a batch, even errors that look like an
/// outage, such as HTTP 500, are treated as possibly caused by an alert's content.
const SUSPECT_CONTENT_PERIOD: Duration = Duration::from_mins(10);

/// The most requests that one batch can take: the batch itself, a test alert, and five retries to
/// confirm a rejection.
const REQUESTS_PER_BATCH_MAX: u32 = 7;

/// A handle to the archive workers.
#[derive(Debug)]
pub struct Archives {
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// Starts a worker for each archive, including archives that are configured later. Must be called
/// inside a tokio runtime.
pub fn start<M: Members + Clone + 'static>(
    relay: Relay,
    alerts: Replica<M>,
    activity: Replica<M>,
) -> Archives {
    let archives = Archives {
        tasks: TaskTracker::new(),
        stop: CancellationToken::new(),
    };
    let tasks = archives.tasks.clone();
    let stop = archives.stop.clone();

    archives.tasks.spawn(async move {
        let mut changes = relay.config.subscribe();

        // On each configuration change, stop the workers for removed archives and start workers for
        // new ones.
        let mut running: BTreeMap<(Text, Feed), CancellationToken> = BTreeMap::new();
        loop {
            let current = changes.borrow_and_update().clone();

            // A receiver that is unavailable here may be an archive that another member can use.
            let receivers = &current.receivers;
            let needs_worker = |name: &str, feed: Feed| {
                feed.archive(receivers, name).is_some() || receivers.is_unavailable(name)
            };

            let removed = running.extract_if(.., |(name, feed), _| !needs_worker(name, *feed));
            for (_, stop_worker) in removed {
                stop_worker.cancel();
            }

            for name in receivers.names() {
                for (feed, history) in [(Feed::Alerts, &alerts), (Feed::Activity, &activity)] {
                    let key = (Text::from(name), feed);
                    if running.contains_key(&key) || !needs_worker(name, feed) {
                        continue;
                    }
                    let worker = ArchiveWorker {
                        name: name.into(),
                        feed,
                        cursor_name: feed.cursor_name(name),
                        health_check: feed.health_check(name),
                        added_at: relay.cluster.now(),
                        relay: relay.clone(),
                        cluster: relay.cluster.clone(),
                        history: history.clone(),
                        circuit_breaker: CircuitBreaker::default(),
                        batch_alerts_max: usize::MAX,
                        rejected_at: None,
                        caught_up_term: None,
                    };
                    let stop_worker = stop.child_token();
                    tasks.spawn(worker.run(stop_worker.clone()));
                    running.insert(key, stop_worker);
                }
            }
            drop(current);

            // Wait for the next configuration change, or exit on shutdown.
            let changed = stop.run_until_cancelled(changes.changed()).await;
            if !matches!(changed, Some(Ok(()))) {
                return;
            }
        }
    });
    archives
}

impl Archives {
    /// Stops the workers and waits for in-flight batches to be committed.
    pub async fn shutdown(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

struct ArchiveWorker<M> {
    name: Text,
    feed: Feed,
    cursor_name: Text,
    health_check: CheckId,
    /// When this member first saw the archive in its configuration.
    added_at: UnixMillis,
    relay: Relay,
    cluster: Cluster,
    history: Replica<M>,
    circuit_breaker: CircuitBreaker,
    /// Maximum number of alerts in the next batch. Shrinks when the archive rejects a batch, and
    /// doubles after each success, up to the archive's limit.
    batch_alerts_max: usize,
    /// When the archive last rejected a batch or an alert.
    rejected_at: Option<Instant>,
    /// The last term in which this member, as leader, applied all cursors committed by previous
    /// leaders.
    caught_up_term: Option<u64>,
}

impl<M: Members> ArchiveWorker<M> {
    async fn run(mut self, stop: CancellationToken) {
        let mut delay = Duration::ZERO;
        while stop.run_until_cancelled(sleep(delay)).await.is_some() {
            delay = self
                .archive_next()
                .await
                .unwrap_or_else(|error| self.record_failure(None, &error));
        }
        self.remove_activity_component();
    }

    /// The health monitor manages receiver components, but an activity component exists only while
    /// its worker is sending.
    fn remove_activity_component(&self) {
        if self.feed == Feed::Activity {
            self.cluster
                .components()
                .retain(|id| *id != self.health_check);
        }
    }

    /// Archives one batch and returns the delay before the next.
    async fn archive_next(&mut self) -> anyhow::Result<Duration> {
        let Ok(term) = self.cluster.ensure_leader() else {
            self.remove_activity_component();
            return Ok(POLL_INTERVAL);
        };
        if self.cluster.is_on_hold() {
            return Ok(POLL_INTERVAL);
        }
        if self.caught_up_term != Some(term) {
            // A new leader must first apply the cursors that previous leaders have committed.
            self.cluster
                .catch_up()
                .await
                .context("failed to read the cursor")?;
            self.caught_up_term = Some(term);
        }

        // The cursor is `None` for a new archive. Its `number` counts alerts the same way as
        // `accepted`, the cluster's total, so the difference is the backlog.
        let (progress, accepted) = self.cluster.read(|state| {
            let accepted = match self.feed {
                Feed::Alerts => state.counters().accepted,
                Feed::Activity => state.counters().activity,
            };
            (state.archives().get(&self.cursor_name).copied(), accepted)
        });

        let Some(settings) = self.relay.settings(&self.name, self.feed).await else {
            // Only a delivery clears the failure, so there must be something to deliver.
            if progress.is_some_and(|progress| progress.lag(accepted) > 0) {
                let components = self.cluster.components();
                components.set(self.health_check.clone(), State::Failed, UNUSABLE_ERROR);
            }
            return Ok(RETRY_DELAY_MIN);
        };
        let Some(Batching {
            alerts_max,
            interval,
        }) = settings.batching
        else {
            return Ok(RETRY_DELAY_MIN);
        };
        let Some(progress) = progress else {
            return self.commit_first_cursor(settings, accepted).await;
        };
        let after = progress.cursor;

        self.batch_alerts_max = self.batch_alerts_max.min(alerts_max);

        // Hold a partial batch until its oldest alert is `interval` old. Peek at just that alert,
        // to avoid reading the whole batch on every poll.
        let is_partial_batch = accepted.saturating_sub(after.number) < self.batch_alerts_max as u64;
        if is_partial_batch
            && !interval.is_zero()
            && self.must_wait(&self.read(Some(after), 1).await?.alerts, interval)
        {
            return Ok(POLL_INTERVAL);
        }

        let page = self.read(Some(after), self.batch_alerts_max).await?;

        // An empty page means the archive is up to date.
        let Some(through) = page.through else {
            self.record_success(&[]);
            return Ok(POLL_INTERVAL);
        };
        if !page.is_full && self.must_wait(&page.alerts, interval) {
            return Ok(POLL_INTERVAL);
        }
        self.send_batch(settings, &page.alerts, progress, through)
            .await
    }

    /// Sends the alerts between the cursor and `through`, and commits `through` as the new cursor.
    /// Returns the delay before the next batch.
    async fn send_batch(
        &mut self,
        settings: ReceiverSettings,
        alerts: &[ArchiveAlert],
        progress: ArchiveProgress,
        through: ArchiveCursor,
    ) -> anyhow::Result<Duration> {
        let suspect_content = self.circuit_breaker.is_open()
            || self
                .rejected_at
                .is_some_and(|at| at.elapsed() < SUSPECT_CONTENT_PERIOD);
        let job = StoreJob {
            relay: &self.relay,
            receiver: &self.name,
            timeout: settings.timeout,
            feed: self.feed,
            after: progress.cursor,
            alerts,
            suspect_content,
        };
        let outcome = self.relay.deliver(&self.name, job).await;

        let dead_letters = match outcome.result {
            Ok(dead_letters) => dead_letters,
            Err(failure) if failure.is_permanent => {
                // Bisect the batch to isolate the rejected alert.
                self.batch_alerts_max = alerts.len() / 2;
                self.rejected_at = Some(Instant::now());
                return Ok(Duration::ZERO);
            }
            Err(failure) => {
                // Retry with exactly the same alerts. If the retry included more alerts, the failed
                // request could arrive late and overwrite the stored object with a shorter one.
                self.batch_alerts_max = alerts.len().max(1);
                let error = anyhow::Error::msg(failure.message);
                return Ok(self.record_failure(failure.retry_after, &error));
            }
        };

        // After a success, the batch size grows back. `archive_next` applies the upper limit.
        self.batch_alerts_max *= 2;
        self.record_success(&dead_letters);

        let components = self.cluster.components();
        if let Some(warning) = outcome.warning {
            components.warn(self.health_check.clone(), &warning, LOSS_WARNING_DURATION);
        }

        let sent = alerts.len() as u64;
        if progress.missed_until(through, sent) > 0 {
            let reason = match self.feed {
                Feed::Alerts => "skipped alerts that are missing from every member's history",
                Feed::Activity => "skipped activity that is missing from every member's history",
            };
            components.warn(self.health_check.clone(), reason, LOSS_WARNING_DURATION);
        }

        let rejected: Vec<AlertId> = dead_letters
            .iter()
            .filter_map(|alert| alert.alert_id.parse().ok())
            .collect();
        self.commit(ArchivedBatch {
            receiver: self.cursor_name.clone(),
            after: Some(progress.cursor),
            through,
            archived: sent.saturating_sub(rejected.len() as u64),
            rejected: match self.feed {
                Feed::Alerts => rejected,
                // Only alerts can be resent, so rejected activity counts as missed.
                Feed::Activity => Vec::new(),
            },
            removed_through: progress.removed_through,
        })
        .await
    }

    /// Commits a new archive's starting position, and returns the delay before its first batch.
    async fn commit_first_cursor(
        &self,
        settings: ReceiverSettings,
        accepted: u64,
    ) -> anyhow::Result<Duration> {
        let Some(through) = self.first_cursor(settings, accepted).await? else {
            return Ok(POLL_INTERVAL);
        };
        self.commit(ArchivedBatch {
            receiver: self.cursor_name.clone(),
            after: None,
            through,
            archived: 0,
            rejected: Vec::new(),
            removed_through: self.history.removed_through(),
        })
        .await
    }

    /// Returns the position just before a new archive's first alert, so that any alerts skipped
    /// after it are reported as missed. Returns `None` if the archive wants a backfill and the
    /// history is empty.
    async fn first_cursor(
        &self,
        settings: ReceiverSettings,
        accepted: u64,
    ) -> anyhow::Result<Option<ArchiveCursor>> {
        if !settings.wants_backfill {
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

    /// Whether a partial batch should wait for more alerts.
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

    /// Reports a failure and returns the retry delay.
    fn record_failure(&mut self, retry_after: Option<Duration>, error: &anyhow::Error) -> Duration {
        let error = format!("{error:#}");
        warn!(
            receiver = &*self.cursor_name,
            error, "failed to archive alerts, retrying"
        );
        self.cluster
            .components()
            .set(self.health_check.clone(), State::Failed, &error);

        self.circuit_breaker
            .record_failure(retry_after, Instant::now(), &mut rand::rng());
        self.circuit_breaker
            .remaining_backoff(Instant::now())
            .unwrap_or_default()
            .max(RETRY_DELAY_MIN)
    }

    /// Marks the archive as available and reports any alerts that it rejected.
    fn record_success(&mut self, dead_letters: &[RejectedAlert]) {
        let receiver = &*self.cursor_name;
        if self.circuit_breaker.is_open() {
            info!(receiver, "archive is available again");
        }
        self.circuit_breaker.record_success();
        self.cluster
            .components()
            .set(self.health_check.clone(), State::Ok, "");

        for RejectedAlert {
            alert_id,
            reason,
            summary,
        } in dead_letters
        {
            error!(receiver, alert = alert_id, reason, "archive rejected alert");
            self.rejected_at = Some(Instant::now());
            let reason = match self.feed {
                Feed::Alerts => {
                    let command = format!("tiercelctl dead-letters resend --receiver {receiver}");
                    format!("dead-lettered an alert (resend it with `{command}`): {summary}")
                }
                Feed::Activity => format!("skipped activity that the archive rejected: {summary}"),
            };
            self.cluster.components().warn(
                self.health_check.clone(),
                &reason,
                LOSS_WARNING_DURATION,
            );
        }
    }
}

struct StoreJob<'a> {
    relay: &'a Relay,
    receiver: &'a str,
    feed: Feed,
    /// The archive's timeout for one request.
    timeout: Duration,
    after: ArchiveCursor,
    alerts: &'a [ArchiveAlert],
    suspect_content: bool,
}

impl Job for StoreJob<'_> {
    type Output = Vec<RejectedAlert>;

    async fn run_locally(&self) -> Result<Outcome<Self::Output>, Declined> {
        let config = self.relay.config.get();
        let archive = self
            .feed
            .archive(&config.receivers, self.receiver)
            .ok_or(Declined::Unusable)?;
        let (guard, name) = (&self.relay.guard, self.feed.cursor_name(self.receiver));
        Ok(attempt::store(guard, name, &*archive, self.alerts, self.suspect_content).await)
    }

    fn feed(&self) -> Feed {
        self.feed
    }

    fn to_task(&self) -> (Task, Duration) {
        let task = StoreTask {
            feed: self.feed,
            after: self.after,
            count: self.alerts.len(),
            last_alert: self.alerts.last().map(|alert| alert.alert_id),
            suspect_content: self.suspect_content,
        };
        let timeout = HISTORY_TIMEOUT + self.timeout * REQUESTS_PER_BATCH_MAX;
        (Task::Store(task), timeout)
    }

    fn can_continue(&self) -> bool {
        self.relay.cluster.ensure_leader().is_ok()
    }

    fn is_retryable(&self) -> bool {
        true
    }
}
