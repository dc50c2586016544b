//! Parses alert batches on dedicated threads.
//!
//! A fleet with a backlog sends alerts faster than a small machine can parse them. On the threads
//! that serve connections, that work would delay handshakes, heartbeats and critical alerts until
//! agents timed out. Here, waiting batches count toward the [send windows](super::windows), which
//! bound the queue and slow the agents down.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Instant;
use std::{io, thread};

use bytes::Bytes;
use tiercel_health::{Check, Components};
use tiercel_proto::{Lane, v1};
use tokio::sync::oneshot;
use tonic::Status;

use crate::{grpc, progress};

type Job = Box<dyn FnOnce() + Send>;

/// A handle to the parser threads, which exit when the last clone is dropped.
#[derive(Debug, Clone)]
pub(super) struct ParseQueue {
    critical: mpsc::Sender<Job>,
    normal: mpsc::Sender<Job>,
}

impl ParseQueue {
    pub(super) fn start(components: &Components) -> io::Result<Self> {
        Ok(Self {
            critical: start_thread(Check::CriticalParser, components.clone())?,
            normal: start_thread(Check::Parser, components.clone())?,
        })
    }

    /// Runs `job` after the earlier jobs for `lane`, even if the returned channel is dropped.
    pub(super) fn run<T: Send + 'static>(
        &self,
        lane: Lane,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let jobs = if lane == Lane::Critical {
            &self.critical
        } else {
            &self.normal
        };

        // If the thread has exited, dropping the job closes the channel.
        let (sender, result) = oneshot::channel();
        drop(jobs.send(Box::new(move || drop(sender.send(job())))));
        result
    }
}

/// Starts a thread with a health check of the same name.
fn start_thread(check: Check, components: Components) -> io::Result<mpsc::Sender<Job>> {
    let (sender, jobs) = mpsc::channel::<Job>();
    let run = move || {
        let mut report_at = Instant::now();
        loop {
            if Instant::now() >= report_at {
                components.record_progress(check, progress::TIMEOUT);
                report_at = Instant::now() + progress::INTERVAL;
            }
            match jobs.recv_timeout(progress::INTERVAL) {
                Ok(job) => job(),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    };
    thread::Builder::new()
        .name(check.name().to_owned())
        .spawn(run)?;
    Ok(sender)
}

/// A [`v1::ForwardRequest`] without the other request types.
#[derive(prost::Message)]
struct RequestOutline {
    #[prost(message, optional, tag = "2")]
    batch: Option<BatchOutline>,
}

/// The fields of a [`v1::Batch`] that are needed to queue it. The batch itself waits in encoded
/// form, because decoding can multiply its size.
#[derive(prost::Message)]
pub(super) struct BatchOutline {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) spool_id: Vec<u8>,
    #[prost(uint32, tag = "2")]
    pub(super) generation: u32,
    #[prost(uint32, tag = "3")]
    pub(super) lane: u32,
    /// Encoded [`v1::Item`] messages.
    #[prost(bytes = "bytes", repeated, tag = "5")]
    pub(super) items: Vec<Bytes>,
}

impl BatchOutline {
    /// Returns `None` if the encoded request has another type or is malformed.
    pub(super) fn from_request(request: Bytes) -> Option<Self> {
        <RequestOutline as prost::Message>::decode(request)
            .ok()?
            .batch
    }
}

/// Decodes a request that was queued as a batch for `lane`. Fails if the agent concatenated several
/// requests to make it look like one.
pub(super) fn decode_batch(request: &[u8], lane: u32) -> Result<v1::Batch, Status> {
    let request: v1::ForwardRequest = grpc::decode(request)?;
    if let Some(v1::forward_request::Kind::Batch(batch)) = request.kind
        && batch.lane == lane
    {
        return Ok(batch);
    }
    Err(Status::invalid_argument("request has more than one type"))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use v1::forward_request::Kind;

    use super::*;

    fn encode(kind: Kind) -> Bytes {
        v1::ForwardRequest { kind: Some(kind) }
            .encode_to_vec()
            .into()
    }

    fn batch(lane: u32) -> v1::Batch {
        v1::Batch {
            spool_id: vec![7; 16].into(),
            generation: 9,
            lane,
            items: vec![v1::Item::default(); 3],
            ..v1::Batch::default()
        }
    }

    #[test]
    fn outline_matches_the_protocol() {
        let request = encode(Kind::Batch(batch(2)));
        let outline = BatchOutline::from_request(request.clone()).unwrap();

        assert_eq!(outline.spool_id, [7; 16]);
        assert_eq!(
            (outline.generation, outline.lane, outline.items.len()),
            (9, 2, 3)
        );
        assert_eq!(decode_batch(&request, 2).unwrap(), batch(2));
        assert!(BatchOutline::from_request(encode(Kind::Hello(v1::Hello::default()))).is_none());
    }

    #[test]
    fn batch_cannot_be_queued_under_another_lane() {
        let kinds = [
            Kind::Batch(batch(2)),
            Kind::Hello(v1::Hello::default()),
            Kind::Batch(batch(0)),
        ];
        let request = Bytes::from(kinds.map(encode).concat());

        let outline = BatchOutline::from_request(request.clone()).unwrap();
        assert!(decode_batch(&request, outline.lane).is_err());
    }

    #[test]
    fn only_critical_batches_overtake_a_backlog() {
        let queue = ParseQueue::start(&Components::default()).unwrap();
        let (unblock, blocked) = mpsc::channel();
        drop(queue.run(Lane::Rest, move || blocked.recv()));
        let mut normal = queue.run(Lane::Rest, || "normal");
        let critical = queue.run(Lane::Critical, || "critical");

        assert_eq!(critical.blocking_recv(), Ok("critical"));
        assert!(normal.try_recv().is_err());
        unblock.send(()).unwrap();
        assert_eq!(normal.blocking_recv(), Ok("normal"));
    }
}
