//! `/metrics`. All values are read from their owners at scrape time.

mod events;
mod exposition;
mod names;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use tiercel_api::InputStats;
use tiercel_tls::Credentials;

pub(crate) use exposition::CONTENT_TYPE;

use tiercel_aggregator_config::{ConfigStatus, CurrentConfig};
use tiercel_api::{ClusterView, ReplicatedCounters};
use tiercel_history::{History, HistoryStats};
use tiercel_notify::{AttemptStats, LATENCY_BUCKETS_SECONDS, Receivers};
use tiercel_raft::{Cluster, ClusterStatus, Health, Role, WRITE_BUCKETS_SECONDS};
use tiercel_state::{ArchiveProgress, FailureReason, UnixMillis};

use crate::ingest::{AlertSubmitter, IngestStats, MemorySpool};
use exposition::Exposition;

/// Sources of the metrics.
#[derive(Clone)]
pub struct Metrics {
    /// State and health of the cluster.
    pub view: Arc<dyn ClusterView>,
    pub history: Arc<History>,
    /// The current configuration, with the receivers.
    pub config: CurrentConfig,
    /// Requests to the HTTP input.
    pub inputs: Arc<InputStats>,
    /// Alerts from the HTTP input that wait for the cluster.
    pub spool: Option<MemorySpool>,
    /// Ingestion from agents.
    pub submitter: Option<AlertSubmitter>,
    pub credentials: Option<Credentials>,
    /// Decides which member exports the counters that dashboards of Falco add up.
    pub cluster: Option<Cluster>,
}

impl std::fmt::Debug for Metrics {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Metrics")
    }
}

impl Metrics {
    /// Returns the metrics in the Prometheus text format. `target` is the address that the client has requested.
    pub async fn scrape(&self, target: &str) -> String {
        let has_events = match &self.cluster {
            Some(cluster) => cluster.claim_export(target).await,
            None => true,
        };
        self.render(has_events)
    }

    fn render(&self, has_events: bool) -> String {
        let mut exposition = Exposition::default();
        let status = self.view.status();
        let sums = self.view.replicated_counters();
        let history = self.history.stats();
        let series = self.history.series();
        exposition
            .family(names::BUILD_INFO)
            .sample(&[("version", env!("CARGO_PKG_VERSION"))], 1);
        exposition
            .family(names::EXPORTS_EVENTS)
            .sample(&[], u8::from(has_events));
        events::write(&mut exposition, if has_events { &series } else { &[] });
        write_sums(&mut exposition, &sums);
        write_pending(&mut exposition, &sums);
        write_raft(&mut exposition, &status);
        write_health(&mut exposition, &self.view.health());
        write_config(&mut exposition, &self.config.status());
        write_attempts(&mut exposition, &self.config.get().receivers);
        write_archives(&mut exposition, &self.config.get().receivers, &sums);
        write_inputs(&mut exposition, &self.inputs);
        if let Some(spool) = &self.spool {
            exposition
                .family(names::INPUT_PENDING_BYTES)
                .sample(&[], spool.pending_bytes());
        }
        if let Some(submitter) = &self.submitter {
            write_ingest(&mut exposition, &submitter.stats());
        }
        write_history(&mut exposition, &history, series.len());
        if let Some(credentials) = &self.credentials {
            write_certificate(&mut exposition, credentials.not_after(), SystemTime::now());
            let mut rejected = exposition.family(names::CONNECTIONS_REJECTED);
            for (reason, connections) in credentials.rejections().totals() {
                rejected.sample(&[("reason", reason)], connections);
            }
        }
        exposition.finish()
    }
}

fn write_sums(exposition: &mut Exposition, sums: &ReplicatedCounters) {
    let counters = &sums.counters;
    for (family, value) in [
        (names::ACCEPTED, counters.accepted),
        (names::RETRANSMITTED, counters.retransmitted),
        (names::INVALID, counters.invalid),
        (names::ALERTMANAGER_INVALID, counters.invalid),
        (
            names::ACKED_BY_PREVIOUS_CLUSTER,
            counters.acked_by_previous_cluster,
        ),
        (names::PRODUCERS_EXPIRED, counters.producers_expired),
        (names::FINDINGS_EVICTED, counters.findings_evicted),
        (
            names::TRACKED_FINDINGS_EVICTED,
            counters.tracked_findings_evicted,
        ),
        (names::INCIDENTS_OPENED, counters.incidents),
        (names::INCIDENTS_EVICTED, counters.incidents_evicted),
        (names::NOTIFICATIONS, counters.notifications),
        (names::DELIVERED, counters.delivered),
        (names::COALESCED, counters.coalesced),
        (names::CANCELLED, counters.cancelled),
        (names::RESENT, counters.resent),
        (names::MESSAGES_EVICTED, counters.messages_evicted),
        (names::DEAD_LETTERS_EVICTED, counters.dead_letters_evicted),
        (names::GROUP_LIMIT_REACHED, counters.group_limit_reached),
        (
            names::INHIBITION_SOURCES_EVICTED,
            counters.inhibition_sources_evicted,
        ),
        (names::GROUPS, sums.groups as u64),
        (names::DEAD_LETTERS, sums.dead_letters as u64),
        (names::AGENTS_REJECTED, sums.agents_rejected),
        (names::RETRIES, counters.retries),
        (names::RESULT_UNKNOWN, counters.result_unknown),
        (names::IMBALANCE, sums.imbalance),
    ] {
        exposition.family(family).sample(&[], value);
    }
    let mut write = |family, label, values: &[(&str, u64)]| {
        let mut samples = exposition.family(family);
        values
            .iter()
            .for_each(|(name, value)| samples.sample(&[(label, name)], value));
    };
    let outcomes: Vec<_> = [("notified", counters.notified)]
        .into_iter()
        .chain(counters.suppressed())
        .collect();
    write(names::OUTCOMES, "outcome", &outcomes);
    write(
        names::REJECTED_BATCHES,
        "reason",
        &counters.rejected_batches(),
    );
    write(names::ROUTED, "outcome", &counters.routed_by_outcome());
    let silences: Vec<(&str, u64)> = sums
        .silences
        .iter()
        .map(|(state, count)| (state.name(), *count as u64))
        .collect();
    write(names::SILENCES, "state", &silences);
    write(names::ALERTMANAGER_SILENCES, "state", &silences);
    // Alerts of Falco have no end, so none is resolved.
    write(
        names::ALERTMANAGER_RECEIVED,
        "status",
        &[("firing", counters.accepted)],
    );
    for (family, counts) in [
        (names::FINDINGS, &sums.findings),
        (names::INCIDENTS, &sums.incidents),
    ] {
        write(
            family,
            "status",
            &Vec::from_iter(
                counts
                    .iter()
                    .map(|(status, count)| (status.name(), *count as u64)),
            ),
        );
    }
    let agents: Vec<(&str, u64)> = sums
        .agents
        .iter()
        .map(|(state, count)| (state.name(), *count as u64))
        .collect();
    write(names::AGENTS, "state", &agents);
    let dropped: Vec<(&str, u64)> = counters
        .dropped
        .iter()
        .map(|(reason, dropped)| (reason.as_ref(), *dropped))
        .collect();
    write(names::AGENT_ALERTS_DROPPED, "reason", &dropped);
    // Includes zeros: Prometheus only detects an increase if there was a sample before.
    let failed = FailureReason::ALL.map(|reason| {
        (
            reason.name(),
            counters.failed.get(&reason).copied().unwrap_or_default(),
        )
    });
    write(names::FAILED, "reason", &failed);
}

fn write_pending(exposition: &mut Exposition, sums: &ReplicatedCounters) {
    let mut samples = exposition.family(names::PENDING);
    for backlog in &sums.backlogs {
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
    for backlog in &sums.backlogs {
        samples.sample(
            &[("receiver", &backlog.receiver)],
            seconds(backlog.oldest_at.0),
        );
    }
}

fn write_raft(exposition: &mut Exposition, status: &ClusterStatus) {
    let mut roles = exposition.family(names::RAFT_ROLE);
    for role in [
        Role::Leader,
        Role::Follower,
        Role::Candidate,
        Role::Learner,
        Role::Stopping,
    ] {
        roles.sample(&[("role", role.name())], u8::from(status.role == role));
    }
    let voters = status
        .members
        .iter()
        .filter(|member| member.is_voter)
        .count();
    let mut members = exposition.family(names::RAFT_MEMBERS);
    members.sample(&[("voter", "true")], voters);
    members.sample(&[("voter", "false")], status.members.len() - voters);
    for (family, value) in [
        (names::RAFT_TERM, Some(status.term)),
        (
            names::RAFT_HAS_LEADER,
            Some(u64::from(status.leader.is_some())),
        ),
        (names::RAFT_LEADER, Some(status.leader.unwrap_or(0))),
        (names::RAFT_LAST_LOG, status.last_log_index),
        (names::RAFT_APPLIED, status.applied_index),
        (names::RAFT_SNAPSHOT, status.snapshot_index),
    ] {
        value
            .into_iter()
            .for_each(|value| exposition.family(family).sample(&[], value));
    }
    if let Some(last_contact_ms) = status.last_quorum_contact_ms {
        exposition
            .family(names::RAFT_LAST_QUORUM_CONTACT)
            .sample(&[], seconds(last_contact_ms));
    }
    let mut matched = exposition.family(names::RAFT_MATCH_INDEX);
    for member in &status.members {
        let index = member.match_index.into_iter();
        index.for_each(|index| matched.sample(&[("member", &member.node.to_string())], index));
    }
}

fn write_health(exposition: &mut Exposition, health: &Health) {
    let mut states = exposition.family(names::COMPONENT_STATE);
    for component in &health.components {
        for state in tiercel_health::State::ALL {
            states.sample(
                &[("component", &component.name), ("state", state.name())],
                u8::from(component.state == state),
            );
        }
    }
    exposition
        .family(names::QUARANTINED)
        .sample(&[], u8::from(health.quarantine.is_some()));
    exposition
        .family(names::RAFT_LEADER_CHANGES)
        .sample(&[], health.leader_changes);
    exposition
        .family(names::RAFT_PROPOSALS_FAILED)
        .sample(&[], health.proposals_failed);
    exposition
        .family(names::RAFT_LOG_BYTES)
        .sample(&[], health.log_bytes);
    let writes = &health.writes;
    let mut took = exposition.family(names::RAFT_LOG_FSYNC);
    took.histogram(
        &[],
        &WRITE_BUCKETS_SECONDS,
        &writes.at_most,
        writes.writes,
        writes.seconds_total,
    );
    let peers: Vec<_> = health
        .peers
        .iter()
        .map(|(node, peer)| (node.to_string(), peer))
        .collect();
    let mut reachable = exposition.family(names::RAFT_PEER_REACHABLE);
    for (node, peer) in &peers {
        reachable.sample(&[("member", node)], u8::from(peer.response.is_ok()));
    }
    let answering: Vec<_> = peers
        .iter()
        .filter(|(_, peer)| peer.response.is_ok())
        .collect();
    let mut round_trips = exposition.family(names::RAFT_PEER_ROUND_TRIP);
    for (node, peer) in &answering {
        round_trips.sample(&[("member", node)], peer.round_trip.as_secs_f64());
    }
    let mut clocks = exposition.family(names::RAFT_PEER_CLOCK);
    for (node, peer) in &answering {
        let sign = if peer.clock_skew_ms < 0 { -1.0 } else { 1.0 };
        clocks.sample(
            &[("member", node)],
            sign * seconds(peer.clock_skew_ms.unsigned_abs()),
        );
    }
    if let Some(backups) = &health.backups {
        let moment = |at: Option<UnixMillis>| seconds(at.unwrap_or_default().0);
        let failed_at = backups.failure.as_ref().map(|failure| failure.at);
        exposition
            .family(names::BACKUP_INTERVAL)
            .sample(&[], seconds(backups.every_ms));
        exposition
            .family(names::BACKUP_SUCCEEDED)
            .sample(&[], moment(backups.succeeded_at));
        exposition
            .family(names::BACKUP_FAILED)
            .sample(&[], moment(failed_at));
    }
    if let Some(disk) = health.disk {
        exposition
            .family(names::DISK_FREE)
            .sample(&[], disk.free_bytes);
        exposition
            .family(names::DISK_TOTAL)
            .sample(&[], disk.total_bytes);
    }
}

fn write_config(exposition: &mut Exposition, status: &ConfigStatus) {
    exposition
        .family(names::CONFIG_VERSION)
        .sample(&[], status.version);
    exposition
        .family(names::CONFIG_RELOAD_SUCCESSFUL)
        .sample(&[], u8::from(status.file_errors.is_empty()));
    exposition
        .family(names::CONFIG_ERRORS)
        .sample(&[], status.errors.len());
}

fn write_attempts(exposition: &mut Exposition, receivers: &Receivers) {
    let mut attempts = exposition.family(names::ATTEMPTS);
    for (name, notifier) in receivers.iter() {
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
    let mut took = exposition.family(names::LATENCY);
    for (name, notifier) in receivers.iter() {
        let stats = notifier.stats();
        let labels = [("receiver", name)];
        took.histogram(
            &labels,
            &LATENCY_BUCKETS_SECONDS,
            &stats.at_most,
            stats.attempts(),
            stats.seconds_total,
        );
    }
    let mut by_kind: BTreeMap<&str, AttemptStats> = BTreeMap::new();
    for (name, notifier) in receivers.iter() {
        by_kind
            .entry(receivers.kind(name))
            .or_default()
            .add(&notifier.stats());
    }
    let mut outputs = exposition.family(names::SIDEKICK_OUTPUTS);
    for (kind, stats) in &by_kind {
        outputs.sample(&[("destination", kind), ("status", "ok")], stats.delivered);
        outputs.sample(
            &[("destination", kind), ("status", "error")],
            stats.failed(),
        );
    }
    let mut attempts = exposition.family(names::ALERTMANAGER_NOTIFICATIONS);
    by_kind
        .iter()
        .for_each(|(kind, stats)| attempts.sample(&[("integration", kind)], stats.attempts()));
    let mut failed = exposition.family(names::ALERTMANAGER_FAILED);
    by_kind
        .iter()
        .for_each(|(kind, stats)| failed.sample(&[("integration", kind)], stats.failed()));
    let mut took = exposition.family(names::ALERTMANAGER_LATENCY);
    for (kind, stats) in &by_kind {
        let labels = [("integration", *kind)];
        took.histogram(
            &labels,
            &LATENCY_BUCKETS_SECONDS,
            &stats.at_most,
            stats.attempts(),
            stats.seconds_total,
        );
    }
}

fn write_archives(exposition: &mut Exposition, receivers: &Receivers, sums: &ReplicatedCounters) {
    let progress = |name| sums.archives.get(name).copied().unwrap_or_default();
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
            progress(name).lag(sums.counters.accepted),
        );
    }
}

fn write_inputs(exposition: &mut Exposition, inputs: &InputStats) {
    let mut samples = exposition.family(names::SIDEKICK_INPUTS);
    samples.sample(
        &[("source", "requests"), ("status", "accepted")],
        inputs.accepted(),
    );
    samples.sample(
        &[("source", "requests"), ("status", "rejected")],
        inputs.rejected(),
    );
    let mut samples = exposition.family(names::INPUT_REJECTED);
    for (reason, alerts) in inputs.rejected_alerts() {
        samples.sample(&[("reason", reason)], alerts);
    }
    exposition
        .family(names::INPUT_CORRECTED)
        .sample(&[], inputs.corrected_alerts());
}

fn write_ingest(exposition: &mut Exposition, stats: &IngestStats) {
    for (family, value) in [
        (names::INGEST_STREAMS, stats.streams),
        (names::INGEST_BATCHES, stats.batches),
        (names::INGEST_PROPOSALS, stats.proposals),
        (names::INGEST_PROPOSED, stats.proposed_items),
        (names::INGEST_ACKED, stats.acked),
        (names::INGEST_PENDING_BYTES, stats.pending_bytes),
        (names::INGEST_HEARTBEATS_DROPPED, stats.heartbeats_dropped),
        (names::INGEST_REPLACED_HOSTNAMES, stats.replaced_hostnames),
        (
            names::NO_QUORUM_NOTIFICATIONS,
            stats.no_quorum_notifications,
        ),
    ] {
        exposition.family(family).sample(&[], value);
    }
    let mut deferred = exposition.family(names::INGEST_DEFERRED);
    let other = stats.deferred.saturating_sub(stats.busy + stats.unknown);
    for (reason, count) in [
        ("busy", stats.busy),
        ("unknown_outcome", stats.unknown),
        ("other", other),
    ] {
        deferred.sample(&[("reason", reason)], count);
    }
}

fn write_history(exposition: &mut Exposition, stats: &HistoryStats, series: usize) {
    for (family, value) in [
        (names::HISTORY_ALERTS, stats.totals.records),
        (names::HISTORY_BYTES, stats.totals.bytes),
        (names::HISTORY_MISSING, stats.totals.missing),
        (names::HISTORY_QUEUED, stats.queued_records as u64),
        (names::HISTORY_DROPPED, stats.dropped_records),
        (names::HISTORY_CACHE_EVICTED, stats.cache_evictions),
        (names::HISTORY_ERRORS, stats.write_errors),
        (names::SERIES, series as u64),
        (names::SERIES_OVERFLOW, stats.overflow_series_alerts),
    ] {
        exposition.family(family).sample(&[], value);
    }
    let mut removed = exposition.family(names::HISTORY_REMOVED);
    removed.sample(&[("reason", "expired")], stats.expired_records);
    removed.sample(&[("reason", "evicted")], stats.evicted_records);
    if let Some(head) = stats.totals.head {
        exposition
            .family(names::HISTORY_NEWEST)
            .sample(&[], seconds(head.received_at.0));
    }
}

fn write_certificate(exposition: &mut Exposition, not_after: SystemTime, now: SystemTime) {
    let unix = |moment: SystemTime| {
        moment
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs_f64()
    };
    exposition
        .family(names::CERTIFICATE_EXPIRATION)
        .sample(&[], unix(not_after));
    exposition
        .family(names::CERTIFICATE_EXPIRY)
        .sample(&[], (unix(not_after) - unix(now)).round());
}

#[expect(
    clippy::cast_precision_loss,
    reason = "milliseconds since 1970 fit a double for 285,000 years"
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
        Self {
            view: cluster.clone(),
            history,
            config: tiercel_aggregator_config::SharedConfig {
                receivers,
                ..tiercel_state::Route::root("audit".into(), Vec::new()).into()
            }
            .into(),
            inputs: Arc::default(),
            spool: None,
            submitter: None,
            credentials: None,
            cluster: None,
        }
    }
}
