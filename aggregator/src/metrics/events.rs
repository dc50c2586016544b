//! Alert counters that are compatible with falco-exporter and falcosidekick.

use std::collections::BTreeMap;

use tiercel_history::{SeriesCount, SeriesLabels};

use super::exposition::Exposition;
use super::names;

/// The hostname that falcosidekick uses for alerts without one.
const UNKNOWN_HOSTNAME: &str = "unknown";

pub(super) fn write(exposition: &mut Exposition, series: &[(SeriesLabels, SeriesCount)]) {
    write_falco_exporter(exposition, series);
    write_falcosidekick(exposition, series);
}

fn write_falco_exporter(exposition: &mut Exposition, series: &[(SeriesLabels, SeriesCount)]) {
    let mut samples = exposition.family(names::FALCO_EVENTS);
    for (labels, count) in series {
        let labels = [
            ("hostname", labels.hostname.as_str()),
            ("k8s_ns_name", labels.k8s_ns_name.as_str()),
            ("k8s_pod_name", labels.k8s_pod_name.as_str()),
            ("priority", &labels.priority.to_string()),
            ("rule", labels.rule.as_str()),
            ("source", labels.source.as_str()),
            ("tags", labels.tags.as_str()),
        ];
        samples.sample(&labels, count.alerts);
    }
}

fn write_falcosidekick(exposition: &mut Exposition, series: &[(SeriesLabels, SeriesCount)]) {
    // falcosidekick has no tags label, so merge series that differ only in their tags.
    let mut sums: BTreeMap<SeriesLabels, u64> = BTreeMap::new();
    for (labels, count) in series {
        let without_tags = SeriesLabels {
            tags: String::new(),
            ..labels.clone()
        };
        *sums.entry(without_tags).or_default() += count.alerts;
    }

    let mut samples = exposition.family(names::SIDEKICK_EVENTS);
    for (labels, alerts) in sums {
        let hostname = if labels.hostname.is_empty() {
            UNKNOWN_HOSTNAME
        } else {
            labels.hostname.as_str()
        };

        // falcosidekick exports the priority both as a number on its own scale and as a name.
        let labels = [
            ("hostname", hostname),
            ("k8s_ns_name", labels.k8s_ns_name.as_str()),
            ("k8s_pod_name", labels.k8s_pod_name.as_str()),
            ("priority", &sidekick_priority(labels.priority).to_string()),
            ("priority_raw", &labels.priority().name().to_lowercase()),
            ("rule", labels.rule.as_str()),
            ("source", labels.source.as_str()),
        ];
        samples.sample(&labels, alerts);
    }
}

/// Converts a Falco priority (0 is emergency, 7 is debug) to falcosidekick's scale (8 is emergency,
/// 1 is debug).
fn sidekick_priority(falco_priority: u8) -> u8 {
    8_u8.saturating_sub(falco_priority)
}
