//! Contacts receivers on behalf of another member. `relay.rs` sends the requests.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::Serialize;
use tiercel_history::{Members, Replica};
use tiercel_notify::RejectedAlert;
use tiercel_raft::DeliveryHandler;
use tiercel_state::ArchiveAlert;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::attempt::{self, Declined, Delivered, Outcome, ReceiverSettings};
use super::claim_store::ClaimStore;
use super::feed::Feed;
use super::relay::{NotifyTask, Relay, Request, StoreTask, Task};

/// How long to wait for a claim or a configuration version to be replicated to this member.
const STATE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long to wait for a batch of alerts to appear in this member's history.
pub(super) const HISTORY_TIMEOUT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Handles the requests from other members' [`Relay`]s.
pub struct RelayService<M> {
    relay: Relay,
    claim_store: ClaimStore,
    alerts: Replica<M>,
    activity: Replica<M>,
}

impl<M> std::fmt::Debug for RelayService<M> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("RelayService")
    }
}

impl<M: Members> RelayService<M> {
    pub fn new(relay: Relay, alerts: Replica<M>, activity: Replica<M>) -> Self {
        Self {
            claim_store: ClaimStore::new(relay.cluster.clone()),
            relay,
            alerts,
            activity,
        }
    }

    async fn respond(&self, request: &[u8]) -> serde_json::Result<Bytes> {
        let received_at = Instant::now();
        let Request {
            receiver,
            config_version,
            task,
        } = serde_json::from_slice(request)?;
        let Relay {
            cluster, config, ..
        } = &self.relay;

        let is_in_sync =
            || config.status().version == config_version && cluster.quarantine_reason().is_none();
        if let Err(declined) = wait_for(|| is_in_sync().then_some(())).await {
            return encode::<()>(&Err(declined));
        }

        match task {
            Task::Describe(feed) => encode(
                &ReceiverSettings::find(&config.get(), &receiver, feed).ok_or(Declined::Unusable),
            ),
            Task::Notify(task) => encode(&self.notify(&task, received_at).await),
            Task::Store(task) => encode(&self.store(&receiver, &task).await),
            Task::Test(test) => encode(&self.relay.test_locally(&test).await),
        }
    }

    /// Sends a notification, provided that this member's own state shows the claim.
    async fn notify(
        &self,
        task: &NotifyTask,
        received_at: Instant,
    ) -> Result<Outcome<Delivered>, Declined> {
        let claimed = || {
            self.claim_store
                .notification(task.owner, task.id, task.attempt)?
                .ok()
        };
        let notification = wait_for(claimed).await?;

        let deadline = received_at
            .checked_add(task.time_left)
            .filter(|deadline| Instant::now() < *deadline)
            .ok_or(Declined::OutOfSync)?;
        self.relay
            .notify_locally(&notification, deadline, task.suspect_content)
            .await
    }

    async fn store(
        &self,
        receiver: &str,
        task: &StoreTask,
    ) -> Result<Outcome<Vec<RejectedAlert>>, Declined> {
        let config = self.relay.config.get();
        let archive = task
            .feed
            .archive(&config.receivers, receiver)
            .ok_or(Declined::Unusable)?;

        let Ok(Some(alerts)) = timeout(HISTORY_TIMEOUT, self.read_batch(task)).await else {
            return Err(Declined::OutOfSync);
        };
        let (guard, name) = (&self.relay.guard, task.feed.cursor_name(receiver));
        Ok(attempt::store(guard, name, &*archive, &alerts, task.suspect_content).await)
    }

    /// Reads the leader's batch. Returns `None` if this member's history has different alerts.
    async fn read_batch(&self, task: &StoreTask) -> Option<Vec<ArchiveAlert>> {
        let history = match task.feed {
            Feed::Alerts => &self.alerts,
            Feed::Activity => &self.activity,
        };

        let mut alerts = Vec::new();
        let mut cursor = task.after;
        while alerts.len() < task.count {
            let missing = task.count - alerts.len();
            let page = history.read_after(cursor, missing).await.ok()?;
            alerts.extend(page.alerts);
            match page.through {
                Some(through) => cursor = through,
                None => sleep(POLL_INTERVAL).await,
            }
        }

        let last_alert = alerts.last().map(|alert| alert.alert_id);
        (last_alert == task.last_alert).then_some(alerts)
    }
}

impl<M: Members + 'static> DeliveryHandler for RelayService<M> {
    fn handle_delivery(&self, request: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            self.respond(&request)
                .await
                .map_err(|error| error.to_string())
        })
    }
}

/// Runs a handler on another runtime, so that encoding large batches can't delay Raft heartbeats.
pub(crate) struct Offloaded {
    pub(crate) handler: Arc<dyn DeliveryHandler>,
    pub(crate) runtime: Handle,
}

impl DeliveryHandler for Offloaded {
    fn handle_delivery(&self, request: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        let handler = self.handler.clone();
        let work = async move { handler.handle_delivery(request).await };
        let task = AbortOnDropHandle::new(self.runtime.spawn(work));
        Box::pin(async move { task.await.unwrap_or_else(|error| Err(error.to_string())) })
    }
}

async fn wait_for<T>(find: impl Fn() -> Option<T>) -> Result<T, Declined> {
    let deadline = Instant::now() + STATE_TIMEOUT;
    while Instant::now() < deadline {
        if let Some(found) = find() {
            return Ok(found);
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(Declined::OutOfSync)
}

fn encode<T: Serialize>(response: &Result<T, Declined>) -> serde_json::Result<Bytes> {
    serde_json::to_vec(response).map(Bytes::from)
}
