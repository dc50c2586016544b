//! A spool in memory for senders that do not repeat an alert, such as Falco.
//!
//! Alerts wait until a quorum has stored them, whichever member leads. Like an agent, the member
//! numbers them, so that an alert that is sent again after an unknown result is not counted twice.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tiercel_alert::Text;
use tiercel_api::StoreAlerts;
use tiercel_proto::{Generation, Lane, Sequence};
use tiercel_raft::ProposeError;
use tiercel_state::{Batch, BatchReply, Item, Numbering, StoredAlert, member_spool};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use tracing::debug;

use super::submit::AlertSubmitter;

/// Limit for pending requests; further requests are rejected. Each Falco sends one request at a
/// time, so this many instances of Falco can wait for a leader.
const REQUESTS_MAX: usize = 1024;

/// Limit for pending alerts, in KiB. Further ones are rejected.
const PENDING_KIB_MAX: usize = 64 << 10;

/// A batch of this size takes no further requests, and a larger request is split. A batch is
/// therefore at most twice this size, and fits into one proposal.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// How long a request is retried. An election takes seconds; the limit also covers the restart of
/// most members. Falco has no timeout for the response, and keeps its next alerts in memory
/// meanwhile.
const STORE_TIMEOUT: Duration = Duration::from_secs(300);

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Alerts in memory that a quorum has not stored yet.
#[derive(Debug, Clone)]
pub struct MemorySpool {
    requests: mpsc::Sender<Request>,
    /// One permit for each KiB that is still free.
    room: Arc<Semaphore>,
}

/// Alerts that are stored in the same proposal.
#[derive(Debug)]
struct Request {
    alerts: Vec<StoredAlert>,
    bytes: usize,
    expires_at: Instant,
    result: oneshot::Sender<Result<(), ProposeError>>,
    _room: OwnedSemaphorePermit,
}

impl MemorySpool {
    /// Starts a spool that passes its alerts to `submitter`. Must be called inside a tokio runtime.
    pub fn start(submitter: AlertSubmitter) -> Self {
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);
        let owner = format!("http_input/{}", submitter.cluster.node()).into();
        let forwarder = Forwarder {
            submitter,
            owner,
            stream: Stream::new(),
            batch: Vec::new(),
        };
        tokio::spawn(forwarder.run(requests));
        Self {
            requests: sender,
            room: Arc::new(Semaphore::new(PENDING_KIB_MAX)),
        }
    }

    /// Size of the pending alerts.
    pub fn pending_bytes(&self) -> usize {
        (PENDING_KIB_MAX - self.room.available_permits()) << 10
    }

    /// Enqueues alerts as one request, and returns the channel on which its result arrives.
    fn add(
        &self,
        alerts: Vec<StoredAlert>,
    ) -> Result<oneshot::Receiver<Result<(), ProposeError>>, ProposeError> {
        // The request reserves its size in the spool, with one permit for each KiB.
        let bytes = alerts.iter().map(|alert| alert.body.len()).sum::<usize>();
        let kib = u32::try_from(bytes / 1024 + 1).unwrap_or(u32::MAX);
        let room = self
            .room
            .clone()
            .try_acquire_many_owned(kib)
            .map_err(|_| ProposeError::Busy)?;

        let (result, stored) = oneshot::channel();
        let request = Request {
            alerts,
            bytes,
            expires_at: Instant::now() + STORE_TIMEOUT,
            result,
            _room: room,
        };
        match self.requests.try_send(request) {
            Ok(()) => Ok(stored),
            Err(mpsc::error::TrySendError::Full(_)) => Err(ProposeError::Busy),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(ProposeError::Stopping),
        }
    }
}

impl StoreAlerts for MemorySpool {
    fn store(&self, alerts: Vec<StoredAlert>) -> BoxFuture<'_, Result<(), ProposeError>> {
        let requests: Vec<_> = split(alerts)
            .into_iter()
            .map(|alerts| self.add(alerts))
            .collect();
        Box::pin(async move {
            for stored in requests {
                stored?.await.unwrap_or(Err(ProposeError::Stopping))?;
            }
            Ok(())
        })
    }
}

/// Splits alerts into parts of at most [`BATCH_BYTES_MAX`] bytes. No single alert is larger.
fn split(alerts: Vec<StoredAlert>) -> Vec<Vec<StoredAlert>> {
    let mut parts: Vec<Vec<StoredAlert>> = Vec::new();
    let mut bytes = usize::MAX;
    for alert in alerts {
        bytes = bytes.saturating_add(alert.body.len());
        match parts.last_mut() {
            Some(part) if bytes <= BATCH_BYTES_MAX => part.push(alert),
            Some(_) | None => {
                bytes = alert.body.len();
                parts.push(vec![alert]);
            }
        }
    }
    parts
}

/// Submits one batch at a time, until its result is known.
struct Forwarder {
    submitter: AlertSubmitter,
    owner: Text,
    stream: Stream,
    batch: Vec<Request>,
}

/// The generation and sequence of the next alert. Each start of the process uses another
/// generation. The generation is random, because a counter would have to be stored on disk, and the
/// clock may be reset by a restart.
struct Stream {
    generation: Generation,
    next: Sequence,
}

impl Stream {
    fn new() -> Self {
        Self {
            generation: Generation(rand::random()),
            next: Sequence::FIRST,
        }
    }
}

impl Forwarder {
    async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        while let Some(request) = requests.recv().await {
            self.batch.push(request);
            while !self.batch.is_empty() {
                // A batch may grow between retries, because the cluster skips the alerts at its
                // start that it has already stored.
                while self.batch_bytes() < BATCH_BYTES_MAX
                    && let Ok(request) = requests.try_recv()
                {
                    self.batch.push(request);
                }

                match self.submit().await {
                    Ok(()) => finish(self.batch.drain(..), &Ok(())),
                    Err(error) => {
                        debug!(%error, requests = self.batch.len(), "failed to store alerts, retrying");
                        self.expire(&error);
                        tokio::time::sleep(RETRY_INTERVAL).await;
                    }
                }
            }
        }
    }

    fn batch_bytes(&self) -> usize {
        self.batch.iter().map(|request| request.bytes).sum()
    }

    /// Proposes the alerts of the current requests as one batch, and advances the sequence if the
    /// cluster accepts the batch.
    async fn submit(&mut self) -> Result<(), ProposeError> {
        let numbering = Numbering::Spool {
            node: self.owner.clone(),
            // This member numbers its alerts as an agent does, under a spool ID of its own.
            spool: member_spool(self.submitter.cluster.node()),
            generation: self.stream.generation,
            // The sender waits for the response, so its alerts are proposed at once.
            lane: Lane::Critical,
            first: self.stream.next,
            previous_time_nanos: None,
        };
        let alerts = self.batch.iter().flat_map(|request| &request.alerts);
        let items = alerts.cloned().map(Item::Alert).collect();

        let is_forwarded = false;
        let admitted = self
            .submitter
            .submit(vec![Batch { numbering, items }], is_forwarded)
            .await?;
        match admitted.replies.first() {
            Some(BatchReply::Accepted { through }) => {
                self.stream.next = through.plus(1);
                Ok(())
            }
            // The cluster has stored nothing, usually because it has expired this inactive
            // generation, or because this machine was reverted to a snapshot with its memory. The
            // retry starts a new generation.
            Some(
                BatchReply::Unverified { .. }
                | BatchReply::Gap { .. }
                | BatchReply::Conflict
                | BatchReply::Full,
            ) => {
                self.stream = Stream::new();
                Err(ProposeError::Busy)
            }
            None => Err(ProposeError::Unknown),
        }
    }

    /// Fails requests that have waited too long. They may still be committed, so their sequences
    /// are not used again.
    fn expire(&mut self, error: &ProposeError) {
        let now = Instant::now();
        let expired: Vec<_> = self
            .batch
            .extract_if(.., |request| request.expires_at <= now)
            .collect();
        if !expired.is_empty() {
            self.stream = Stream::new();
            finish(expired.into_iter(), &Err(error.clone()));
        }
    }
}

fn finish(requests: impl Iterator<Item = Request>, result: &Result<(), ProposeError>) {
    for request in requests {
        // The sender may have disconnected.
        drop(request.result.send(result.clone()));
    }
}
