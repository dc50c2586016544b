//! Counts alerts over time and by value.

use std::collections::{BTreeSet, HashSet};

use rustc_hash::FxHashMap;
use tiercel_alert::{Fingerprint, Priority};
use tiercel_detection::field::Value;
use tiercel_rest as rest;
use tiercel_state::{UnixMillis, rfc3339};

use super::{Backend, Resolution};
use crate::block::columns::{Column, FINGERPRINT, Part, column_of};
use crate::{HistoryError, Query};

/// Limit for the different values of all fields in one count: about 30 MB.
const VALUES_MAX: usize = 200_000;

const SECOND_MS: u64 = 1_000;
pub(crate) const HOUR_MS: u64 = 3_600 * SECOND_MS;
pub(super) const DAY_MS: u64 = 24 * HOUR_MS;

/// Lengths of the steps of a histogram, except multiples of a day.
const STEPS_MS: [u64; 17] = [
    SECOND_MS,
    2 * SECOND_MS,
    5 * SECOND_MS,
    10 * SECOND_MS,
    15 * SECOND_MS,
    30 * SECOND_MS,
    60 * SECOND_MS,
    120 * SECOND_MS,
    300 * SECOND_MS,
    600 * SECOND_MS,
    900 * SECOND_MS,
    1_800 * SECOND_MS,
    HOUR_MS,
    2 * HOUR_MS,
    6 * HOUR_MS,
    12 * HOUR_MS,
    DAY_MS,
];

/// Days before a step whose median is the baseline.
const BASELINE_DAYS: u64 = 14;

/// Selects the fields whose values are counted.
#[derive(Debug, Clone, Default)]
pub struct FacetQuery {
    pub fields: Vec<String>,
    /// Another field whose values are counted for each value.
    pub by: Option<String>,
    /// Only values that begin with this text, ignoring case.
    pub prefix: String,
    /// Maximum number of values of each field.
    pub top: usize,
}

/// Returns the fingerprints of matching alerts, and whether all alerts were searched.
pub(super) fn fingerprints(
    backend: &(impl Backend + ?Sized),
    query: &Query,
) -> Result<(HashSet<Fingerprint>, bool), HistoryError> {
    let mut found = HashSet::new();
    let stopped = backend.count(query, &[FINGERPRINT], None, &mut |part, rows| {
        let column = part.column(FINGERPRINT);
        let numbers: HashSet<u32> = rows
            .iter()
            .map(|row| column.numbers[*row as usize])
            .collect();
        found.extend(
            numbers
                .into_iter()
                .filter_map(|number| fingerprint(&column.values[number as usize])),
        );
    })?;
    Ok((found, stopped.is_none()))
}

pub(super) fn fingerprint(value: &Option<Value<'_>>) -> Option<Fingerprint> {
    let Some(Value::Text(text)) = value else {
        return None;
    };
    text.parse().ok()
}

/// Counts alerts in at most `steps_max` steps up to `until`.
pub(super) fn histogram(
    backend: &(impl Backend + ?Sized),
    query: &Query,
    until: UnixMillis,
    steps_max: u64,
    with_baseline: bool,
) -> Result<rest::Histogram, HistoryError> {
    let oldest = backend.oldest_at()?.map_or(until.0, |oldest| oldest.0);
    let since = query.since.map_or(oldest, |since| since.0).min(until.0);
    let step_ms = step_ms(until.0 - since, steps_max);
    let from = since - since % step_ms;
    let steps = usize::try_from((until.0 - from).div_ceil(step_ms)).unwrap_or(usize::MAX);
    let first_hour = from.saturating_sub(BASELINE_DAYS * DAY_MS).max(oldest) / HOUR_MS;

    // By the number of the priority.
    let mut alerts: [Option<Vec<u64>>; 256] = [const { None }; 256];
    let mut hours: FxHashMap<u64, u64> = FxHashMap::default();
    let query = Query {
        until: Some(until),
        ..query.clone()
    };
    // The first step can begin before the range, but has only the alerts within it: the sum is what a search lists.
    let mut reason = backend.count(
        &query,
        &["priority"],
        Some(Resolution { from, step_ms }),
        &mut |part, rows| {
            let priorities = priorities(&part.column("priority"));
            for &row in &rows {
                let counts = alerts[usize::from(priorities[row as usize])]
                    .get_or_insert_with(|| vec![0_u64; steps]);
                let step = part.keys[row as usize]
                    .0
                    .checked_sub(from)
                    .and_then(|it| usize::try_from(it / step_ms).ok());
                step.and_then(|step| counts.get_mut(step))
                    .into_iter()
                    .for_each(|count| *count += part.alerts(row));
            }
        },
    )?;
    let has_baseline = with_baseline && first_hour + 24 <= until.0 / HOUR_MS;
    if has_baseline {
        let [since, until] =
            [first_hour, until.0 / HOUR_MS - 23].map(|hour| Some(UnixMillis(hour * HOUR_MS)));
        let resolution = Some(Resolution {
            from: 0,
            step_ms: HOUR_MS,
        });
        let stopped = backend.count(
            &Query {
                since,
                until,
                ..query
            },
            &[],
            resolution,
            &mut |part, rows| {
                rows.into_iter().for_each(|row| {
                    *hours
                        .entry(part.keys[row as usize].0 / HOUR_MS)
                        .or_default() += part.alerts(row)
                });
            },
        )?;
        reason = reason.or(stopped);
    }

    let usual = |step: u64| {
        let hour = (from + step * step_ms) / HOUR_MS;
        let days = (1..=BASELINE_DAYS)
            .map_while(|day| hour.checked_sub(24 * day))
            .filter(|hour| *hour >= first_hour);
        let mut counts: Vec<u64> = days
            .map(|hour| hours.get(&hour).copied().unwrap_or_default())
            .collect();
        counts.sort_unstable();
        let median = counts.get(counts.len() / 2).copied().unwrap_or_default();
        median as f64 * step_ms as f64 / HOUR_MS as f64
    };
    let named = |(number, counts): (u8, Option<_>)| Some((priority_name(number), counts?));
    Ok(rest::Histogram {
        from: rfc3339(UnixMillis(from)),
        step_ms,
        alerts: (0..=u8::MAX).zip(alerts).filter_map(named).collect(),
        baseline: has_baseline.then(|| (0..steps as u64).map(usual).collect()),
        complete: reason.is_none(),
        reason,
    })
}

/// Counts alerts by the values of fields.
pub(crate) fn facets(
    backend: &(impl Backend + ?Sized),
    query: &Query,
    wanted: &FacetQuery,
) -> Result<rest::Facets, HistoryError> {
    let prefix = wanted.prefix.to_lowercase();
    let by = wanted.by.as_deref();
    let columns = wanted
        .fields
        .iter()
        .map(String::as_str)
        .chain(by)
        .chain(["priority"]);
    let columns: Vec<&str> = columns.map(column_of).collect();
    let findings = &query.filter.findings;
    let mut alerts = 0;
    let mut values: Vec<FxHashMap<String, Count>> = vec![FxHashMap::default(); wanted.fields.len()];
    let mut values_left = VALUES_MAX;
    let stopped = backend.count(query, &columns, None, &mut |part, rows| {
        alerts += rows.iter().map(|row| part.alerts(*row)).sum::<u64>();
        let priorities = priorities(&part.column("priority"));
        let by_column = by.map(|name| part.values_of(name, findings));
        for (field, values) in wanted.fields.iter().zip(&mut values) {
            let column = part.values_of(field, findings);
            for ((value, by_value), (alerts, priority)) in
                count(part, &column, by_column.as_ref(), &priorities, &rows)
            {
                let others = by_column.as_ref().zip(by);
                let others =
                    others.map(|(column, name)| texts(name, &column.values[by_value as usize]));
                for text in texts(field, &column.values[value as usize]) {
                    if !prefix.is_empty() && !text.to_lowercase().starts_with(&prefix) {
                        continue;
                    }
                    let Some(count) = entry(values, text, &mut values_left) else {
                        continue;
                    };
                    count.alerts += alerts;
                    count.priority = count.priority.into_iter().chain([priority]).min();
                    for other in others.iter().flatten() {
                        if let Some(of_both) = entry(&mut count.by, other.clone(), &mut values_left)
                        {
                            *of_both += alerts;
                        }
                    }
                }
            }
        }
    })?;
    let too_many =
        || format!("the fields have more than {VALUES_MAX} different values; narrow the search");
    let reason = stopped.or_else(|| (values_left == 0).then(too_many));
    let facets = wanted
        .fields
        .iter()
        .zip(values)
        .map(|(field, values)| facet(field, values, wanted.top));
    Ok(rest::Facets {
        alerts,
        facets: facets.collect(),
        complete: reason.is_none(),
        reason,
    })
}

/// Returns the length of the steps that divide a time range into at most `steps_max`.
fn step_ms(range_ms: u64, steps_max: u64) -> u64 {
    // The first step can begin before the range.
    let least = range_ms.div_ceil(steps_max.saturating_sub(1).max(1));
    STEPS_MS
        .into_iter()
        .find(|step| *step >= least)
        .unwrap_or_else(|| least.next_multiple_of(DAY_MS))
}

#[derive(Debug, Clone, Default)]
struct Count {
    alerts: u64,
    priority: Option<u8>,
    by: FxHashMap<String, u64>,
}

/// Returns the count of a value; `None` for new values beyond the limit.
fn entry<'m, T: Default>(
    counts: &'m mut FxHashMap<String, T>,
    text: String,
    left: &mut usize,
) -> Option<&'m mut T> {
    if !counts.contains_key(&text) {
        *left = left.checked_sub(1)?;
    }
    Some(counts.entry(text).or_default())
}

pub(super) fn priorities(column: &Column<'_>) -> Vec<u8> {
    let number = |value: &Option<Value<'_>>| match value {
        Some(Value::Unsigned(number)) => u8::try_from(*number).unwrap_or(u8::MAX),
        Some(_) | None => u8::MAX,
    };
    let by_value: Vec<u8> = column.values.iter().map(number).collect();
    column
        .numbers
        .iter()
        .map(|value| by_value[*value as usize])
        .collect()
}

fn priority_name(number: u8) -> String {
    Priority::from_number(number)
        .unwrap_or(Priority::Debug)
        .name()
        .to_owned()
}

/// Counts the combinations of two values in these rows, with the highest priority of each.
fn count(
    part: &Part,
    column: &Column<'_>,
    by: Option<&Column<'_>>,
    priorities: &[u8],
    rows: &[u32],
) -> FxHashMap<(u32, u32), (u64, u8)> {
    let mut counts = FxHashMap::default();
    for (row, alerts_in_row) in rows.iter().map(|row| (*row as usize, part.alerts(*row))) {
        if column.numbers[row] == 0 {
            continue;
        }
        let values = (column.numbers[row], by.map_or(0, |by| by.numbers[row]));
        let (alerts, priority) = counts.entry(values).or_insert((0, u8::MAX));
        *alerts += alerts_in_row;
        *priority = priorities[row].min(*priority);
    }
    counts
}

/// Returns a value as text, or the different items of a list: an alert counts once for each.
pub(super) fn texts(field: &str, value: &Option<Value<'_>>) -> Vec<String> {
    match value {
        None => Vec::new(),
        Some(Value::List(items)) => Vec::from_iter(BTreeSet::from_iter(
            items.iter().map(|item| item.to_field_value().to_string()),
        )),
        Some(Value::Unsigned(number)) if field == "priority" => {
            vec![priority_name(u8::try_from(*number).unwrap_or(u8::MAX))]
        }
        Some(value) => vec![value.to_field_value().to_string()],
    }
}

fn facet(field: &str, values: FxHashMap<String, Count>, top: usize) -> rest::Facet {
    let distinct = values.len() as u64;
    let mut values: Vec<_> = values.into_iter().collect();
    values.sort_unstable_by(|left, right| {
        right
            .1
            .alerts
            .cmp(&left.1.alerts)
            .then_with(|| left.0.cmp(&right.0))
    });
    values.truncate(top);
    let describe = |(
        value,
        Count {
            alerts,
            priority,
            by,
        },
    ): (String, Count)| {
        let priority = priority_name(priority.unwrap_or(u8::MAX));
        rest::FacetValue {
            value,
            alerts,
            priority,
            by: by.into_iter().collect(),
        }
    };
    rest::Facet {
        field: field.to_owned(),
        distinct,
        values: values.into_iter().map(describe).collect(),
    }
}
