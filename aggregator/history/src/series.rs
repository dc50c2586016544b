//! Number of alerts by the labels of Falco's own exporters.
//!
//! Label values come from alerts, and short-lived pods create new ones all the time. So the number
//! of series is limited, and inactive series expire.

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};
use tiercel_alert::Priority;
use tiercel_proto::view::AlertView;
use tiercel_state::{ArchiveCursor, UnixMillis};

/// Name of the file with the counts, in the directory of the segments.
pub(crate) const FILE_NAME: &str = "series";

/// Limit for series with all labels. Prometheus handles this number from one target without
/// difficulty, and a scrape stays below about 4 MiB.
const SERIES_MAX: usize = 10_000;

/// Limit for series including those beyond [`SERIES_MAX`], which have only rule, priority and
/// source.
const SERIES_WITH_OVERFLOW_MAX: usize = 12_000;

/// A series without new alerts expires after this time. If it returns, Prometheus detects a counter
/// reset.
const SERIES_IDLE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// Replaces label values beyond the limits.
pub const OTHER: &str = "other";

/// Labels of a series. Missing values are empty.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SeriesLabels {
    pub rule: String,
    /// Syslog severity of the rule.
    pub priority: u8,
    pub hostname: String,
    pub source: String,
    /// Kubernetes namespace.
    pub k8s_ns_name: String,
    /// Kubernetes pod.
    pub k8s_pod_name: String,
    /// Tags of the rule as `,a,b,`, so that a regular expression can match `,a,`.
    pub tags: String,
}

impl SeriesLabels {
    /// The priority as an enum.
    pub fn priority(&self) -> Priority {
        Priority::from_number(self.priority).unwrap_or(Priority::Debug)
    }

    fn without_places(self) -> Self {
        let other = || OTHER.to_owned();
        Self {
            hostname: other(),
            k8s_ns_name: other(),
            k8s_pod_name: other(),
            tags: other(),
            ..self
        }
    }

    fn without_names(self) -> Self {
        Self {
            rule: OTHER.to_owned(),
            source: OTHER.to_owned(),
            ..self.without_places()
        }
    }
}

/// Shortens a text for a label. Field values and tags can be of any length, and all series are
/// written to disk with each segment.
fn label(text: &str) -> String {
    text[..text.floor_char_boundary(tiercel_proto::NAME_BYTES_MAX)].to_owned()
}

/// Value of a series and the time of its last change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeriesCount {
    /// Number of alerts.
    pub alerts: u64,
    /// When the last alert was received.
    pub last_at: UnixMillis,
}

/// All series, within the limits.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct SeriesTable {
    pub(crate) counts: HashMap<SeriesLabels, SeriesCount>,
    /// The last alert that is counted.
    through: ArchiveCursor,
    /// Alerts counted with replaced labels since the process started.
    #[serde(skip)]
    pub(crate) overflow: u64,
    #[serde(skip)]
    pub(crate) file_bytes: u64,
}

impl SeriesTable {
    /// Reads the counts from a file. They begin at zero if the file is missing or damaged, because
    /// they only affect dashboards.
    pub(crate) fn read(path: &Path) -> Self {
        let Ok(bytes) = std::fs::read(path) else {
            return Self::default();
        };

        let intact = bytes
            .split_last_chunk()
            .filter(|(rest, checksum)| crc32fast::hash(rest).to_le_bytes() == **checksum);
        let table = intact.and_then(|(bytes, _)| postcard::from_bytes(bytes).ok()).unwrap_or_else(|| {
            tracing::warn!(path = %path.display(), "counts of alerts are damaged, and begin at zero");
            Self::default()
        });

        Self {
            file_bytes: bytes.len() as u64,
            ..table
        }
    }

    pub(crate) fn encode(&mut self) -> Vec<u8> {
        let mut bytes = postcard::to_stdvec(self).expect("lists have a known length");
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        self.file_bytes = bytes.len() as u64;
        bytes
    }

    /// Adds alerts, in the order of the history, to the counts of their metric series. Alerts up to
    /// `self.through` are skipped: they are counted already, and were replayed after a crash.
    pub(crate) fn count(&mut self, alerts: &[(ArchiveCursor, AlertView<'_>)]) {
        let first_new = alerts.partition_point(|(cursor, _)| *cursor <= self.through);

        // The alerts are first counted by borrowed texts, so that labels are allocated once for
        // each series and not for each alert.
        let mut counts = FxHashMap::<_, SeriesCount>::default();
        for (cursor, alert) in &alerts[first_new..] {
            let texts = [
                alert.rule,
                alert.hostname,
                alert.source,
                alert.text("k8s.ns.name"),
                alert.text("k8s.pod.name"),
            ];
            let count = counts
                .entry((texts, alert.priority.number(), &alert.tags))
                .or_default();
            count.alerts += 1;
            count.last_at = cursor.received_at;
            self.through = *cursor;
        }

        for ((texts, priority, tags), added) in counts {
            // `label` makes an owned text that is short enough for a label.
            let [rule, hostname, source, k8s_ns_name, k8s_pod_name] = texts.map(label);

            // Tags become `,a,b,`, so that a regular expression can match `,a,`.
            let tags = if tags.is_empty() {
                String::new()
            } else {
                label(&[",", &tags.join(","), ","].concat())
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
                    // If there are too many series, some labels are replaced by `other`.
                    let labels = self.fit_labels(labels, added.alerts);
                    self.counts.entry(labels).or_default()
                }
            };
            count.alerts += added.alerts;
            count.last_at = count.last_at.max(added.last_at);
        }
    }

    /// Returns the labels under which a new series is counted. Beyond the limits, some values are
    /// replaced by [`OTHER`], and the alerts are counted as overflow.
    fn fit_labels(&mut self, labels: SeriesLabels, alerts: u64) -> SeriesLabels {
        if self.has_room_for(&labels, SERIES_MAX) {
            return labels;
        }
        self.overflow += alerts;
        let labels = labels.without_places();
        if self.has_room_for(&labels, SERIES_WITH_OVERFLOW_MAX) {
            labels
        } else {
            labels.without_names()
        }
    }

    fn has_room_for(&self, labels: &SeriesLabels, series_max: usize) -> bool {
        self.counts.len() < series_max || self.counts.contains_key(labels)
    }

    /// Removes the series without new alerts for too long.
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

    /// `count` adds one alert with the given time, rule and pod. It is always a notice (priority 5)
    /// from `web-1`, with the tags `a` and `b` and without a namespace.
    #[test]
    fn labels_match_those_of_falco_exporter_and_a_replayed_alert_counts_once() {
        let expected = SeriesLabels {
            rule: "Shell".to_owned(),
            priority: 5,
            hostname: "web-1".to_owned(),
            source: "syscall".to_owned(),
            k8s_ns_name: String::new(),
            k8s_pod_name: "web-0".to_owned(),
            tags: ",a,b,".to_owned(),
        };

        // The alerts at times 1 and 2 are counted, and then replayed as after a crash.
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
    fn number_of_series_is_limited_and_no_alert_is_lost() {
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

        // The first `SERIES_MAX` series have all labels. Further series, up to
        // `SERIES_WITH_OVERFLOW_MAX`, lose the pod but keep the rule. The last 500 new alerts lose
        // the rule too, and so share one more series.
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

        // Every alert that has lost a label counts as overflow.
        assert_eq!(table.overflow, total - SERIES_MAX as u64);
    }

    #[test]
    fn inactive_series_expire() {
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
