//! Aggregates alerts by finding, incident or variant (a combination of field values).

use std::collections::{BTreeMap, BTreeSet, HashMap};

use rustc_hash::FxHashMap;
use tiercel_alert::{Alert, FieldValue, Fingerprint, Priority, Tactics, Text, Timestamp};
use tiercel_detection::field::Value;
use tiercel_proto::AlertId;
use tiercel_state::UnixMillis;

use super::counts::{DAY_MS, HOUR_MS, parse_fingerprint, priorities, to_strings};
use super::{Backend, Resolution};
use crate::block::columns::{Column, FINGERPRINT, INCIDENT, TACTIC, column_for};
use crate::{Cursor, HistoryError, Query};

/// Maximum number of findings, incidents or variants in one aggregation. Each takes a few hundred
/// bytes. Results that hit the limit are marked incomplete.
const GROUPS_MAX: usize = 200_000;

/// Maximum number of hostnames in [`FindingCounts`].
const HOSTNAMES_MAX: usize = 8;

/// Number of hours in a finding's trend.
const TREND_HOURS: usize = 24;

/// Maximum number of hosts in [`Occurrences`].
const LOCATIONS_MAX: usize = 10_000;

/// A summary of one finding's matching alerts.
#[derive(Debug, Clone)]
pub struct FindingCounts {
    pub alerts: u64,
    /// The most severe priority among the alerts.
    pub priority: Priority,
    pub oldest: Cursor,
    pub newest: Cursor,
    /// The first eight hostnames in alphabetical order.
    pub hostnames: BTreeSet<String>,
    /// The number of alerts in each of the last 24 hours, ending with the current hour.
    pub trend: [u32; TREND_HOURS],
}

impl FindingCounts {
    /// Adds alerts to the hourly trend bucket that contains `at`.
    fn add_to_trend(&mut self, alerts: u64, at: UnixMillis, now: UnixMillis) {
        // The leader's clock can be ahead, so future alerts count toward the current hour.
        let hours_ago = (now.0 / HOUR_MS).saturating_sub(at.0 / HOUR_MS);
        let hours_ago = usize::try_from(hours_ago).unwrap_or(TREND_HOURS);

        if let Some(count) = self.trend.iter_mut().nth_back(hours_ago) {
            *count = count.saturating_add(u32::try_from(alerts).unwrap_or(u32::MAX));
        }
    }

    fn add_hostname(&mut self, hostname: &str) {
        let is_full = self.hostnames.len() >= HOSTNAMES_MAX;
        let sorts_last = self
            .hostnames
            .last()
            .is_some_and(|last| **last <= *hostname);
        if (is_full && sorts_last) || self.hostnames.contains(hostname) {
            return;
        }

        if is_full {
            self.hostnames.pop_last();
        }
        self.hostnames.insert(hostname.to_owned());
    }
}

/// A summary of one incident's matching alerts.
#[derive(Debug, Clone, Default)]
pub struct IncidentCounts {
    pub occurrences: Occurrences,
    /// Per-rule counts, keyed by rule name.
    pub rules: BTreeMap<String, RuleCounts>,
    pub tactics: Tactics,
}

/// A summary of one rule's matching alerts within an incident.
#[derive(Debug, Clone)]
pub struct RuleCounts {
    pub alerts: u64,
    /// The most severe priority among the alerts.
    pub priority: Priority,
    pub oldest: Cursor,
    pub findings: BTreeSet<Fingerprint>,
}

/// A distinct combination of field values and the number of alerts that share it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Variant {
    /// Values keyed by field name. Missing values may be omitted.
    values: BTreeMap<String, String>,
    pub alerts: u64,
}

impl Variant {
    /// Creates a single-alert variant from field names and values.
    pub fn from_fields<'a>(fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let values = fields
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        Self {
            values: values.collect(),
            alerts: 1,
        }
    }

    /// Returns a field's value. As in matchers, a missing value is the empty string.
    pub fn value(&self, field: &str) -> &str {
        self.values.get(field).map_or("", String::as_str)
    }

    /// Builds a stub alert from this variant's values so that the methods of [`Alert`] can derive
    /// its workload or resource.
    pub fn to_alert(&self) -> Alert {
        let fields = self.values.iter().map(|(name, value)| {
            (
                name.as_str().into(),
                FieldValue::Text(value.as_str().into()),
            )
        });

        Alert {
            time: Timestamp::default(),
            rule: self.value("rule").into(),
            priority: Priority::Debug,
            source: self.value("source").into(),
            hostname: self.value("hostname").into(),
            output: Text::default(),
            fields: fields.collect(),
            tags: [].into(),
            processes: Vec::new(),
        }
    }
}

/// How often, when and where an incident's alerts occurred.
#[derive(Debug, Clone, Default)]
pub struct Occurrences {
    pub alerts: u64,
    /// When the oldest and newest alerts were received.
    pub time_range: Option<[UnixMillis; 2]>,
    pub hostnames: BTreeSet<String>,
}

impl Occurrences {
    fn add(&mut self, alerts: u64, bounds: [Cursor; 2], hostname: &str) {
        let [oldest, newest] = bounds.map(|bound| bound.received_at);
        self.alerts += alerts;
        let [first, last] = self.time_range.unwrap_or([oldest, newest]);
        self.time_range = Some([first.min(oldest), last.max(newest)]);
        if self.hostnames.len() < LOCATIONS_MAX && !self.hostnames.contains(hostname) {
            self.hostnames.insert(hostname.to_owned());
        }
    }
}

/// Converts each distinct value that `column` has in `rows` once, and returns a function that looks
/// up a row's converted value.
fn row_lookup<'c, 'v, T: Copy + Default, F: Fn(&'c Option<Value<'v>>) -> T>(
    column: &'c Column<'v>,
    rows: &[u32],
    convert: F,
) -> impl Fn(u32) -> T + use<'c, 'v, T, F> {
    let mut converted = vec![None; column.values.len()];
    for row in rows {
        let value_id = column.value_ids[*row as usize] as usize;
        converted[value_id].get_or_insert_with(|| convert(&column.values[value_id]));
    }
    move |row| converted[column.value_ids[row as usize] as usize].unwrap_or_default()
}

/// Returns a value as a string, or an empty string if it isn't text.
fn text<'v>(value: &'v Option<Value<'_>>) -> &'v str {
    if let Some(Value::Text(text)) = value {
        text
    } else {
        ""
    }
}

/// See [`Backend::findings`].
pub(super) fn findings(
    backend: &(impl Backend + ?Sized),
    query: &Query,
    now: UnixMillis,
) -> Result<(HashMap<Fingerprint, FindingCounts>, bool), HistoryError> {
    let mut found = FxHashMap::default();

    // The trend needs hourly counts for the last day.
    let resolution = Some(Resolution {
        from: (now.0 - now.0 % HOUR_MS).saturating_sub(DAY_MS),
        step_ms: HOUR_MS,
    });

    let names = [FINGERPRINT, "hostname", "priority"];
    let stop_reason = backend.count(query, &names, resolution, &mut |part, rows| {
        let [fingerprints, hosts] = [FINGERPRINT, "hostname"].map(|name| part.column(name));
        let fingerprint_at = row_lookup(&fingerprints, &rows, parse_fingerprint);
        let host_at = row_lookup(&hosts, &rows, text);
        let priorities = priorities(&part.column("priority"));

        for row in rows {
            let Some(fingerprint) = fingerprint_at(row) else {
                continue;
            };
            if found.len() >= GROUPS_MAX && !found.contains_key(&fingerprint) {
                continue;
            }

            // A database row can represent multiple alerts.
            let [oldest, newest] = part.bounds(row);
            let alerts = part.alerts(row);
            let priority =
                Priority::from_number(priorities[row as usize]).unwrap_or(Priority::Debug);
            let finding = found.entry(fingerprint).or_insert_with(|| FindingCounts {
                alerts: 0,
                priority,
                oldest,
                newest,
                hostnames: BTreeSet::new(),
                trend: [0; TREND_HOURS],
            });

            finding.alerts += alerts;
            finding.add_to_trend(alerts, newest.received_at, now);
            finding.add_hostname(host_at(row));
            finding.priority = finding.priority.most_severe(priority);
            finding.oldest = finding.oldest.min(oldest);
            finding.newest = finding.newest.max(newest);
        }
    })?;

    let is_complete = stop_reason.is_none() && found.len() < GROUPS_MAX;
    Ok((found.into_iter().collect(), is_complete))
}

/// See [`Backend::incidents`].
pub(super) fn incidents(
    backend: &(impl Backend + ?Sized),
    query: &Query,
) -> Result<(HashMap<AlertId, IncidentCounts>, bool), HistoryError> {
    let mut found: FxHashMap<AlertId, IncidentCounts> = FxHashMap::default();

    let names = [
        INCIDENT,
        FINGERPRINT,
        "hostname",
        TACTIC,
        "priority",
        "rule",
    ];
    let stop_reason = backend.count(query, &names, None, &mut |part, rows| {
        let [
            incidents,
            fingerprints,
            hosts,
            tactics,
            priority_column,
            rules,
        ] = names.map(|name| part.column(name));
        let priorities = priorities(&priority_column);
        let incident_at = row_lookup(&incidents, &rows, |id| text(id).parse::<AlertId>().ok());
        let host_at = row_lookup(&hosts, &rows, text);
        let rule_at = row_lookup(&rules, &rows, text);
        let tactics_at = row_lookup(&tactics, &rows, |names| {
            Tactics::from_names(to_strings(TACTIC, names).iter().map(String::as_str))
        });
        let fingerprint_at = row_lookup(&fingerprints, &rows, parse_fingerprint);

        for row in rows {
            let Some(id) = incident_at(row) else {
                continue;
            };
            if found.len() >= GROUPS_MAX && !found.contains_key(&id) {
                continue;
            }

            let counts = found.entry(id).or_default();
            counts
                .occurrences
                .add(part.alerts(row), part.bounds(row), host_at(row));
            counts.tactics = counts.tactics.union(tactics_at(row));

            let [oldest, _] = part.bounds(row);
            let priority =
                Priority::from_number(priorities[row as usize]).unwrap_or(Priority::Debug);
            if !counts.rules.contains_key(rule_at(row)) {
                let rule = RuleCounts {
                    alerts: 0,
                    priority,
                    oldest,
                    findings: BTreeSet::new(),
                };
                counts.rules.insert(rule_at(row).to_owned(), rule);
            }

            let rule = counts
                .rules
                .get_mut(rule_at(row))
                .expect("rule was just inserted");
            rule.alerts += part.alerts(row);
            rule.priority = rule.priority.most_severe(priority);
            rule.oldest = rule.oldest.min(oldest);
            rule.findings.extend(fingerprint_at(row));
        }
    })?;

    let is_complete = stop_reason.is_none() && found.len() < GROUPS_MAX;
    Ok((found.into_iter().collect(), is_complete))
}

/// See [`Backend::variants`]. The variants are returned in sorted order.
pub(super) fn variants(
    backend: &(impl Backend + ?Sized),
    query: &Query,
    fields: &[&str],
) -> Result<(Vec<Variant>, bool), HistoryError> {
    let mut found: BTreeMap<BTreeMap<String, String>, u64> = BTreeMap::new();

    let names: Vec<&str> = fields.iter().map(|field| column_for(field)).collect();
    let stop_reason = backend.count(query, &names, None, &mut |part, rows| {
        let columns: Vec<Column<'_>> = names.iter().map(|name| part.column(name)).collect();

        // Count by value index first so that each combination is only converted to strings once.
        let mut by_indexes: FxHashMap<Vec<u32>, u64> = FxHashMap::default();
        for row in rows {
            let indexes = columns.iter().map(|column| column.value_ids[row as usize]);
            *by_indexes.entry(indexes.collect()).or_default() += part.alerts(row);
        }

        for (indexes, alerts) in by_indexes {
            let mut values = BTreeMap::new();
            for ((field, column), index) in fields.iter().zip(&columns).zip(indexes) {
                let value = to_strings(field, &column.values[index as usize]).join(", ");
                if !value.is_empty() {
                    values.insert((*field).to_owned(), value);
                }
            }
            if found.len() < GROUPS_MAX || found.contains_key(&values) {
                *found.entry(values).or_default() += alerts;
            }
        }
    })?;

    let is_complete = stop_reason.is_none() && found.len() < GROUPS_MAX;
    let variants = found
        .into_iter()
        .map(|(values, alerts)| Variant { values, alerts });
    Ok((variants.collect(), is_complete))
}
