//! Sends the synthetic agent's alerts, reads acks, and fails over to the next aggregator on errors.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::Context;
use tiercel_proto::envelope::SpoolId;
use tiercel_proto::v1;
use tiercel_proto::v1::forward_response::Kind as Response;
use tiercel_tests::harness::Cluster;
use tiercel_tls::{ClientTls, Credentials, Role, TlsFiles};
use tokio::sync::mpsc;
use tonic::Streaming;
use tonic::transport::Channel;

use super::encoded::{EncodedBatch, EncodedRequest, forward};
use super::send_window::{Counters, SendWindow};
use super::traffic::{Alerts, LANE, Traffic};

/// The connection is considered lost after this long without a response. This must be shorter than
/// the cluster's failover time, which the storm measures.
const RESPONSE_TIMEOUT_MIN: Duration = Duration::from_secs(2);

/// The response timeout doubles on each reconnect without progress, up to this limit, to give a
/// busy cluster time to respond. Real agents always use this value.
const RESPONSE_TIMEOUT_MAX: Duration = Duration::from_secs(20);

/// How long to wait for a connection before trying the next address.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);

const RECONNECT_DELAY: Duration = Duration::from_millis(50);

/// Maximum number of batches queued for the connection.
const CHANNEL_MESSAGES_MAX: usize = 8;

/// Number of acked alerts between progress reports.
const PROGRESS_INTERVAL: u64 = 500;

/// Cap on the retry delay that an aggregator can request.
const RETRY_DELAY_MAX_MS: u64 = 1_000;

/// A synthetic agent that sends numbered alerts and measures ack latency.
#[derive(Debug)]
pub struct Storm {
    /// Aggregator addresses, tried in turn.
    aggregators: Vec<String>,
    server_name: Option<String>,
    traffic: Traffic,
    tls: ClientTls,
    spool: SpoolId,
    send_window: SendWindow,
    started_at: Instant,
    connections: u64,
    retries: u64,
    last_reported_acked: u64,
    alerts: Alerts,
    /// The last sequence number of each unacked batch, and the time when the batch was due to be
    /// sent. Latency is measured from the due time, so it includes time spent in the send queue.
    in_flight: VecDeque<(u64, Duration)>,
    waits: Vec<AckWait>,
    last_response_at: Instant,
    response_timeout: Duration,
    /// An ack resets `response_timeout` to this value.
    response_timeout_min: Duration,
    /// Number of batches awaiting a response. Each batch gets one response, in order.
    pending_responses: usize,
    /// Number of pending responses for batches sent before the last retransmission. Retry requests
    /// for these batches are ignored.
    stale_responses: usize,
}

/// Ack latency of one batch.
#[derive(Debug, Clone, Copy)]
pub struct AckWait {
    /// When the ack arrived, relative to the start.
    pub acked_at: Duration,
    /// Time from when the batch was due to be sent until its ack arrived.
    pub latency: Duration,
}

enum CloseReason {
    Done,
    Lost,
}

impl Storm {
    /// Creates an agent with the given spool ID.
    pub fn new(
        aggregators: Vec<String>,
        server_name: Option<String>,
        credentials: &Credentials,
        spool: SpoolId,
        traffic: Traffic,
    ) -> Self {
        let send_window = SendWindow::new(traffic.alerts, traffic.window, traffic.batch);
        let tls = ClientTls::new(credentials);
        let alerts = Alerts::new(&traffic, "storm");
        let now = Instant::now();
        Self {
            aggregators,
            server_name,
            traffic,
            tls,
            spool,
            send_window,
            started_at: now,
            connections: 0,
            retries: 0,
            last_reported_acked: 0,
            alerts,
            in_flight: VecDeque::new(),
            waits: Vec::new(),
            last_response_at: now,
            response_timeout: RESPONSE_TIMEOUT_MIN,
            response_timeout_min: RESPONSE_TIMEOUT_MIN,
            pending_responses: 0,
            stale_responses: 0,
        }
    }

    /// Creates an agent for a test cluster. It initially connects to the member at index `first`.
    ///
    /// # Errors
    /// Fails if the certificate cannot be loaded.
    pub fn for_cluster(
        cluster: &Cluster,
        first: usize,
        certificate: TlsFiles,
        spool: SpoolId,
        traffic: Traffic,
    ) -> anyhow::Result<Self> {
        let credentials = Credentials::load(certificate, Role::Agent)
            .context("failed to load the certificate")?;
        let mut aggregators: Vec<String> = cluster
            .ingest_addresses()
            .iter()
            .map(ToString::to_string)
            .collect();
        aggregators.rotate_left(first % cluster.len());
        Ok(Self::new(
            aggregators,
            Some("localhost".to_owned()),
            &credentials,
            spool,
            traffic,
        ))
    }

    /// Gives the agent its own set of findings. Recorded alerts use `name` as their hostname, while
    /// numbered alerts use it as a directory in their file path. Fingerprints ignore digits in
    /// paths, so for numbered alerts, names must differ in more than their digits.
    #[must_use]
    pub fn with_name(self, name: &str) -> Self {
        Self {
            alerts: Alerts::new(&self.traffic, name),
            ..self
        }
    }

    /// Uses the same response timeout as a real agent. Under full load, a shorter timeout would
    /// retransmit alerts that are merely queued in the cluster.
    #[must_use]
    pub fn with_long_timeout(self) -> Self {
        Self {
            response_timeout: RESPONSE_TIMEOUT_MAX,
            response_timeout_min: RESPONSE_TIMEOUT_MAX,
            ..self
        }
    }

    /// Sends until all alerts are acked or `timeout` elapses, and returns the counters.
    pub async fn run(self, timeout: Duration, on_progress: impl Fn(u64)) -> Counters {
        self.run_until(tokio::time::sleep(timeout), on_progress)
            .await
            .0
    }

    /// Like [`Storm::run`], but runs until `stop` completes and also returns the ack latencies.
    pub async fn run_until(
        mut self,
        stop: impl Future,
        on_progress: impl Fn(u64),
    ) -> (Counters, Vec<AckWait>) {
        self.started_at = Instant::now();
        // Being stopped isn't an error, since the counters show how many alerts are unacked.
        tokio::select! {
            () = self.send_all(&on_progress) => {}
            _ = stop => {}
        }

        on_progress(self.send_window.acked());
        let counters = self.send_window.counters(
            self.spool.to_string(),
            self.connections.saturating_sub(1),
            self.retries,
        );
        (counters, self.waits)
    }

    async fn send_all(&mut self, on_progress: &impl Fn(u64)) {
        for attempt in 0_usize.. {
            let address = self.aggregators[attempt % self.aggregators.len()].clone();
            if let Ok(Ok(channel)) =
                tokio::time::timeout(CONNECT_TIMEOUT, self.connect(&address)).await
            {
                self.connections += 1;
                if matches!(
                    self.run_connection(channel, on_progress).await,
                    CloseReason::Done
                ) {
                    return;
                }
                self.rewind();
                self.response_timeout = (self.response_timeout * 2).min(RESPONSE_TIMEOUT_MAX);
            }
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    }

    async fn connect(&self, address: &str) -> anyhow::Result<Channel> {
        Ok(self
            .tls
            .connect(address, self.server_name.as_deref())
            .await?)
    }

    /// Opens a stream and sends alerts until all are acked or the connection is lost. `on_progress`
    /// receives the number of acked alerts.
    async fn run_connection(
        &mut self,
        channel: Channel,
        on_progress: &impl Fn(u64),
    ) -> CloseReason {
        let (requests, receiver) = mpsc::channel(CHANNEL_MESSAGES_MAX);
        if requests.try_send(self.hello()).is_err() {
            return CloseReason::Lost;
        }
        let opened = tokio::time::timeout(CONNECT_TIMEOUT, forward(channel, receiver)).await;
        let Ok(Ok(mut responses)) = opened else {
            return CloseReason::Lost;
        };

        self.last_response_at = Instant::now();

        // A new stream has no outstanding responses.
        self.pending_responses = 0;
        self.stale_responses = 0;

        while !self.send_window.is_done() {
            if !self.fill_window(&requests).await {
                return CloseReason::Lost;
            }
            match self.wait_for_response(&mut responses).await {
                Some(()) => self.report_progress(on_progress),
                None => return CloseReason::Lost,
            }
        }
        CloseReason::Done
    }

    /// Sends as much as the window and rate allow. Returns `false` if the connection is lost.
    async fn fill_window(&mut self, requests: &mpsc::Sender<EncodedRequest>) -> bool {
        while self.until_due().is_zero() {
            let due = self.due_time();
            let Some(range) = self.send_window.take_batch() else {
                break;
            };
            if self.in_flight.is_empty() {
                self.last_response_at = Instant::now();
            }
            self.in_flight.push_back((range.end - 1, due));

            if requests.send(self.batch(range)).await.is_err() {
                return false;
            }
            self.pending_responses += 1;
        }
        true
    }

    /// Builds the request for a range of sequence numbers.
    fn batch(&self, sequences: Range<u64>) -> EncodedRequest {
        let batch = EncodedBatch {
            spool_id: self.spool.0.to_vec(),
            generation: 1,
            lane: LANE.number(),
            first_sequence: sequences.start,
            items: self.alerts.items(sequences),
        };
        EncodedRequest {
            batch: Some(batch),
            ..EncodedRequest::default()
        }
    }

    /// Returns when the next batch is due, relative to the start.
    fn due_time(&self) -> Duration {
        match self.traffic.rate {
            0 => self.started_at.elapsed(),
            rate => Duration::from_secs_f64(self.send_window.next() as f64 / rate as f64),
        }
    }

    fn until_due(&self) -> Duration {
        self.due_time().saturating_sub(self.started_at.elapsed())
    }

    /// Reads one response, or waits until the next batch is due. Returns `None` if the connection
    /// is lost or timed out.
    async fn wait_for_response(
        &mut self,
        responses: &mut Streaming<v1::ForwardResponse>,
    ) -> Option<()> {
        // While batches are in flight, the timeout is measured from the last response.
        let timeout = if self.in_flight.is_empty() {
            self.response_timeout
        } else {
            self.response_timeout
                .saturating_sub(self.last_response_at.elapsed())
        };
        let until_next_batch = if self.send_window.has_room() {
            self.until_due()
        } else {
            Duration::MAX
        };

        let response =
            match tokio::time::timeout(timeout.min(until_next_batch), responses.message()).await {
                Ok(response) => response.ok()??,
                // The connection is still healthy if we woke up to send the next batch, or if no
                // response is expected.
                Err(_) => {
                    return (until_next_batch <= timeout || self.in_flight.is_empty())
                        .then_some(());
                }
            };
        self.last_response_at = Instant::now();

        match response.kind? {
            Response::Ack(ack) => {
                self.count_response();
                self.ack(ack.sequence);
            }
            Response::Retry(retry) => {
                let is_for_current_batch = self.count_response();
                if is_for_current_batch {
                    self.retries += 1;
                    let delay_ms = retry.delay_millis.min(RETRY_DELAY_MAX_MS);
                    tokio::time::sleep(Duration::from_millis(delay_ms)).await;
                    self.rewind();

                    // The outstanding batches will be retransmitted too, so ignore retry requests
                    // for them.
                    self.stale_responses = self.pending_responses;
                }
            }
            // Switch to the cluster's current member list, because the configured members may have
            // been removed.
            Response::Members(members) if !members.addresses.is_empty() => {
                self.aggregators = members.addresses;
            }
            Response::Members(_)
            | Response::SendRules(_)
            | Response::UseBundle(_)
            | Response::ActivityAck(_)
            | Response::Request(_) => {}
        }
        Some(())
    }

    /// Counts a response. Returns `false` if its batch was sent before the last retransmission.
    fn count_response(&mut self) -> bool {
        let is_current = self.stale_responses == 0;
        self.pending_responses = self.pending_responses.saturating_sub(1);
        self.stale_responses = self.stale_responses.saturating_sub(1);
        is_current
    }

    fn ack(&mut self, sequence: u64) {
        let now = self.started_at.elapsed();
        while let Some((_, due)) = self.in_flight.pop_front_if(|(last, _)| *last <= sequence) {
            self.waits.push(AckWait {
                acked_at: now,
                latency: now.saturating_sub(due),
            });
        }
        self.send_window.ack(sequence, now);
        self.response_timeout = self.response_timeout_min;
    }

    fn rewind(&mut self) {
        self.in_flight.clear();
        self.send_window.rewind();
    }

    fn report_progress(&mut self, on_progress: &impl Fn(u64)) {
        if self.send_window.acked() >= self.last_reported_acked + PROGRESS_INTERVAL {
            self.last_reported_acked = self.send_window.acked();
            on_progress(self.last_reported_acked);
        }
    }

    fn hello(&self) -> EncodedRequest {
        let hello = v1::Hello {
            agent_version: env!("CARGO_PKG_VERSION").to_owned(),
            boot_id: "storm".to_owned(),
            spool_id: self.spool.0.to_vec().into(),
            generation: 1,
            ..v1::Hello::default()
        };
        EncodedRequest {
            hello: Some(hello),
            ..EncodedRequest::default()
        }
    }
}
