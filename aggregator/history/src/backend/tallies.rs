//! Counts alerts by finding, by incident, and by the things that occur in them.

use std::collections::{BTreeSet, HashMap};

use rustc_hash::FxHashMap;
use tiercel_alert::{Fingerprint, Priority, Scope, Tactics};
use tiercel_detection::field::Value;
use tiercel_proto::AlertId;
use tiercel_state::{AlertCounts, UnixMillis};

use super::counts::{DAY_MS, HOUR_MS, fingerprint, priorities, texts};
use super::{Backend, Resolution};
use crate::block::columns::{Column, FINGERPRINT, INCIDENT, TACTIC};
use crate::{Cursor, HistoryError, Query};

/// Limit for the findings or incidents of one count, at some hundred bytes each: twice as many as the cluster tracks. Beyond
/// it, the count is incomplete.
const COUNTED_MAX: usize = 200_000;

/// Limit for the hosts and for the workloads in [`Occurrences`].
const PLACES_MAX: usize = 10_000;

/// The fields that say where something has occurred: the host, and those of [`tiercel_alert::Alert::pod`].
const PLACE: [&str; 5] = [
    "hostname",
    "k8s.ns.name",
    "k8smeta.ns.name",
    "k8s.pod.name",
    "k8smeta.pod.name",
];

#[derive(Debug, Clone)]
pub struct FindingCounts {
    pub counts: AlertCounts,
    pub alerts: u64,
    /// The most severe one.
    pub priority: Priority,
    pub oldest: Cursor,
    pub newest: Cursor,
}

#[derive(Debug, Clone, Default)]
pub struct IncidentCounts {
    pub occurrences: Occurrences,
    /// The most severe priority of each finding.
    pub findings: HashMap<Fingerprint, Priority>,
    pub tactics: Tactics,
}

#[derive(Debug, Clone, Default)]
pub struct Occurrences {
    pub alerts: u64,
    /// When the oldest and the newest alert were received.
    pub times: Option<[UnixMillis; 2]>,
    pub hostnames: BTreeSet<String>,
    /// Such as `shop/checkout`. Empty for an incident.
    pub workloads: BTreeSet<String>,
}

impl Occurrences {
    fn add(&mut self, alerts: u64, ends: [Cursor; 2], hostname: &str) {
        let [oldest, newest] = ends.map(|end| end.received_at);
        self.alerts += alerts;
        self.times = Some(self.times.map_or([oldest, newest], |[first, last]| {
            [first.min(oldest), last.max(newest)]
        }));
        if self.hostnames.len() < PLACES_MAX && !self.hostnames.contains(hostname) {
            self.hostnames.insert(hostname.to_owned());
        }
    }
}

/// Converts each different value in these rows once, and returns a function that finds the result for one of the rows.
fn by_row<'c, 'v, T: Copy + Default, F: Fn(&'c Option<Value<'v>>) -> T>(
    column: &'c Column<'v>,
    rows: &[u32],
    convert: F,
) -> impl Fn(u32) -> T + use<'c, 'v, T, F> {
    let mut converted = vec![None; column.values.len()];
    for number in rows
        .iter()
        .map(|row| column.numbers[*row as usize] as usize)
    {
        converted[number].get_or_insert_with(|| convert(&column.values[number]));
    }
    move |row| converted[column.numbers[row as usize] as usize].unwrap_or_default()
}

/// Empty if the value is no text.
fn text<'v>(value: &'v Option<Value<'_>>) -> &'v str {
    if let Some(Value::Text(text)) = value {
        text
    } else {
        ""
    }
}

pub(super) fn findings(
    backend: &(impl Backend + ?Sized),
    query: &Query,
    now: UnixMillis,
) -> Result<(HashMap<Fingerprint, FindingCounts>, bool), HistoryError> {
    let mut found = FxHashMap::default();
    // For the trend of a finding.
    let resolution = Some(Resolution {
        from: (now.0 - now.0 % HOUR_MS).saturating_sub(DAY_MS),
        step_ms: HOUR_MS,
    });
    let stopped = backend.count(
        query,
        &[FINGERPRINT, "hostname", "priority"],
        resolution,
        &mut |part, rows| {
            let [fingerprints, hosts] = [FINGERPRINT, "hostname"].map(|name| part.column(name));
            let key_of = by_row(&fingerprints, &rows, fingerprint);
            let host_of = by_row(&hosts, &rows, text);
            let priorities = priorities(&part.column("priority"));
            for row in rows {
                let key = key_of(row);
                let Some(key) =
                    key.filter(|key| found.len() < COUNTED_MAX || found.contains_key(key))
                else {
                    continue;
                };
                let ([oldest, newest], alerts) = (part.ends(row), part.alerts(row));
                let priority =
                    Priority::from_number(priorities[row as usize]).unwrap_or(Priority::Debug);
                let counts = || AlertCounts::new(newest.received_at, priority);
                let it = found.entry(key).or_insert_with(|| FindingCounts {
                    counts: counts(),
                    alerts: 0,
                    priority,
                    oldest,
                    newest,
                });
                it.counts.add(
                    alerts,
                    [oldest.received_at, newest.received_at],
                    priority,
                    host_of(row),
                );
                (it.alerts, it.priority) = (it.alerts + alerts, it.priority.min(priority));
                (it.oldest, it.newest) = (it.oldest.min(oldest), it.newest.max(newest));
            }
        },
    )?;
    let is_complete = stopped.is_none() && found.len() < COUNTED_MAX;
    Ok((found.into_iter().collect(), is_complete))
}

pub(super) fn incidents(
    backend: &(impl Backend + ?Sized),
    query: &Query,
) -> Result<(HashMap<AlertId, IncidentCounts>, bool), HistoryError> {
    let mut found: FxHashMap<AlertId, IncidentCounts> = FxHashMap::default();
    let names = [INCIDENT, FINGERPRINT, "hostname", TACTIC, "priority"];
    let stopped = backend.count(query, &names, None, &mut |part, rows| {
        let [incidents, fingerprints, hosts, tactics, numbers] =
            names.map(|name| part.column(name));
        let priorities = priorities(&numbers);
        let id_of = by_row(&incidents, &rows, |id| text(id).parse::<AlertId>().ok());
        let host_of = by_row(&hosts, &rows, text);
        let tactics_of = by_row(&tactics, &rows, |names| {
            Tactics::of(texts("", names).iter().map(String::as_str))
        });
        let key_of = by_row(&fingerprints, &rows, fingerprint);
        for row in rows {
            let Some(id) =
                id_of(row).filter(|id| found.len() < COUNTED_MAX || found.contains_key(id))
            else {
                continue;
            };
            let counts = found.entry(id).or_default();
            counts
                .occurrences
                .add(part.alerts(row), part.ends(row), host_of(row));
            if let Some(key) = key_of(row) {
                let priority =
                    Priority::from_number(priorities[row as usize]).unwrap_or(Priority::Debug);
                counts
                    .findings
                    .entry(key)
                    .and_modify(|it| *it = priority.min(*it))
                    .or_insert(priority);
            }
            counts.tactics = counts.tactics.union(tactics_of(row));
        }
    })?;
    let is_complete = stopped.is_none() && found.len() < COUNTED_MAX;
    Ok((found.into_iter().collect(), is_complete))
}

pub(super) fn occurrences(
    backend: &(impl Backend + ?Sized),
    query: &Query,
    fields: &[&str],
    thing: &dyn Fn(&str, &str) -> Option<usize>,
) -> Result<(HashMap<usize, Occurrences>, bool), HistoryError> {
    let mut found: FxHashMap<usize, Occurrences> = FxHashMap::default();
    let stopped = backend.count(
        query,
        &[fields, &PLACE].concat(),
        None,
        &mut |part, rows| {
            let places = PLACE.map(|name| part.column(name));
            // By thing and place: most rows differ in nothing else.
            let mut counted: FxHashMap<(usize, [u32; PLACE.len()]), (u64, [Cursor; 2])> =
                FxHashMap::default();
            let mut earlier_fields: Vec<(Vec<Option<usize>>, Vec<u32>)> = Vec::new();
            for field in fields {
                let Column { values, numbers } = part.column(field);
                let things = Vec::from_iter(values.iter().map(|value| match value {
                    Some(Value::Text(text)) => thing(field, text),
                    other => thing(field, &texts(field, other).concat()),
                }));
                if things.iter().all(Option::is_none) {
                    continue;
                }
                for &row in &rows {
                    let Some(thing) = things[numbers[row as usize] as usize] else {
                        continue;
                    };
                    // An alert can name a file in two fields.
                    if earlier_fields.iter().any(|(things, numbers)| {
                        things[numbers[row as usize] as usize] == Some(thing)
                    }) {
                        continue;
                    }
                    let (place, ends) = (
                        places.each_ref().map(|column| column.numbers[row as usize]),
                        part.ends(row),
                    );
                    let (alerts, [oldest, newest]) =
                        counted.entry((thing, place)).or_insert((0, ends));
                    (*alerts, *oldest, *newest) = (
                        *alerts + part.alerts(row),
                        ends[0].min(*oldest),
                        ends[1].max(*newest),
                    );
                }
                earlier_fields.push((things, numbers));
            }
            for ((thing, place), (alerts, ends)) in counted {
                let [hostname, namespace, meta_namespace, pod, meta_pod] =
                    std::array::from_fn(|at| text(&places[at].values[place[at] as usize]));
                let occurrences = found.entry(thing).or_default();
                occurrences.add(alerts, ends, hostname);
                let known = [[namespace, meta_namespace], [pod, meta_pod]]
                    .map(|names| names.into_iter().find(|it| !["", "<NA>"].contains(it)));
                if let [Some(namespace), Some(pod)] = known
                    && occurrences.workloads.len() < PLACES_MAX
                {
                    occurrences.workloads.insert(Scope::of_pod(namespace, pod));
                }
            }
        },
    )?;
    Ok((found.into_iter().collect(), stopped.is_none()))
}
