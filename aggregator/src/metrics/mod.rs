//! The `/metrics` endpoint.
//!
//! Process-local counters and histograms use the `metrics` facade and are declared where they are
//! recorded. The families in `names.rs` are collected at scrape time. They cover replicated state,
//! values that the REST API or health checks also read, and series that can disappear.

mod events;
mod exposition;
mod names;
mod recorder;
mod server;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use metrics_exporter_prometheus::PrometheusHandle;
use tiercel_api::InputStats;
use tiercel_tls::Credentials;

pub use recorder::build_recorder;
pub(crate) use recorder::install_recorder;
pub(crate) use server::{scrape, serve};

use tiercel_aggregator_config::{ConfigStatus, CurrentConfig};
use tiercel_api::{ClusterView, ReplicatedCounters};
use tiercel_history::{History, HistoryStats};
use tiercel_notify::Receivers;
use tiercel_raft::{Cluster, ClusterStatus, Health};
use tiercel_state::{ArchiveProgress, FailureReason};

use exposition::Exposition;

/// The data sources for `/metrics`.
#[derive(Clone)]
pub struct Metrics {
    /// Process-local counters and histograms.
    pub recorder: PrometheusHandle,
    /// Cluster state and health.
    pub view: Arc<dyn ClusterView>,
    pub history: Arc<History>,
    /// The current configuration, including receivers.
    pub config: CurrentConfig,
    /// Requests to the HTTP input.
    pub inputs: Arc<InputStats>,
    pub credentials: Option<Credentials>,
    /// Used to choose a single member to export the Falco event metrics, because Falco dashboards
    /// sum them across members.
    pub cluster: Option<Cluster>,
    /// Serializes scrapes so that they can't tie up all of the HTTP input's threads.
    pub scrape_lock: Arc<tokio::sync::Mutex<()>>,
}

impl std::fmt::Debug for Metrics {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Metrics")
    }
}

impl Metrics {
    /// Returns the metrics in the Prometheus text format. `target` is the address that the client
    /// requested.
    pub async fn scrape(&self, target: &str) -> String {
        let include_events = match &self.cluster {
            Some(cluster) => cluster.claim_export(target).await,
            None => true,
        };

        let _guard = self.scrape_lock.lock().await;
        self.render(include_events)
    }

    /// Renders all metrics. `include_events` adds the Falco event metrics, which count alerts by
    /// rule and host.
    fn render(&self, include_events: bool) -> String {
        let mut exposition = Exposition::default();
        let status = self.view.status();
        let replicated = self.view.replicated_counters();
        let history = self.history.stats();
        let series = self.history.series();

        exposition
            .family(names::BUILD_INFO)
            .sample(&[("version", env!("CARGO_PKG_VERSION"))], 1);
        exposition.single(names::EVENT_EXPORTER_ACTIVE, u8::from(include_events));
        events::write(&mut exposition, if include_events { &series } else { &[] });

        write_counters(&mut exposition, &replicated);
        write_labeled_counters(&mut exposition, &replicated);
        write_pending_notifications(&mut exposition, &replicated);
        write_raft(&mut exposition, &status);
        write_health(&mut exposition, &self.view.health());
        write_config(&mut exposition, &self.config.status());
        write_attempts(&mut exposition, &self.config.get().receivers);
        write_archives(&mut exposition, &self.config.get().receivers, &replicated);

        if let Some(cluster) = &self.cluster {
            let streams = cluster.connected_agents().load(Ordering::Relaxed);
            exposition.single(names::INGEST_STREAMS, streams);
        }
        write_history(&mut exposition, &history);
        if let Some(credentials) = &self.credentials {
            write_certificate(&mut exposition, credentials.not_after(), SystemTime::now());
            exposition.by_label(
                names::CONNECTIONS_REJECTED,
                "reason",
                credentials.rejections().totals(),
            );
        }
        exposition.finish() + &self.recorder.render()
    }
}

/// Writes the replicated counters and gauges that have no labels.
fn write_counters(exposition: &mut Exposition, replicated: &ReplicatedCounters) {
    let counters = &replicated.counters;
    for (family, value) in [
        (names::ACCEPTED, counters.accepted),
        (names::RETRANSMITTED, counters.retransmitted),
        (names::ALERTMANAGER_INVALID, counters.invalid),
        (
            names::ACKED_BY_PREVIOUS_CLUSTER,
            counters.acked_by_previous_cluster,
        ),
        (names::OVERFLOWED, counters.overflowed),
        (names::INCIDENTS_EXPIRED, counters.incidents_expired),
        (names::NOTIFICATIONS_DELIVERED, counters.delivered),
        (names::NOTIFICATIONS_CANCELED, counters.canceled),
        (names::MESSAGES_EVICTED, counters.messages_evicted),
        (names::DEAD_LETTERS_EVICTED, counters.dead_letters_evicted),
        (
            names::INHIBITION_SOURCES_DROPPED,
            counters.inhibition_sources_dropped,
        ),
        (names::REPEATS_UNTRACKED, counters.repeats_untracked),
        (names::EXECS_EVICTED, counters.execs_evicted),
        (names::DEAD_LETTERS, replicated.dead_letters as u64),
        (names::AGENT_LIMIT_EXCEEDED, replicated.agent_limit_exceeded),
        (names::IMBALANCE, replicated.imbalance),
    ] {
        exposition.single(family, value);
    }
}

/// Writes the replicated counters and gauges that have one label.
fn write_labeled_counters(exposition: &mut Exposition, replicated: &ReplicatedCounters) {
    let counters = &replicated.counters;
    let outcomes = [("notified", counters.notified)]
        .into_iter()
        .chain(counters.suppressed());
    exposition.by_label(names::OUTCOMES, "outcome", outcomes);
    exposition.by_label(
        names::REJECTED_BATCHES,
        "reason",
        counters.rejected_batches(),
    );

    let silences = replicated
        .silences
        .iter()
        .map(|(state, count)| (state.name(), count));
    exposition.by_label(names::ALERTMANAGER_SILENCES, "state", silences);

    // Falco alerts never resolve, so there's no `resolved` sample.
    exposition.by_label(
        names::ALERTMANAGER_RECEIVED,
        "status",
        [("firing", counters.accepted)],
    );

    let incidents = replicated
        .incidents
        .iter()
        .map(|(status, count)| (status.name(), count));
    exposition.by_label(names::INCIDENTS, "status", incidents);

    let agents = replicated
        .agents
        .iter()
        .map(|(state, count)| (state.name(), count));
    exposition.by_label(names::AGENTS, "state", agents);

    let coverage = replicated.coverage;
    let hosts = [
        ("protected", coverage.protected),
        ("unprotected", coverage.expected - coverage.protected),
    ];
    exposition.by_label(names::HOSTS, "state", hosts);

    let dropped = counters
        .dropped
        .iter()
        .map(|(reason, dropped)| (reason.as_ref(), dropped));
    exposition.by_label(names::AGENT_ALERTS_DROPPED, "reason", dropped);

    // Export 0 for reasons that haven't occurred, because Prometheus needs a previous sample to
    // detect an increase.
    let failed = FailureReason::ALL.map(|reason| {
        let count = counters.failed.get(&reason).copied().unwrap_or_default();
        (reason.name(), count)
    });
    exposition.by_label(names::NOTIFICATIONS_FAILED, "reason", failed);
}

fn write_pending_notifications(exposition: &mut Exposition, replicated: &ReplicatedCounters) {
    let mut samples = exposition.family(names::NOTIFICATIONS_PENDING);
    for backlog in &replicated.backlogs {
        samples.sample(
            &[("receiver", &backlog.receiver), ("state", "pending")],
            backlog.pending,
        );
        samples.sample(
            &[("receiver", &backlog.receiver), ("state", "sending")],
            backlog.sending,
        );
    }

    let mut samples = exposition.family(names::OLDEST_PENDING);
    for backlog in &replicated.backlogs {
        samples.sample(
            &[("receiver", &backlog.receiver)],
            seconds(backlog.oldest_at.0),
        );
    }
}

/// Writes the term, the leader and the log indexes. The leader ID is 0 if there's
/// no leader. Other unknown values are omitted.
fn write_raft(exposition: &mut Exposition, status: &ClusterStatus) {
    for (family, value) in [
        (names::RAFT_TERM, Some(status.term)),
        (
            names::RAFT_HAS_LEADER,
            Some(u64::from(status.leader.is_some())),
        ),
        (names::RAFT_LEADER, Some(status.leader.unwrap_or(0))),
        (names::RAFT_LAST_LOG, status.last_log_index),
        (names::RAFT_APPLIED, status.applied_index),
    ] {
        if let Some(value) = value {
            exposition.single(family, value);
        }
    }
    if let Some(last_contact_ms) = status.last_quorum_contact_ms {
        exposition.single(names::RAFT_LAST_QUORUM_CONTACT, seconds(last_contact_ms));
    }
}

/// Writes this member's component, log, peer, backup and disk metrics. Each component has one
/// sample per state, set to 1 for the current state. A missing backup timestamp is 0.
fn write_health(exposition: &mut Exposition, health: &Health) {
    let mut states = exposition.family(names::COMPONENT_STATE);
    for component in health.components() {
        for state in tiercel_health::State::ALL {
            states.sample(
                &[("component", &component.name), ("state", state.name())],
                u8::from(component.state == state),
            );
        }
    }

    exposition.single(names::QUARANTINED, u8::from(health.quarantine.is_some()));
    exposition.single(names::RAFT_LOG_BYTES, health.log_bytes);

    write_peers(exposition, health);

    if let Some(backups) = &health.backups {
        let succeeded_at = backups.succeeded_at.unwrap_or_default();
        exposition.single(names::BACKUP_INTERVAL, seconds(backups.interval_ms));
        exposition.single(names::BACKUP_SUCCEEDED_AT, seconds(succeeded_at.0));
    }
    if let Some(disk) = health.disk {
        exposition.single(names::DISK_FREE, disk.free_bytes);
        exposition.single(names::DISK_TOTAL, disk.total_bytes);
    }
}

/// Writes the latest probe result for each peer.
fn write_peers(exposition: &mut Exposition, health: &Health) {
    let peers: Vec<_> = health
        .peers
        .iter()
        .map(|(id, peer)| (id.to_string(), peer))
        .collect();

    let mut reachable = exposition.family(names::RAFT_PEER_REACHABLE);
    for (id, peer) in &peers {
        reachable.sample(&[("member", id)], u8::from(peer.response.is_ok()));
    }
    let responsive: Vec<_> = peers
        .iter()
        .filter(|(_, peer)| peer.response.is_ok())
        .collect();

    let mut round_trips = exposition.family(names::RAFT_PEER_ROUND_TRIP);
    for (id, peer) in &responsive {
        round_trips.sample(&[("member", id)], peer.round_trip.as_secs_f64());
    }

    let mut clock_skews = exposition.family(names::RAFT_PEER_CLOCK_SKEW);
    for (id, peer) in &responsive {
        let sign = if peer.clock_skew_ms < 0 { -1.0 } else { 1.0 };
        clock_skews.sample(
            &[("member", id)],
            sign * seconds(peer.clock_skew_ms.unsigned_abs()),
        );
    }
}

fn write_config(exposition: &mut Exposition, status: &ConfigStatus) {
    exposition.single(
        names::CONFIG_RELOAD_SUCCESSFUL,
        u8::from(status.file_errors.is_empty() && status.shared_file_errors.is_empty()),
    );
    exposition.single(names::CONFIG_ERRORS, status.version_errors.len());
}

/// Writes this member's delivery attempts and latencies by receiver.
fn write_attempts(exposition: &mut Exposition, receivers: &Receivers) {
    let mut attempts = exposition.family(names::NOTIFICATION_ATTEMPTS);
    for (name, notifier) in receivers.notifiers() {
        let stats = notifier.stats();
        let outcomes = [
            ("delivered", stats.delivered),
            ("retryable", stats.retryable),
            ("permanent", stats.permanent),
        ];
        for (outcome, count) in outcomes {
            attempts.sample(
                &[
                    ("receiver", name),
                    ("kind", receivers.kind(name)),
                    ("outcome", outcome),
                ],
                count,
            );
        }
    }

    let mut latency = exposition.family(names::NOTIFICATION_LATENCY);
    for (name, notifier) in receivers.notifiers() {
        latency.histogram(&[("receiver", name)], &notifier.stats().latency_seconds);
    }
}

/// Writes each archive's alert outcomes and lag.
fn write_archives(
    exposition: &mut Exposition,
    receivers: &Receivers,
    replicated: &ReplicatedCounters,
) {
    let progress = |name| replicated.archives.get(name).copied().unwrap_or_default();
    let mut alerts = exposition.family(names::ARCHIVE_ALERTS);
    for (name, _) in receivers.archives() {
        let ArchiveProgress {
            archived,
            rejected,
            missed,
            ..
        } = progress(name);
        for (result, count) in [
            ("archived", archived),
            ("rejected", rejected),
            ("missed", missed),
        ] {
            alerts.sample(&[("receiver", name), ("result", result)], count);
        }
    }

    let mut lag = exposition.family(names::ARCHIVE_LAG);
    for (name, _) in receivers.archives() {
        lag.sample(
            &[("receiver", name)],
            progress(name).lag(replicated.counters.accepted),
        );
    }
}

fn write_history(exposition: &mut Exposition, stats: &HistoryStats) {
    for (family, value) in [
        (names::HISTORY_BYTES, stats.totals.bytes),
        (names::HISTORY_MISSING, stats.totals.missing),
        (names::HISTORY_QUEUED, stats.queued_alerts as u64),
        (names::HISTORY_DROPPED, stats.dropped_alerts),
        (names::HISTORY_CACHE_EVICTED, stats.cache_evictions),
        (names::SERIES_OVERFLOW, stats.overflow_series_alerts),
    ] {
        exposition.single(family, value);
    }

    let mut removed = exposition.family(names::HISTORY_REMOVED);
    removed.sample(&[("reason", "expired")], stats.expired_alerts);
    removed.sample(&[("reason", "evicted")], stats.evicted_alerts);
}

fn write_certificate(exposition: &mut Exposition, not_after: SystemTime, now: SystemTime) {
    let remaining_seconds = match not_after.duration_since(now) {
        Ok(remaining) => remaining.as_secs_f64(),
        Err(expired) => -expired.duration().as_secs_f64(),
    };
    exposition.single(names::CERTIFICATE_EXPIRES_IN, remaining_seconds.round());
}

#[expect(
    clippy::cast_precision_loss,
    reason = "an f64 holds Unix milliseconds exactly for 285,000 years"
)]
fn seconds(milliseconds: u64) -> f64 {
    milliseconds as f64 / 1000.0
}

#[cfg(test)]
impl Metrics {
    pub(crate) fn fake(
        cluster: &Arc<tiercel_api::testing::FakeCluster>,
        history: Arc<History>,
        receivers: tiercel_notify::Receivers,
    ) -> Self {
        let recorder = build_recorder();
        let _guard = metrics::set_default_local_recorder(&recorder);
        Self {
            recorder: recorder.handle(),
            view: cluster.clone(),
            history,
            config: tiercel_aggregator_config::SharedConfig {
                receivers,
                ..tiercel_state::Route::root("audit".into(), Vec::new()).into()
            }
            .into(),
            inputs: Arc::default(),
            credentials: None,
            cluster: None,
            scrape_lock: Arc::default(),
        }
    }
}
