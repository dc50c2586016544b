//! Connection of the synthetic agent: sends within the window, reads acks, and changes to the next
//! aggregator on errors.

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

/// The connection counts as lost without a response for this time. It must be shorter than the
/// failover time of the cluster, which the storm measures.
const RESPONSE_TIMEOUT_MIN: Duration = Duration::from_secs(2);

/// The upper limit of the response timeout, which doubles with each reconnection without progress,
/// so that a busy cluster gets time to respond. Real agents always use this limit.
const RESPONSE_TIMEOUT_MAX: Duration = Duration::from_secs(20);

/// Timeout of connecting before the next address is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Pause between two connection attempts.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

/// Limit for batches queued for the connection.
const CHANNEL_MESSAGES_MAX: usize = 8;

/// Progress is announced each time this many further alerts are acked.
const ANNOUNCE_EVERY: u64 = 500;

/// Limit for the pause that an aggregator can request before a retry.
const RETRY_PAUSE_MAX_MS: u64 = 1_000;

/// A synthetic agent that sends numbered alerts, and measures how long their acks take.
#[derive(Debug)]
pub struct Storm {
    /// Addresses of the aggregators, tried in turn.
    aggregators: Vec<String>,
    server_name: Option<String>,
    traffic: Traffic,
    tls: ClientTls,
    spool: SpoolId,
    send_window: SendWindow,
    started: Instant,
    connections: u64,
    retries: u64,
    announced: u64,
    alerts: Alerts,
    /// The last sequence and the due time of each batch that is not acked. The latency is counted
    /// from the due time, so it includes the time in the send queue.
    in_flight: VecDeque<(u64, Duration)>,
    waits: Vec<Wait>,
    last_response_at: Instant,
    response_timeout: Duration,
    /// The value to which an ack resets `response_timeout`.
    response_timeout_min: Duration,
    /// Number of batches without a response. Each batch gets one response, in order.
    unanswered: usize,
    /// Number of unanswered batches that were sent before the last retransmission. A request to
    /// retry one of them is ignored.
    outdated: usize,
}

/// Ack latency of one batch.
#[derive(Debug, Clone, Copy)]
pub struct Wait {
    /// Time of the ack since the start.
    pub acked_at: Duration,
    /// Time between due time and ack.
    pub latency: Duration,
}

/// Reason why a connection was closed.
enum Closed {
    Done,
    Lost,
}

impl Storm {
    /// Creates an agent with this spool ID.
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
            started: now,
            connections: 0,
            retries: 0,
            announced: 0,
            alerts,
            in_flight: VecDeque::new(),
            waits: Vec::new(),
            last_response_at: now,
            response_timeout: RESPONSE_TIMEOUT_MIN,
            response_timeout_min: RESPONSE_TIMEOUT_MIN,
            unanswered: 0,
            outdated: 0,
        }
    }

    /// Creates an agent for a cluster under test, which first connects to the member at position
    /// `first`.
    ///
    /// # Errors
    /// Fails if the certificate cannot be loaded.
    pub fn against(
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

    /// Gives the agent findings of its own. Recorded alerts get `name` as their host name. Numbered
    /// alerts get `name` as the directory in their file names. Findings ignore the digits in that
    /// directory, so the names of two agents must differ in more than digits.
    #[must_use]
    pub fn below(self, name: &str) -> Self {
        Self {
            alerts: Alerts::new(&self.traffic, name),
            ..self
        }
    }

    /// Makes the agent wait as long for a response as a real one. Under full load, a shorter timeout
    /// would make it send alerts again that only wait in the queue of the cluster.
    #[must_use]
    pub fn patient(self) -> Self {
        Self {
            response_timeout: RESPONSE_TIMEOUT_MAX,
            response_timeout_min: RESPONSE_TIMEOUT_MAX,
            ..self
        }
    }

    /// Sends until all alerts are acked or `timeout` has passed, and returns the counters.
    pub async fn run(self, timeout: Duration, announce: impl Fn(u64)) -> Counters {
        self.run_until(tokio::time::sleep(timeout), announce)
            .await
            .0
    }

    /// Like [`Storm::run`], but ends with `stop`; also returns the ack latencies.
    pub async fn run_until(
        mut self,
        stop: impl Future,
        announce: impl Fn(u64),
    ) -> (Counters, Vec<Wait>) {
        self.started = Instant::now();
        // Being stopped is no error here: the counters show how many alerts are not acked.
        tokio::select! {
            () = self.send_everything(&announce) => {}
            _ = stop => {}
        }

        announce(self.send_window.acked());
        let sums = self.send_window.counters(
            self.spool.to_string(),
            self.connections.saturating_sub(1),
            self.retries,
        );
        (sums, self.waits)
    }

    async fn send_everything(&mut self, announce: &impl Fn(u64)) {
        for turn in 0_usize.. {
            let address = self.aggregators[turn % self.aggregators.len()].clone();
            if let Ok(Ok(channel)) =
                tokio::time::timeout(CONNECT_TIMEOUT, self.connect(&address)).await
            {
                self.connections += 1;
                if matches!(self.use_connection(channel, announce).await, Closed::Done) {
                    return;
                }
                self.retransmit();
                self.response_timeout = (self.response_timeout * 2).min(RESPONSE_TIMEOUT_MAX);
            }
            tokio::time::sleep(RECONNECT_PAUSE).await;
        }
    }

    async fn connect(&self, address: &str) -> anyhow::Result<Channel> {
        Ok(self
            .tls
            .connect(address, self.server_name.as_deref())
            .await?)
    }

    /// Opens a stream and sends alerts on it, until all are acked or the connection is lost.
    /// `announce` is called with the number of acked alerts, to show progress.
    async fn use_connection(&mut self, channel: Channel, announce: &impl Fn(u64)) -> Closed {
        let (requests, receiver) = mpsc::channel(CHANNEL_MESSAGES_MAX);
        if requests.try_send(self.hello()).is_err() {
            return Closed::Lost;
        }
        let opened = tokio::time::timeout(CONNECT_TIMEOUT, forward(channel, receiver)).await;
        let Ok(Ok(mut responses)) = opened else {
            return Closed::Lost;
        };

        self.last_response_at = Instant::now();

        // These count batches that still wait for a response, and a new stream has none.
        self.unanswered = 0;
        self.outdated = 0;

        while !self.send_window.is_done() {
            if !self.fill_window(&requests).await {
                return Closed::Lost;
            }
            match self.wait_for_response(&mut responses).await {
                Some(()) => self.announce(announce),
                None => return Closed::Lost,
            }
        }
        Closed::Done
    }

    /// Sends what window and rate permit; returns false if the connection is lost.
    async fn fill_window(&mut self, requests: &mpsc::Sender<EncodedRequest>) -> bool {
        while self.until_due().is_zero() {
            let due = self.due();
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
            self.unanswered += 1;
        }
        true
    }

    /// Returns the request with the alerts of these sequences.
    fn batch(&self, sequences: Range<u64>) -> EncodedRequest {
        let batch = EncodedBatch {
            spool_id: self.spool.0.to_vec(),
            generation: 1,
            lane: LANE.number(),
            first_sequence: sequences.start,
            items: self.alerts.items(sequences),
        };
        EncodedRequest {
            hello: None,
            batch: Some(batch),
        }
    }

    /// Returns the due time of the next batch since the start.
    fn due(&self) -> Duration {
        match self.traffic.rate {
            0 => self.started.elapsed(),
            rate => Duration::from_secs_f64(self.send_window.next() as f64 / rate as f64),
        }
    }

    fn until_due(&self) -> Duration {
        self.due().saturating_sub(self.started.elapsed())
    }

    /// Reads one response, or waits until the next batch is due. Returns `None` if the connection
    /// is lost or timed out.
    async fn wait_for_response(
        &mut self,
        responses: &mut Streaming<v1::ForwardResponse>,
    ) -> Option<()> {
        // While batches wait for an ack, the timeout runs from the last response.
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
                // The connection is fine if only the next batch is due, or if no response is
                // expected.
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
                    let pause_ms = retry.delay_millis.min(RETRY_PAUSE_MAX_MS);
                    tokio::time::sleep(Duration::from_millis(pause_ms)).await;
                    self.retransmit();

                    // The batches that are still unanswered will be sent again too, so further
                    // requests to retry them are ignored.
                    self.outdated = self.unanswered;
                }
            }
            // Use the cluster's current members, because configured ones may have been removed.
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

    /// Counts a response; returns false if the batch was sent before the last retransmission.
    fn count_response(&mut self) -> bool {
        let is_current = self.outdated == 0;
        self.unanswered = self.unanswered.saturating_sub(1);
        self.outdated = self.outdated.saturating_sub(1);
        is_current
    }

    fn ack(&mut self, sequence: u64) {
        let now = self.started.elapsed();
        while let Some((_, due)) = self.in_flight.pop_front_if(|(last, _)| *last <= sequence) {
            self.waits.push(Wait {
                acked_at: now,
                latency: now.saturating_sub(due),
            });
        }
        self.send_window.ack(sequence, now);
        self.response_timeout = self.response_timeout_min;
    }

    fn retransmit(&mut self) {
        self.in_flight.clear();
        self.send_window.retransmit();
    }

    fn announce(&mut self, announce: &impl Fn(u64)) {
        if self.send_window.acked() >= self.announced + ANNOUNCE_EVERY {
            self.announced = self.send_window.acked();
            announce(self.announced);
        }
    }

    fn hello(&self) -> EncodedRequest {
        let hello = v1::Hello {
            agent_version: env!("CARGO_PKG_VERSION").to_owned(),
            boot_id: "storm".to_owned(),
            spool_id: self.spool.0.to_vec().into(),
            generation: 1,
            kernel_release: String::new(),
            is_kubernetes_node: false,
        };
        EncodedRequest {
            hello: Some(hello),
            batch: None,
        }
    }
}
