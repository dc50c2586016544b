//! A simulated agent with the real uplink's send window, heartbeats, timeouts and failover, but
//! without a spool. It has one lane.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use prost::bytes::Bytes;
use rand::seq::SliceRandom as _;
use tiercel_proto::v1::forward_response::Kind as Response;
use tiercel_proto::{Lane, SendWindow, SpoolId, v1};
use tiercel_tls::ClientTls;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, interval, sleep, sleep_until, timeout};

use crate::storm::{EncodedBatch, EncodedRequest, forward};

// These values are the same as in `node-agent/uplink`.
const RECONNECT_DELAY_MIN: Duration = Duration::from_millis(250);
const RECONNECT_DELAY_MAX: Duration = Duration::from_secs(30);
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
const ACK_TIMEOUT: Duration = Duration::from_secs(20);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(10);
const QUEUED_REQUESTS_MAX: usize = 20;

/// What all agents in a fleet send, and where.
#[derive(Debug)]
pub(super) struct Workload {
    pub(super) members: Vec<SocketAddr>,
    pub(super) lane: Lane,
    /// Encoded `Item` messages.
    pub(super) alerts: Vec<Bytes>,
    /// Whether to send full batches regardless of the send window.
    pub(super) ignores_window: bool,
}

/// Counters for a whole fleet.
#[derive(Debug, Default)]
pub(super) struct Totals {
    acked: AtomicU64,
    ack_timeouts: AtomicU64,
    deferrals: AtomicU64,
    opened_streams: AtomicU64,
    failed_connections: AtomicU64,
}

impl Totals {
    pub(super) fn acked(&self) -> u64 {
        self.acked.load(Ordering::Relaxed)
    }

    pub(super) fn ack_timeouts(&self) -> u64 {
        self.ack_timeouts.load(Ordering::Relaxed)
    }

    pub(super) fn opened_streams(&self) -> u64 {
        self.opened_streams.load(Ordering::Relaxed)
    }

    /// Returns how many connections failed to open or were lost later.
    pub(super) fn failed_connections(&self) -> u64 {
        self.failed_connections.load(Ordering::Relaxed)
    }

    pub(super) fn deferrals(&self) -> u64 {
        self.deferrals.load(Ordering::Relaxed)
    }
}

pub(super) struct Uplink {
    tls: ClientTls,
    workload: Arc<Workload>,
    raised: watch::Receiver<usize>,
    totals: Arc<Totals>,
    spool: SpoolId,
    acked: usize,
    /// The last sequence number of each unacked batch.
    unacked: VecDeque<usize>,
    window: SendWindow,
    paused_until: Option<Instant>,
    /// When the last ack arrived or the agent was last idle.
    progress_at: Instant,
    reconnect_delay: Duration,
}

impl Uplink {
    pub(super) fn new(
        tls: ClientTls,
        workload: Arc<Workload>,
        raised: watch::Receiver<usize>,
        totals: Arc<Totals>,
    ) -> Self {
        Self {
            tls,
            workload,
            raised,
            totals,
            spool: SpoolId::random(),
            acked: 0,
            unacked: VecDeque::new(),
            window: SendWindow::INITIAL,
            paused_until: None,
            progress_at: Instant::now(),
            reconnect_delay: RECONNECT_DELAY_MIN,
        }
    }

    /// Tries the members in turn, forever.
    pub(super) async fn run(mut self) {
        let mut members = self.workload.members.clone();
        members.shuffle(&mut rand::rng());

        for member in members.iter().cycle() {
            let Err(_) = self.run_connection(member).await;
            self.totals
                .failed_connections
                .fetch_add(1, Ordering::Relaxed);
            self.unacked.clear();
            self.window = SendWindow::INITIAL;

            let delay = rand::random_range(RECONNECT_DELAY_MIN..self.reconnect_delay * 3);
            self.reconnect_delay = delay.min(RECONNECT_DELAY_MAX);
            sleep(self.reconnect_delay).await;
        }
    }

    async fn run_connection(&mut self, member: &SocketAddr) -> anyhow::Result<Infallible> {
        let address = member.to_string();
        let channel = self.tls.connect(&address, Some("localhost")).await?;
        let (requests, receiver) = mpsc::channel(QUEUED_REQUESTS_MAX);
        requests.try_send(self.hello())?;
        let mut responses = timeout(OPEN_TIMEOUT, forward(channel, receiver)).await??;
        self.totals.opened_streams.fetch_add(1, Ordering::Relaxed);

        let mut heartbeats = interval(HEARTBEAT_INTERVAL);
        self.progress_at = Instant::now();
        loop {
            let raised = *self.raised.borrow_and_update();
            while let Some(batch) = self.next_batch(raised) {
                requests.try_send(batch)?;
            }
            if self.unacked.is_empty() {
                self.window = SendWindow::INITIAL;
            }

            let is_idle = self.acked == raised;
            let wake_at = self.paused_until.unwrap_or(self.progress_at + ACK_TIMEOUT);
            tokio::select! {
                biased;
                _ = heartbeats.tick() => requests.try_send(heartbeat())?,
                response = responses.message() => self.handle(response?.context("stream closed")?)?,
                Ok(()) = self.raised.changed() => {}
                // Last, so that acks that waited for a busy load generator still count.
                () = sleep_until(wake_at), if !is_idle => {
                    self.paused_until = None;
                    if self.progress_at.elapsed() >= ACK_TIMEOUT {
                        self.totals.ack_timeouts.fetch_add(1, Ordering::Relaxed);
                        anyhow::bail!("no ack");
                    }
                }
            }

            if is_idle {
                self.progress_at = Instant::now();
            }
        }
    }

    fn next_batch(&mut self, raised: usize) -> Option<EncodedRequest> {
        let window = if self.workload.ignores_window {
            SendWindow::MAX
        } else {
            self.window
        };
        let sent = self.unacked.back().copied().unwrap_or(self.acked);
        if sent == raised || self.paused_until.is_some() || self.unacked.len() >= window.batches() {
            return None;
        }

        let mut items = Vec::new();
        let mut bytes = 0;
        for alert in &self.workload.alerts[sent..raised] {
            items.push(alert.clone());
            bytes += alert.len();
            if bytes >= window.batch_bytes() {
                break;
            }
        }
        self.unacked.push_back(sent + items.len());

        let batch = EncodedBatch {
            spool_id: self.spool.0.to_vec(),
            generation: 1,
            lane: self.workload.lane.number(),
            first_sequence: sent as u64 + 1,
            items,
        };
        Some(EncodedRequest {
            batch: Some(batch),
            ..EncodedRequest::default()
        })
    }

    fn handle(&mut self, response: v1::ForwardResponse) -> anyhow::Result<()> {
        if let Some(Response::Ack(ack)) = &response.kind {
            let acked = usize::try_from(ack.sequence)?.max(self.acked);
            self.totals
                .acked
                .fetch_add((acked - self.acked) as u64, Ordering::Relaxed);
            self.acked = acked;
            self.unacked.retain(|last| *last > acked);

            self.window = SendWindow::new(ack.window_bytes as usize);
            self.progress_at = Instant::now();
            self.reconnect_delay = RECONNECT_DELAY_MIN;
        } else if let Some(Response::Retry(retry)) = &response.kind
            && !self.unacked.is_empty()
        {
            self.totals.deferrals.fetch_add(1, Ordering::Relaxed);
            self.unacked.clear();
            let pause = Duration::from_millis(retry.delay_millis).clamp(PAUSE_MIN, PAUSE_MAX);
            self.paused_until = Some(Instant::now() + pause);
        }
        Ok(())
    }

    fn hello(&self) -> EncodedRequest {
        let hello = v1::Hello {
            agent_version: env!("CARGO_PKG_VERSION").to_owned(),
            boot_id: "fleet".to_owned(),
            spool_id: self.spool.0.to_vec().into(),
            generation: 1,
            kernel_release: "6.1.0".to_owned(),
            ..v1::Hello::default()
        };
        EncodedRequest {
            hello: Some(hello),
            ..EncodedRequest::default()
        }
    }
}

fn heartbeat() -> EncodedRequest {
    EncodedRequest {
        heartbeat: Some(Box::default()),
        ..EncodedRequest::default()
    }
}
