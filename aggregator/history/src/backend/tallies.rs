//! Counts alerts by finding, by incident, by their values, and by the things that occur in them.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use rustc_hash::FxHashMap;
use tiercel_alert::{Alert, FieldValue, Fingerprint, Priority, Tactics, Text, Timestamp};
use tiercel_detection::field::Value;
use tiercel_proto::AlertId;
use tiercel_state::UnixMillis;

use super::counts::{DAY_MS, HOUR_MS, fingerprint, priorities, texts};
use super::{Backend, Resolution};
use crate::block::columns::{Column, FINGERPRINT, INCIDENT, Part, TACTIC, column_of};
use crate::{Cursor, HistoryError, Query};

/// Limit for the findings, incidents or variants in one count, which is incomplete beyond it. Each
/// takes a few hundred bytes.
const COUNTED_MAX: usize = 200_000;

/// Limit for the hosts in [`FindingCounts`].
const HOSTNAMES_MAX: usize = 8;

/// The number of hours in the trend of a finding.
const TREND_HOURS: usize = 24;

/// Limit for the hosts and for the workloads in [`Occurrences`].
const PLACES_MAX: usize = 10_000;

/// The fields that say where an alert has occurred: the host, and the fields that
/// [`tiercel_alert::Alert::pod`] reads.
const PLACE: [&str; 5] = [
    "hostname",
    "k8s.ns.name",
    "k8smeta.ns.name",
    "k8s.pod.name",
    "k8smeta.pod.name",
];

/// The matching alerts of one finding.
#[derive(Debug, Clone)]
pub struct FindingCounts {
    pub alerts: u64,
    /// The most severe priority of the alerts.
    pub priority: Priority,
    pub oldest: Cursor,
    pub newest: Cursor,
    /// The first eight hosts in alphabetical order.
    pub hostnames: BTreeSet<String>,
    /// The number of alerts in each of the last 24 hours, ending with the current hour.
    pub trend: [u32; TREND_HOURS],
}

impl FindingCounts {
    /// Adds alerts that were received in the hour of `at` to the trend.
    fn add_to_trend(&mut self, alerts: u64, at: UnixMillis, now: UnixMillis) {
        // The clock of the leader can be ahead, so later alerts count for the current hour.
        let hours_ago = (now.0 / HOUR_MS).saturating_sub(at.0 / HOUR_MS);
        let hours_ago = usize::try_from(hours_ago).unwrap_or(TREND_HOURS);

        if let Some(count) = self.trend.iter_mut().nth_back(hours_ago) {
            *count = count.saturating_add(u32::try_from(alerts).unwrap_or(u32::MAX));
        }
    }

    fn add_hostname(&mut self, hostname: &str) {
        let is_full = self.hostnames.len() >= HOSTNAMES_MAX;
        let comes_last = self
            .hostnames
            .last()
            .is_some_and(|last| **last <= *hostname);
        if (is_full && comes_last) || self.hostnames.contains(hostname) {
            return;
        }

        if is_full {
            self.hostnames.pop_last();
        }
        self.hostnames.insert(hostname.to_owned());
    }
}

/// The matching alerts of one incident.
#[derive(Debug, Clone, Default)]
pub struct IncidentCounts {
    pub occurrences: Occurrences,
    /// The alerts of each rule, by its name.
    pub rules: BTreeMap<String, RuleCounts>,
    pub tactics: Tactics,
}

/// The matching alerts of one rule in an incident.
#[derive(Debug, Clone)]
pub struct RuleCounts {
    pub alerts: u64,
    /// The most severe priority of the alerts.
    pub priority: Priority,
    pub oldest: Cursor,
    pub findings: BTreeSet<Fingerprint>,
}

/// The matching alerts that have the same values in the requested fields.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Variant {
    /// The values by the names of their fields. Missing values may be left out.
    values: BTreeMap<String, String>,
    pub alerts: u64,
}

impl Variant {
    /// Returns the variant of a single alert with these fields and values.
    pub fn of<'a>(fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let values = fields
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        Self {
            values: values.collect(),
            alerts: 1,
        }
    }

    /// Returns the value of a field. As for a matcher, a missing value is the empty text.
    pub fn value(&self, field: &str) -> &str {
        self.values.get(field).map_or("", String::as_str)
    }

    /// Returns an alert that has only the values of this variant, so that the workload or the
    /// resource of the variant can be derived in the same way as for any alert.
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

/// How often, when and where something has occurred.
#[derive(Debug, Clone, Default)]
pub struct Occurrences {
    pub alerts: u64,
    /// When the oldest and the newest alert were received.
    pub times: Option<[UnixMillis; 2]>,
    pub hostnames: BTreeSet<String>,
    /// Workloads such as `shop/checkout`. They are not collected for an incident.
    pub workloads: BTreeSet<String>,
}

impl Occurrences {
    fn add(&mut self, alerts: u64, ends: [Cursor; 2], hostname: &str) {
        let [oldest, newest] = ends.map(|end| end.received_at);
        self.alerts += alerts;
        let [first, last] = self.times.unwrap_or([oldest, newest]);
        self.times = Some([first.min(oldest), last.max(newest)]);
        if self.hostnames.len() < PLACES_MAX && !self.hostnames.contains(hostname) {
            self.hostnames.insert(hostname.to_owned());
        }
    }
}

/// Converts each different value in these rows once, and returns a function that finds the result
/// for one of the rows.
fn by_row<'c, 'v, T: Copy + Default, F: Fn(&'c Option<Value<'v>>) -> T>(
    column: &'c Column<'v>,
    rows: &[u32],
    convert: F,
) -> impl Fn(u32) -> T + use<'c, 'v, T, F> {
    let mut converted = vec![None; column.values.len()];
    for row in rows {
        let number = column.numbers[*row as usize] as usize;
        converted[number].get_or_insert_with(|| convert(&column.values[number]));
    }
    move |row| converted[column.numbers[row as usize] as usize].unwrap_or_default()
}

/// Returns the text of a value, or an empty text if the value is of another type.
fn text<'v>(value: &'v Option<Value<'_>>) -> &'v str {
    if let Some(Value::Text(text)) = value {
        text
    } else {
        ""
    }
}

/// Counts the matching alerts of each finding. Also returns whether all alerts were counted.
pub(super) fn findings(
    backend: &(impl Backend + ?Sized),
    query: &Query,
    now: UnixMillis,
) -> Result<(HashMap<Fingerprint, FindingCounts>, bool), HistoryError> {
    let mut found = FxHashMap::default();

    // The trend of a finding has the alerts of each hour of the last day.
    let resolution = Some(Resolution {
        from: (now.0 - now.0 % HOUR_MS).saturating_sub(DAY_MS),
        step_ms: HOUR_MS,
    });

    // `count` passes the matching rows of each part of the history. `by_row` converts each
    // different value of a column once, and returns a function from a row to its converted value.
    // The result of `count` is the reason why it stopped early, if it did.
    let names = [FINGERPRINT, "hostname", "priority"];
    let stopped = backend.count(query, &names, resolution, &mut |part, rows| {
        let [fingerprints, hosts] = [FINGERPRINT, "hostname"].map(|name| part.column(name));
        let fingerprint_of = by_row(&fingerprints, &rows, fingerprint);
        let host_of = by_row(&hosts, &rows, text);
        let priorities = priorities(&part.column("priority"));

        for row in rows {
            let Some(fingerprint) = fingerprint_of(row) else {
                continue;
            };
            if found.len() >= COUNTED_MAX && !found.contains_key(&fingerprint) {
                continue;
            }

            // A row from a database can stand for several alerts.
            let [oldest, newest] = part.ends(row);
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
            finding.add_hostname(host_of(row));
            finding.priority = finding.priority.most_severe(priority);
            finding.oldest = finding.oldest.min(oldest);
            finding.newest = finding.newest.max(newest);
        }
    })?;

    let is_complete = stopped.is_none() && found.len() < COUNTED_MAX;
    Ok((found.into_iter().collect(), is_complete))
}

/// Counts the matching alerts of each incident. Also returns whether all alerts were counted.
pub(super) fn incidents(
    backend: &(impl Backend + ?Sized),
    query: &Query,
) -> Result<(HashMap<AlertId, IncidentCounts>, bool), HistoryError> {
    let mut found: FxHashMap<AlertId, IncidentCounts> = FxHashMap::default();

    // `count` passes the matching rows of each part of the history. `by_row` converts each
    // different value of a column once, and returns a function from a row to its converted value.
    // The result of `count` is the reason why it stopped early, if it did.
    let names = [
        INCIDENT,
        FINGERPRINT,
        "hostname",
        TACTIC,
        "priority",
        "rule",
    ];
    let stopped = backend.count(query, &names, None, &mut |part, rows| {
        let [
            incidents,
            fingerprints,
            hosts,
            tactics,
            priority_column,
            rules,
        ] = names.map(|name| part.column(name));
        let priorities = priorities(&priority_column);
        let id_of = by_row(&incidents, &rows, |id| text(id).parse::<AlertId>().ok());
        let host_of = by_row(&hosts, &rows, text);
        let rule_of = by_row(&rules, &rows, text);
        let tactics_of = by_row(&tactics, &rows, |names| {
            Tactics::of(texts(TACTIC, names).iter().map(String::as_str))
        });
        let fingerprint_of = by_row(&fingerprints, &rows, fingerprint);

        for row in rows {
            let Some(id) = id_of(row) else {
                continue;
            };
            if found.len() >= COUNTED_MAX && !found.contains_key(&id) {
                continue;
            }

            // A row from a database can stand for several alerts. `ends` returns the positions of
            // the oldest and the newest of them.
            let counts = found.entry(id).or_default();
            counts
                .occurrences
                .add(part.alerts(row), part.ends(row), host_of(row));
            counts.tactics = counts.tactics.union(tactics_of(row));

            let [oldest, _] = part.ends(row);
            let priority =
                Priority::from_number(priorities[row as usize]).unwrap_or(Priority::Debug);
            if !counts.rules.contains_key(rule_of(row)) {
                let rule = RuleCounts {
                    alerts: 0,
                    priority,
                    oldest,
                    findings: BTreeSet::new(),
                };
                counts.rules.insert(rule_of(row).to_owned(), rule);
            }

            let rule = counts
                .rules
                .get_mut(rule_of(row))
                .expect("it was just added");
            rule.alerts += part.alerts(row);
            rule.priority = rule.priority.most_severe(priority);
            rule.oldest = rule.oldest.min(oldest);
            rule.findings.extend(fingerprint_of(row));
        }
    })?;

    let is_complete = stopped.is_none() && found.len() < COUNTED_MAX;
    Ok((found.into_iter().collect(), is_complete))
}

/// Counts the matching alerts by their combination of values in `fields`, and returns the sorted
/// combinations. Also returns whether all alerts were counted.
pub(super) fn variants(
    backend: &(impl Backend + ?Sized),
    query: &Query,
    fields: &[&str],
) -> Result<(Vec<Variant>, bool), HistoryError> {
    let mut found: BTreeMap<BTreeMap<String, String>, u64> = BTreeMap::new();

    let names: Vec<&str> = fields.iter().map(|field| column_of(field)).collect();
    let stopped = backend.count(query, &names, None, &mut |part, rows| {
        let columns: Vec<Column<'_>> = names.iter().map(|name| part.column(name)).collect();

        // The rows are counted by the indexes of their values first, so that each combination is
        // converted to text only once.
        let mut by_indexes: FxHashMap<Vec<u32>, u64> = FxHashMap::default();
        for row in rows {
            let indexes = columns.iter().map(|column| column.numbers[row as usize]);
            *by_indexes.entry(indexes.collect()).or_default() += part.alerts(row);
        }

        for (indexes, alerts) in by_indexes {
            let mut values = BTreeMap::new();
            for ((field, column), index) in fields.iter().zip(&columns).zip(indexes) {
                let value = texts(field, &column.values[index as usize]).join(", ");
                if !value.is_empty() {
                    values.insert((*field).to_owned(), value);
                }
            }
            if found.len() < COUNTED_MAX || found.contains_key(&values) {
                *found.entry(values).or_default() += alerts;
            }
        }
    })?;

    let is_complete = stopped.is_none() && found.len() < COUNTED_MAX;
    let variants = found
        .into_iter()
        .map(|(values, alerts)| Variant { values, alerts });
    Ok((variants.collect(), is_complete))
}

/// Counts how often, when and where each *thing* occurs in the matching alerts, and returns whether
/// all alerts were read. A thing is a file, an address or a program, to which the caller has given
/// a number. `thing_of` gets the name and the value of one of `fields`, and returns that number.
/// A *place* is a combination of host, namespace and pod.
pub(super) fn occurrences(
    backend: &(impl Backend + ?Sized),
    query: &Query,
    fields: &[&str],
    thing_of: &dyn Fn(&str, &str) -> Option<usize>,
) -> Result<(HashMap<usize, Occurrences>, bool), HistoryError> {
    let mut found: FxHashMap<usize, Occurrences> = FxHashMap::default();
    let names = [fields, &PLACE].concat();
    let stopped = backend.count(query, &names, None, &mut |part, rows| {
        let columns = PLACE.map(|name| part.column(name));
        for ((thing, place), tally) in tally_things(part, &rows, fields, thing_of, &columns) {
            // A place has, for each column of `PLACE`, the index of a value in that column.
            let values = columns
                .iter()
                .zip(place)
                .map(|(column, index)| text(&column.values[index as usize]));
            let place = Variant::of(PLACE.into_iter().zip(values));

            let occurrences = found.entry(thing).or_default();
            occurrences.add(
                tally.alerts,
                [tally.oldest, tally.newest],
                place.value("hostname"),
            );
            if occurrences.workloads.len() < PLACES_MAX {
                occurrences.workloads.extend(place.to_alert().workload());
            }
        }
    })?;
    Ok((found.into_iter().collect(), stopped.is_none()))
}

/// The numbers of the values that a row has in the columns of [`PLACE`].
type Place = [u32; PLACE.len()];

/// The alerts in which one thing occurs at one place.
struct Tally {
    alerts: u64,
    oldest: Cursor,
    newest: Cursor,
}

/// The things that one field names in the rows of a part.
struct NamedThings {
    /// The thing that each different value of the field names.
    by_value: Vec<Option<usize>>,
    /// The index into `by_value` of each row.
    numbers: Vec<u32>,
}

impl NamedThings {
    fn in_row(&self, row: u32) -> Option<usize> {
        self.by_value[self.numbers[row as usize] as usize]
    }
}

/// Counts the alerts in `rows` for each pair of a thing (such as a file, numbered by `thing_of`)
/// and a place (host, namespace and pod). A place stays a list of indexes into the columns
/// `places`, so that the caller decodes its names once and not for each row.
fn tally_things(
    part: &Part,
    rows: &[u32],
    fields: &[&str],
    thing_of: &dyn Fn(&str, &str) -> Option<usize>,
    places: &[Column<'_>; PLACE.len()],
) -> FxHashMap<(usize, Place), Tally> {
    let mut tallies = FxHashMap::default();
    let mut earlier_fields: Vec<NamedThings> = Vec::new();
    for field in fields {
        // Each different value of the field is looked up once. `numbers` has for each row the
        // index of its value.
        let Column { values, numbers } = part.column(field);
        let by_value = Vec::from_iter(values.iter().map(|value| match value {
            Some(Value::Text(text)) => thing_of(field, text),
            other => thing_of(field, &texts(field, other).concat()),
        }));
        if by_value.iter().all(Option::is_none) {
            continue;
        }
        let things = NamedThings { by_value, numbers };

        for &row in rows {
            let Some(thing) = things.in_row(row) else {
                continue;
            };
            // An alert that names the same thing in two fields counts once.
            if earlier_fields
                .iter()
                .any(|earlier| earlier.in_row(row) == Some(thing))
            {
                continue;
            }

            let place = places.each_ref().map(|column| column.numbers[row as usize]);

            // A row from a database can stand for several alerts, from `oldest` to `newest`.
            let [oldest, newest] = part.ends(row);
            let tally = tallies.entry((thing, place)).or_insert(Tally {
                alerts: 0,
                oldest,
                newest,
            });
            tally.alerts += part.alerts(row);
            tally.oldest = tally.oldest.min(oldest);
            tally.newest = tally.newest.max(newest);
        }
        earlier_fields.push(things);
    }
    tallies
}
