//! An in-memory spool for senders that never retry, such as Falco.
//!
//! Alerts are held until a quorum has stored them, even across leader changes. The member assigns
//! sequence numbers like an agent does, so retrying after an unknown outcome doesn't create
//! duplicates.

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

use super::batcher::item_bytes;
use super::submit::AlertSubmitter;

/// The maximum number of pending requests; any more are rejected. Falco sends one request at a
/// time, so this is also how many Falco instances can wait for a leader.
const REQUESTS_MAX: usize = 1024;

/// A batch stops accepting requests at this encoded size, and larger requests are split. A batch is
/// therefore about twice this size at most, which fits in one proposal.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// How long to retry a request. Elections take only seconds, but this also covers a restart of most
/// members. Falco has no response timeout, and buffers new alerts in memory while it waits.
const STORE_TIMEOUT: Duration = Duration::from_secs(300);

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Holds alerts in memory until a quorum has stored them.
#[derive(Debug, Clone)]
pub struct MemorySpool {
    requests: mpsc::Sender<Request>,
    /// The maximum total size of pending alerts. Requests that would exceed it are rejected.
    capacity_kib: usize,
    /// One permit per KiB of free space.
    free_space: Arc<Semaphore>,
}

/// Alerts that are stored in the same proposal.
#[derive(Debug)]
struct Part {
    items: Vec<Item>,
    /// The size in the log, which includes each alert's origin and receivers.
    bytes: usize,
}

#[derive(Debug)]
struct Request {
    part: Part,
    expires_at: Instant,
    result_tx: oneshot::Sender<Result<(), ProposeError>>,
    _permit: Arc<OwnedSemaphorePermit>,
}

impl MemorySpool {
    /// Starts a spool that passes its alerts to `submitter`. Must be called inside a tokio runtime.
    pub fn start(submitter: AlertSubmitter) -> Self {
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);
        let owner = format!("http_input/{}", submitter.cluster.member_id()).into();
        let capacity_kib = submitter.budget.http_input_bytes >> 10;
        let forwarder = Forwarder {
            submitter,
            owner,
            stream: Stream::new(),
            batch: Vec::new(),
        };
        tokio::spawn(forwarder.run(requests));
        Self {
            requests: sender,
            capacity_kib,
            free_space: Arc::new(Semaphore::new(capacity_kib)),
        }
    }

    /// Size of the pending alerts.
    pub fn pending_bytes(&self) -> usize {
        (self.capacity_kib - self.free_space.available_permits()) << 10
    }

    /// Reserves space for a whole HTTP request, so that a full spool doesn't store only part of it.
    ///
    /// Custom fields and replaced invalid UTF-8 can make the alerts larger than the spool. Capping
    /// the charge lets one such request through at a time, and leaves room for others.
    fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let kib = bytes.div_ceil(1024).min(self.capacity_kib / 4 * 3);
        let free_space = self.free_space.clone();
        free_space.try_acquire_many_owned(kib.try_into().ok()?).ok()
    }

    /// Enqueues alerts as one request and returns a channel for the result.
    fn add(
        &self,
        part: Part,
        permit: Arc<OwnedSemaphorePermit>,
    ) -> Result<oneshot::Receiver<Result<(), ProposeError>>, ProposeError> {
        let (result_tx, result_rx) = oneshot::channel();
        let request = Request {
            part,
            expires_at: Instant::now() + STORE_TIMEOUT,
            result_tx,
            _permit: permit,
        };
        match self.requests.try_send(request) {
            Ok(()) => Ok(result_rx),
            Err(mpsc::error::TrySendError::Full(_)) => Err(ProposeError::Busy),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(ProposeError::Stopping),
        }
    }
}

impl StoreAlerts for MemorySpool {
    fn store(&self, alerts: Vec<StoredAlert>) -> BoxFuture<'_, Result<(), ProposeError>> {
        let parts = split(alerts);
        let bytes = parts.iter().map(|part| part.bytes).sum();
        let Some(permit) = self.reserve(bytes).map(Arc::new) else {
            return Box::pin(std::future::ready(Err(ProposeError::Busy)));
        };

        let requests: Vec<_> = parts
            .into_iter()
            .map(|part| self.add(part, permit.clone()))
            .collect();
        Box::pin(async move {
            for result_rx in requests {
                result_rx?.await.unwrap_or(Err(ProposeError::Stopping))?;
            }
            Ok(())
        })
    }
}

/// Splits alerts into parts of at most [`BATCH_BYTES_MAX`] bytes. A larger alert gets its own part.
fn split(alerts: Vec<StoredAlert>) -> Vec<Part> {
    let mut parts: Vec<Part> = Vec::new();
    for item in alerts.into_iter().map(Item::Alert) {
        let bytes = item_bytes(&item);
        match parts.last_mut() {
            Some(part) if part.bytes + bytes <= BATCH_BYTES_MAX => {
                part.items.push(item);
                part.bytes += bytes;
            }
            Some(_) | None => parts.push(Part {
                items: vec![item],
                bytes,
            }),
        }
    }
    parts
}

/// Submits one batch at a time, retrying until the outcome is known.
struct Forwarder {
    submitter: AlertSubmitter,
    owner: Text,
    stream: Stream,
    batch: Vec<Request>,
}

/// The generation and sequence number for the next alert. The generation must change on every
/// restart. It's random because a counter would have to be persisted, and a timestamp could repeat
/// if the clock resets on reboot.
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
                // It's safe to append to a batch between retries, because the cluster skips any
                // prefix that it has already stored.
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
        self.batch.iter().map(|request| request.part.bytes).sum()
    }

    /// Proposes the current requests as one batch, and advances the sequence number on success.
    async fn submit(&mut self) -> Result<(), ProposeError> {
        let numbering = Numbering::Spool {
            node: self.owner.clone(),
            // Each member has its own spool ID.
            spool: member_spool(self.submitter.cluster.member_id()),
            generation: self.stream.generation,
            // This spool uses a single lane. The batcher ignores the lane here and prioritizes the
            // batch based on its alerts.
            lane: Lane::Critical,
            first: self.stream.next,
            previous_time_nanos: None,
        };
        let items = self.batch.iter().flat_map(|request| &request.part.items);
        let items = items.cloned().collect();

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
            // Nothing was stored, usually because the cluster expired this idle generation or this
            // machine was restored from a memory snapshot. Retry with a new generation.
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

    /// Fails requests that have timed out. They may still be committed, so their sequence numbers
    /// can't be reused.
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
        drop(request.result_tx.send(result.clone()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_request_at_a_time_can_exceed_the_capacity() {
        let spool = MemorySpool {
            requests: mpsc::channel(1).0,
            capacity_kib: 16,
            free_space: Arc::new(Semaphore::new(16)),
        };
        let _small = spool.reserve(1_000).unwrap();

        let oversized = spool.reserve(24 << 10).unwrap();
        assert!(spool.reserve(24 << 10).is_none());
        assert!(spool.reserve(1_000).is_some());

        drop(oversized);
        assert!(spool.reserve(24 << 10).is_some());
    }
}
