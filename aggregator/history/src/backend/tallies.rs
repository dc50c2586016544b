//! Counts alerts by finding, by incident, and by the things that occur in them.

use std::collections::{BTreeSet, HashMap};

use rustc_hash::FxHashMap;
use tiercel_alert::{Priority, Tactics};
use tiercel_proto::AlertId;
use tiercel_state::{AlertCounts, UnixMillis};

use super::counts::{DAY_MS, HOUR_MS, fingerprint, priorities, texts};
use super::{Backend, Resolution};
use crate::block::columns::{Column, FINGERPRINT, INCIDENT, TACTIC};
use crate::{Cursor, HistoryError, Query};

/// Limit for the findings or incidents of one count, at some hundred bytes each: twice as many as the cluster tracks. Beyond
/// it, the count is incomplete.
const COUNTED_MAX: usize = 200_000;

/// Limit for the hosts in [`Occurrences`].
const HOSTNAMES_MAX: usize = 10_000;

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
    pub findings: HashMap<u128, Priority>,
    pub tactics: Tactics,
}

#[derive(Debug, Clone, Default)]
pub struct Occurrences {
    pub alerts: u64,
    /// When the oldest and the newest alert were received.
    pub times: Option<[UnixMillis; 2]>,
    pub hostnames: BTreeSet<String>,
}

impl Occurrences {
    fn add(&mut self, alerts: u64, ends: [Cursor; 2], hostname: &str) {
        let [oldest, newest] = ends.map(|end| end.received_at);
        self.alerts += alerts;
        self.times = Some(self.times.map_or([oldest, newest], |[first, last]| [first.min(oldest), last.max(newest)]));
        if self.hostnames.len() < HOSTNAMES_MAX && !self.hostnames.contains(hostname) {
            self.hostnames.insert(hostname.to_owned());
        }
    }
}

/// Converts each different value of a column once. Also returns a function that finds the index of the result for a row.
fn by_row<'c, T: 'c>(
    column: &'c Column<'_>,
    convert: impl Fn(Vec<String>) -> T,
) -> (Vec<T>, impl Fn(u32) -> usize + 'c) {
    let values = column.values.iter().map(|value| convert(texts("", value))).collect();
    (values, |row| column.numbers[row as usize] as usize)
}

pub(super) fn findings(
    backend: &(impl Backend + ?Sized),
    query: &Query,
    now: UnixMillis,
) -> Result<(HashMap<u128, FindingCounts>, bool), HistoryError> {
    let mut found = FxHashMap::default();
    // For the trend of a finding.
    let resolution = Some(Resolution { from: (now.0 - now.0 % HOUR_MS).saturating_sub(DAY_MS), step_ms: HOUR_MS });
    let stopped = backend.count(query, &[FINGERPRINT, "hostname", "priority"], resolution, &mut |part, rows| {
        let [fingerprints, hosts] = [FINGERPRINT, "hostname"].map(|name| part.column(name));
        let keys: Vec<_> = fingerprints.values.iter().map(fingerprint).collect();
        let (hostnames, host_of) = by_row(&hosts, |texts| texts.concat());
        let priorities = priorities(&part.column("priority"));
        for row in rows {
            let key = keys[fingerprints.numbers[row as usize] as usize];
            let Some(key) = key.filter(|key| found.len() < COUNTED_MAX || found.contains_key(key)) else { continue };
            let ([oldest, newest], alerts) = (part.ends(row), part.alerts(row));
            let priority = Priority::from_number(priorities[row as usize]).unwrap_or(Priority::Debug);
            let counts = || AlertCounts::new(newest.received_at, priority);
            let it = found.entry(key).or_insert_with(|| FindingCounts {
                counts: counts(),
                alerts: 0,
                priority,
                oldest,
                newest,
            });
            it.counts.add(alerts, [oldest.received_at, newest.received_at], priority, &hostnames[host_of(row)]);
            (it.alerts, it.priority) = (it.alerts + alerts, it.priority.min(priority));
            (it.oldest, it.newest) = (it.oldest.min(oldest), it.newest.max(newest));
        }
    })?;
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
        let [incidents, fingerprints, hosts, tactics, numbers] = names.map(|name| part.column(name));
        let priorities = priorities(&numbers);
        let (ids, id_of) = by_row(&incidents, |texts| texts.concat().parse::<AlertId>().ok());
        let (hostnames, host_of) = by_row(&hosts, |texts| texts.concat());
        let (tactics, tactics_of) = by_row(&tactics, |texts| Tactics::of(texts.iter().map(String::as_str)));
        let keys: Vec<_> = fingerprints.values.iter().map(fingerprint).collect();
        for row in rows {
            let Some(id) = ids[id_of(row)].filter(|id| found.len() < COUNTED_MAX || found.contains_key(id)) else {
                continue;
            };
            let counts = found.entry(id).or_default();
            counts.occurrences.add(part.alerts(row), part.ends(row), &hostnames[host_of(row)]);
            if let Some(key) = keys[fingerprints.numbers[row as usize] as usize] {
                let priority = Priority::from_number(priorities[row as usize]).unwrap_or(Priority::Debug);
                counts.findings.entry(key).and_modify(|it| *it = priority.min(*it)).or_insert(priority);
            }
            counts.tactics = counts.tactics.union(tactics[tactics_of(row)]);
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
    let mut found: HashMap<usize, Occurrences> = HashMap::new();
    let stopped = backend.count(query, &[fields, &["hostname"]].concat(), None, &mut |part, rows| {
        let hosts = part.column("hostname");
        let (hostnames, host_of) = by_row(&hosts, |texts| texts.concat());
        let columns: Vec<_> = fields.iter().map(|field| part.column(field)).collect();
        let columns = fields.iter().zip(&columns);
        let things: Vec<_> =
            columns.map(|(field, column)| by_row(column, |texts| thing(field, &texts.concat()))).collect();
        let mut in_row = Vec::new();
        for row in rows {
            in_row.extend(things.iter().filter_map(|(things, thing_of)| things[thing_of(row)]));
            // An alert can name a file in two fields.
            in_row.sort_unstable();
            in_row.dedup();
            for thing in in_row.drain(..) {
                found.entry(thing).or_default().add(part.alerts(row), part.ends(row), &hostnames[host_of(row)]);
            }
        }
    })?;
    Ok((found, stopped.is_none()))
}
