//! Alert counters, with the same labels as Falco's exporters.
//!
//! Label values come from alerts, and short-lived pods constantly add new ones. To bound
//! cardinality, the number of series is capped and idle series expire.

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};
use tiercel_alert::Priority;
use tiercel_proto::view::AlertView;
use tiercel_state::{ArchiveCursor, UnixMillis};

use crate::HistoryError;

/// The name of the file that stores the counters. It's in the same directory as the history's
/// segment files.
pub(crate) const FILE_NAME: &str = "series";

/// The maximum number of fully labeled series. Prometheus easily handles this many per target, and
/// a scrape stays under about 4 MiB.
const SERIES_MAX: usize = 10_000;

/// The maximum number of series, including overflow series. Overflow series are created once
/// [`SERIES_MAX`] is reached, and keep only the rule, priority and source labels.
const SERIES_WITH_OVERFLOW_MAX: usize = 12_000;

/// How long a series can go without alerts before it expires. If it reappears, Prometheus sees a
/// counter reset.
const SERIES_IDLE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// The placeholder for the label values that an overflow series doesn't keep.
pub const OTHER: &str = "other";

/// The labels that identify a series. Missing values are empty strings.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SeriesLabels {
    pub rule: String,
    /// The rule's syslog severity.
    pub priority: u8,
    pub hostname: String,
    pub source: String,
    /// Kubernetes namespace.
    pub k8s_ns_name: String,
    /// Kubernetes pod.
    pub k8s_pod_name: String,
    /// The rule's tags, formatted as `,a,b,` so that a regex can match `,a,`.
    pub tags: String,
}

impl SeriesLabels {
    /// The priority as an enum.
    pub fn priority(&self) -> Priority {
        Priority::from_number(self.priority).unwrap_or(Priority::Debug)
    }

    fn into_overflow(self) -> Self {
        let other = || OTHER.to_owned();
        Self {
            hostname: other(),
            k8s_ns_name: other(),
            k8s_pod_name: other(),
            tags: other(),
            ..self
        }
    }

    fn into_catch_all(self) -> Self {
        Self {
            rule: OTHER.to_owned(),
            source: OTHER.to_owned(),
            ..self.into_overflow()
        }
    }
}

/// Truncates a label value. Fields and tags can be arbitrarily long, and all series are saved to
/// disk whenever a segment is written.
fn truncate_label(text: &str) -> String {
    tiercel_alert::truncate(text, tiercel_proto::NAME_BYTES_MAX).to_owned()
}

/// A counter's value and last update time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeriesCount {
    /// Number of alerts.
    pub alerts: u64,
    /// When the last alert was received.
    pub last_at: UnixMillis,
}

/// A bounded set of alert counters.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct SeriesTable {
    pub(crate) counts: HashMap<SeriesLabels, SeriesCount>,
    /// The position of the last alert counted.
    counted_through: ArchiveCursor,
    /// The number of alerts counted in overflow series since startup.
    #[serde(skip)]
    pub(crate) overflow_alerts: u64,
    #[serde(skip)]
    pub(crate) file_bytes: u64,
}

impl SeriesTable {
    /// Loads the counters from a file. They only feed dashboards, so a missing or corrupt file just
    /// resets them to zero. Fails if the file has an unknown format.
    pub(crate) fn read(path: &Path) -> Result<Self, HistoryError> {
        let Ok(bytes) = std::fs::read(path) else {
            return Ok(Self::default());
        };

        let intact = bytes
            .split_last_chunk()
            .filter(|(rest, checksum)| crc32fast::hash(rest).to_le_bytes() == **checksum)
            .and_then(|(rest, _)| postcard::take_from_bytes::<u32>(rest).ok());
        if let Some((format, _)) = intact {
            crate::format::check(format).map_err(|error| HistoryError::file(path, error))?;
        }
        let table = intact.and_then(|(_, table)| postcard::from_bytes(table).ok()).unwrap_or_else(|| {
            tracing::warn!(path = %path.display(), "alert counter file is corrupt; resetting counters to zero");
            Self::default()
        });

        Ok(Self {
            file_bytes: bytes.len() as u64,
            ..table
        })
    }

    pub(crate) fn encode(&mut self, format: u32) -> Vec<u8> {
        let mut bytes = postcard::to_vec(&(format, &*self)).expect("series table should serialize");
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        self.file_bytes = bytes.len() as u64;
        bytes
    }

    /// Increments the counters for `alerts`, which must be in history order. Skips alerts that were
    /// already counted and are being replayed after a crash.
    pub(crate) fn count(&mut self, alerts: &[(ArchiveCursor, AlertView<'_>)]) {
        let first_new = alerts.partition_point(|(cursor, _)| *cursor <= self.counted_through);

        // Aggregate with borrowed keys first, to allocate labels once per series instead of once
        // per alert.
        let mut counts = FxHashMap::<_, SeriesCount>::default();
        for (cursor, alert) in &alerts[first_new..] {
            let values = [
                alert.rule,
                alert.hostname,
                alert.source,
                alert.text("k8s.ns.name"),
                alert.text("k8s.pod.name"),
            ];
            let count = counts
                .entry((values, alert.priority.number(), &alert.tags))
                .or_default();
            count.alerts += 1;
            count.last_at = cursor.received_at;
            self.counted_through = *cursor;
        }

        for ((values, priority, tags), added) in counts {
            let [rule, hostname, source, k8s_ns_name, k8s_pod_name] = values.map(truncate_label);

            let tags = if tags.is_empty() {
                String::new()
            } else {
                truncate_label(&[",", &tags.join(","), ","].concat())
            };
            let labels = SeriesLabels {
                rule,
                priority,
                hostname,
                source,
                k8s_ns_name,
                k8s_pod_name,
                tags,
            };

            let count = match self.counts.get_mut(&labels) {
                Some(count) => count,
                None => {
                    let labels = self.fit_labels(labels, added.alerts);
                    self.counts.entry(labels).or_default()
                }
            };
            count.alerts += added.alerts;
            count.last_at = count.last_at.max(added.last_at);
        }
    }

    /// Returns the labels to use for a new series. If the table is full, replaces some values with
    /// [`OTHER`] and counts the alerts as overflow.
    fn fit_labels(&mut self, labels: SeriesLabels, alerts: u64) -> SeriesLabels {
        if self.has_room_for(&labels, SERIES_MAX) {
            return labels;
        }
        self.overflow_alerts += alerts;
        let labels = labels.into_overflow();
        if self.has_room_for(&labels, SERIES_WITH_OVERFLOW_MAX) {
            labels
        } else {
            labels.into_catch_all()
        }
    }

    fn has_room_for(&self, labels: &SeriesLabels, series_max: usize) -> bool {
        self.counts.len() < series_max || self.counts.contains_key(labels)
    }

    /// Removes series that have been idle for longer than [`SERIES_IDLE_MAX`].
    pub(crate) fn remove_idle(&mut self, now: UnixMillis) {
        self.counts.retain(|_, count| {
            Duration::from_millis(now.since_ms(count.last_at)) <= SERIES_IDLE_MAX
        });
    }
}

#[cfg(test)]
mod tests {
    use tiercel_alert::FieldValue;
    use tiercel_proto::view::ValueView;

    use super::*;

    fn count(table: &mut SeriesTable, at: UnixMillis, rule: &str, pod: &str) {
        let alert = AlertView {
            time: 1,
            rule,
            priority: Priority::Notice,
            source: "syscall",
            hostname: "web-1",
            output: "",
            fields: vec![
                ("k8s.ns.name", ValueView::Other(FieldValue::Missing)),
                ("k8s.pod.name", ValueView::Text(pod)),
            ],
            tags: vec!["a", "b"],
        };
        table.count(&[(
            ArchiveCursor {
                received_at: at,
                ..ArchiveCursor::default()
            },
            alert,
        )]);
    }

    #[test]
    fn uses_falco_exporter_labels_and_skips_replayed_alerts() {
        let expected = SeriesLabels {
            rule: "Shell".to_owned(),
            priority: 5,
            hostname: "web-1".to_owned(),
            source: "syscall".to_owned(),
            k8s_ns_name: String::new(),
            k8s_pod_name: "web-0".to_owned(),
            tags: ",a,b,".to_owned(),
        };

        // Count two alerts, then replay them to simulate crash recovery.
        let mut table = SeriesTable::default();
        [1, 2, 1, 2]
            .into_iter()
            .for_each(|at| count(&mut table, UnixMillis(at), "Shell", "web-0"));
        assert_eq!(
            table.counts,
            [(
                expected,
                SeriesCount {
                    alerts: 2,
                    last_at: UnixMillis(2)
                }
            )]
            .into()
        );
    }

    #[test]
    fn caps_cardinality_without_losing_counts() {
        let mut table = SeriesTable::default();
        let total = SERIES_WITH_OVERFLOW_MAX as u64 + 500;

        // Each alert has a new rule and pod, except the last alert, which repeats the first.
        for (at, n) in (1..).zip((0..total).chain([0])) {
            count(
                &mut table,
                UnixMillis(at),
                &format!("rule {n}"),
                &format!("pod {n}"),
            );
        }

        // The first `SERIES_MAX` series are fully labeled. The following series, up to
        // `SERIES_WITH_OVERFLOW_MAX`, drop the pod but keep the rule. The last 500 new alerts share
        // a single catch-all series.
        assert_eq!(table.counts.len(), SERIES_WITH_OVERFLOW_MAX + 1);
        assert_eq!(
            table.counts.values().map(|count| count.alerts).sum::<u64>(),
            total + 1
        );

        // An existing series keeps counting when the table is full.
        assert_eq!(
            table
                .counts
                .iter()
                .find(|(labels, _)| labels.k8s_pod_name == "pod 0")
                .unwrap()
                .1
                .alerts,
            2
        );

        // Every alert with a replaced label counts as overflow.
        assert_eq!(table.overflow_alerts, total - SERIES_MAX as u64);
    }

    #[test]
    fn idle_series_expire() {
        let mut table = SeriesTable::default();
        count(&mut table, UnixMillis(1), "old", "");
        count(&mut table, UnixMillis(1).plus(SERIES_IDLE_MAX), "new", "");
        table.remove_idle(UnixMillis(2).plus(SERIES_IDLE_MAX));
        assert_eq!(
            table
                .counts
                .keys()
                .map(|labels| &*labels.rule)
                .collect::<Vec<_>>(),
            ["new"]
        );
    }
}
