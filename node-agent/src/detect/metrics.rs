//! Detection metrics.
//!
//! The counters add up as follows:
//! - events received = evaluated + out of scope + only used to update state
//! - alerts raised = spooled + dropped from the uplink queue + still queued, if there is an uplink

use std::collections::{BTreeMap, HashMap};

use metrics::{Counter, Gauge, Label};
use tiercel_agent_host::metrics::{counter, counter_with, gauge_with};
use tiercel_alert::{Alert, Text};
use tiercel_detection::correlation::CorrelationCounters;

use super::detector::{DetectCounters, Detector};

/// Metrics for enrichment, rule evaluation and alerting.
#[derive(Debug)]
pub(super) struct DetectMetrics {
    /// Exported under both our metric name and the name that Falco's dashboard uses.
    received: [Counter; 2],
    evaluated: Counter,
    out_of_scope: Counter,
    state_only: Counter,
    audit_events: Counter,
    delayed: Counter,
    without_metadata: Counter,
    hash_timeouts: Counter,
    out_of_order: Counter,
    correlations: BTreeMap<Text, CorrelationMetrics>,
    alerts: Counter,
    alerts_by_rule: HashMap<Text, Counter>,
    /// Alerts dropped because the uplink stopped.
    pub(super) alerts_dropped: Counter,
}

#[derive(Debug)]
struct CorrelationMetrics {
    /// In the same order as [`CORRELATION_COUNTERS`].
    counters: [Counter; 3],
    bytes: Gauge,
}

const CORRELATION_COUNTERS: [(&str, &str); 3] = [
    (
        "tiercel_agent_correlation_hits_total",
        "Events that matched a step, by correlation.",
    ),
    (
        "tiercel_agent_correlation_evicted_total",
        "Partial matches evicted because the rules.correlation_memory limit was reached.",
    ),
    (
        "tiercel_agent_correlation_missing_key_total",
        "Step matches ignored because a `by` or `distinct` field was missing.",
    ),
];

impl CorrelationMetrics {
    fn new(correlation: &str) -> Self {
        let labels = || vec![Label::new("correlation", correlation.to_owned())];
        Self {
            counters: CORRELATION_COUNTERS
                .map(|(name, description)| counter_with(name, description, labels())),
            bytes: gauge_with(
                "tiercel_agent_correlation_bytes",
                "Memory used by partial matches.",
                labels(),
            ),
        }
    }

    fn add(&self, counters: CorrelationCounters) {
        let counts = [counters.hits, counters.evicted, counters.missing_key];
        for (counter, count) in self.counters.iter().zip(counts) {
            counter.increment(count);
        }
        self.bytes.set(counters.bytes as f64);
    }
}

impl Default for DetectMetrics {
    fn default() -> Self {
        Self {
            received: [
                "tiercel_agent_events_received_total",
                "falcosecurity_falco_n_evts_total",
            ]
            .map(|name| counter(name, "Events received from the BPF programs.")),
            evaluated: counter(
                "tiercel_agent_events_evaluated_total",
                "Events evaluated against the rules.",
            ),
            out_of_scope: counter(
                "tiercel_agent_events_out_of_scope_total",
                "Events from processes outside capture.scope.",
            ),
            state_only: counter(
                "tiercel_agent_events_state_only_total",
                "Events that only updated the process table, or that no rule reads.",
            ),
            audit_events: counter(
                "tiercel_agent_audit_events_evaluated_total",
                "Kubernetes audit events evaluated against the rules.",
            ),
            delayed: counter(
                "tiercel_agent_container_events_delayed_total",
                "Events delayed while waiting for container metadata.",
            ),
            without_metadata: counter(
                "tiercel_agent_container_events_without_metadata_total",
                "Events evaluated without container metadata because containers.metadata_timeout expired.",
            ),
            hash_timeouts: counter(
                "tiercel_agent_hash_timeouts_total",
                "Alerts and events processed without a hash because it was not ready in time.",
            ),
            out_of_order: counter(
                "tiercel_agent_correlation_unordered_total",
                "Events correlated out of order because the reordering queue was full.",
            ),
            correlations: BTreeMap::new(),
            alerts: counter(
                "tiercel_agent_alerts_total",
                "Alerts raised, including internal alerts.",
            ),
            alerts_by_rule: HashMap::new(),
            alerts_dropped: counter_with(
                "tiercel_agent_queue_alerts_dropped_total",
                "Alerts dropped before they reached the spool, by reason.",
                &[("reason", "uplink_stopped")],
            ),
        }
    }
}

impl DetectMetrics {
    /// Publishes the detector's cumulative counters.
    pub(super) fn publish(&mut self, detector: &mut Detector) {
        let DetectCounters {
            received,
            evaluated,
            out_of_scope,
            state_only,
            audit_events,
        } = detector.counters();
        for counter in &self.received {
            counter.absolute(received);
        }
        self.evaluated.absolute(evaluated);
        self.out_of_scope.absolute(out_of_scope);
        self.state_only.absolute(state_only);
        self.audit_events.absolute(audit_events);

        let pending = detector.pending_counts();
        self.delayed.absolute(pending.delayed);
        self.without_metadata.absolute(pending.without_metadata);
        self.hash_timeouts.absolute(detector.hash_timeouts());

        tiercel_agent_enrich::publish_metrics(detector.enricher());
        self.out_of_order
            .absolute(detector.engines().out_of_order());
        for (name, counters) in detector.engines().take_correlation_counters() {
            self.correlations
                .entry(name.clone())
                .or_insert_with(|| CorrelationMetrics::new(name))
                .add(counters);
        }
    }

    /// Counts alerts, in total and by rule.
    pub(super) fn count(&mut self, alerts: &[Alert]) {
        self.alerts.increment(alerts.len() as u64);
        for alert in alerts {
            if !self.alerts_by_rule.contains_key(&alert.rule) {
                self.alerts_by_rule
                    .insert(alert.rule.clone(), rule_counter(alert));
            }
            self.alerts_by_rule[&alert.rule].increment(1);
        }
    }

    /// Drops the cached rule and correlation counters so that they're registered again. A reload
    /// can change a rule's priority or tags.
    pub(super) fn rules_changed(&mut self) {
        self.alerts_by_rule.clear();
        std::mem::take(&mut self.correlations)
            .values()
            .for_each(|metrics| metrics.bytes.set(0.0));
    }
}

fn rule_counter(alert: &Alert) -> Counter {
    let mut labels = vec![
        Label::new("rule_name", alert.rule.to_string()),
        Label::new("priority", alert.priority.number().to_string()),
        Label::new("source", alert.source.to_string()),
    ];
    labels.extend(
        alert
            .tags
            .iter()
            .map(|tag| Label::new(format!("tag_{}", sanitize_label_name(tag)), "true")),
    );
    counter_with(
        "falcosecurity_falco_rules_matches_total",
        "Alerts, by rule.",
        labels,
    )
}

/// Replaces the characters that are not allowed in label names.
fn sanitize_label_name(text: &str) -> String {
    text.chars()
        .map(|c| if c.is_ascii_alphanumeric() { c } else { '_' })
        .collect()
}
