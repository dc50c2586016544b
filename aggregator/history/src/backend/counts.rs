//! Counts alerts over time (histograms) and by field value (facets).

use std::collections::BTreeSet;

use rustc_hash::FxHashMap;
use tiercel_alert::{Fingerprint, Priority};
use tiercel_detection::field::Value;
use tiercel_rest as rest;
use tiercel_state::{UnixMillis, rfc3339};

use super::{Backend, Resolution};
use crate::block::columns::{Column, IncidentStates, Part, column_for};
use crate::{HistoryError, Query};

/// Maximum number of distinct values across all fields in a facet query (about 30 MB).
const VALUES_MAX: usize = 200_000;

const SECOND_MS: u64 = 1_000;
pub(crate) const HOUR_MS: u64 = 3_600 * SECOND_MS;
pub(super) const DAY_MS: u64 = 24 * HOUR_MS;

/// Candidate histogram steps (bucket widths). If none is wide enough, a whole number of days is
/// used.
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

/// A bucket's baseline is the median for the same hour over this many previous days.
const BASELINE_DAYS: u64 = 14;

/// Priorities are stored as a `u8`, so any value can index an array of this length.
const PRIORITY_NUMBERS: usize = 256;

/// Selects the fields whose values are counted.
#[derive(Debug, Clone, Default)]
pub struct FacetQuery {
    pub fields: Vec<String>,
    /// A second field to break down each value by.
    pub by: Option<String>,
    /// Only values with this prefix are counted. The comparison is case-insensitive.
    pub prefix: String,
    /// Maximum number of values per field.
    pub top: usize,
}

/// Parses a value from the fingerprint column.
pub(super) fn parse_fingerprint(value: &Option<Value<'_>>) -> Option<Fingerprint> {
    let Some(Value::Text(text)) = value else {
        return None;
    };
    text.parse().ok()
}

/// Counts matching alerts by priority in at most `buckets_max` buckets ending at `until`. With
/// `with_baseline`, also computes each bucket's typical count from the median for the same hour on
/// previous days.
pub(super) fn histogram(
    backend: &(impl Backend + ?Sized),
    query: &Query,
    until: UnixMillis,
    buckets_max: u64,
    with_baseline: bool,
) -> Result<rest::Histogram, HistoryError> {
    let oldest = backend.oldest_at()?.map_or(until.0, |oldest| oldest.0);
    let since = query.since.map_or(oldest, |since| since.0).min(until.0);
    let step_ms = step_ms(until.0 - since, buckets_max);

    // Align buckets to a multiple of their width.
    let from = since - since % step_ms;
    let buckets = usize::try_from((until.0 - from).div_ceil(step_ms)).unwrap_or(usize::MAX);

    let query = Query {
        until: Some(until),
        ..query.clone()
    };

    // The first bucket can start before the query's range, but it only counts alerts within the
    // range so that the total matches the alert list.
    let mut by_priority = [const { None::<Vec<u64>> }; PRIORITY_NUMBERS];
    let resolution = Some(Resolution { from, step_ms });

    let mut reason = backend.count(&query, &["priority"], resolution, &mut |part, rows| {
        let priorities = priorities(&part.column("priority"));
        for row in rows {
            let priority = usize::from(priorities[row as usize]);
            let counts = by_priority[priority].get_or_insert_with(|| vec![0; buckets]);
            let (received_at, ..) = part.keys[row as usize];
            if let Some(elapsed_ms) = received_at.checked_sub(from)
                && let Ok(bucket) = usize::try_from(elapsed_ms / step_ms)
                && let Some(count) = counts.get_mut(bucket)
            {
                *count += part.alerts(row);
            }
        }
    })?;

    reason = reason.or_else(|| backend.describe_removed(&query));

    // Evidence outlives the alerts around it, so it says nothing about typical counts.
    let complete_since = oldest.max(backend.removed_through().unwrap_or_default().0);

    // A baseline needs at least one day of earlier alerts. Hours are numbered from the Unix epoch.
    let first_hour = from
        .saturating_sub(BASELINE_DAYS * DAY_MS)
        .max(complete_since)
        / HOUR_MS;
    let last_hour = until.0 / HOUR_MS;
    let mut baseline = None;
    if with_baseline && first_hour + 24 <= last_hour {
        // The last hour needed is `last_hour - 24`, and `until` is exclusive.
        let earlier = Query {
            since: Some(UnixMillis(first_hour * HOUR_MS)),
            until: Some(UnixMillis((last_hour - 23) * HOUR_MS)),
            ..query
        };
        let (hours, stop_reason) = count_by_hour(backend, &earlier)?;
        reason = reason.or(stop_reason);

        // Scale the hourly median to the bucket width.
        let typical = (0..buckets as u64).map(|bucket| {
            let hour = (from + bucket * step_ms) / HOUR_MS;
            median_of_earlier_days(&hours, hour, first_hour) as f64 * step_ms as f64
                / HOUR_MS as f64
        });
        baseline = Some(typical.collect());
    }

    // Omit priorities that have no alerts.
    let alerts = (0..=u8::MAX)
        .zip(by_priority)
        .filter_map(|(number, counts)| Some((priority_name(number), counts?)));
    Ok(rest::Histogram {
        from: rfc3339(UnixMillis(from)),
        step_ms,
        alerts: alerts.collect(),
        baseline,
        complete: reason.is_none(),
        reason,
    })
}

/// Counts matching alerts, keyed by hours since the Unix epoch. If the counts are incomplete, also
/// returns the reason.
fn count_by_hour(
    backend: &(impl Backend + ?Sized),
    query: &Query,
) -> Result<(FxHashMap<u64, u64>, Option<String>), HistoryError> {
    let resolution = Some(Resolution {
        from: 0,
        step_ms: HOUR_MS,
    });
    let mut hours = FxHashMap::default();
    let stop_reason = backend.count(query, &[], resolution, &mut |part, rows| {
        for row in rows {
            let (received_at, ..) = part.keys[row as usize];
            *hours.entry(received_at / HOUR_MS).or_default() += part.alerts(row);
        }
    })?;
    Ok((hours, stop_reason))
}

/// Returns the median alert count for the same hour on previous days, ignoring the uncounted hours
/// before `first_hour`.
fn median_of_earlier_days(hours: &FxHashMap<u64, u64>, hour: u64, first_hour: u64) -> u64 {
    let mut counts: Vec<u64> = (1..=BASELINE_DAYS)
        .map_while(|day| hour.checked_sub(24 * day))
        .filter(|earlier| *earlier >= first_hour)
        .map(|earlier| hours.get(&earlier).copied().unwrap_or_default())
        .collect();
    counts.sort_unstable();
    counts.get(counts.len() / 2).copied().unwrap_or_default()
}

/// Returns each requested field's most frequent values and their alert counts.
pub(crate) fn facets(
    backend: &(impl Backend + ?Sized),
    query: &Query,
    facet_query: &FacetQuery,
) -> Result<rest::Facets, HistoryError> {
    // Also read the priority, because each value is reported with the most severe priority among
    // its alerts.
    let fields = facet_query.fields.iter().map(String::as_str);
    let columns: Vec<&str> = fields
        .chain(facet_query.by.as_deref())
        .chain(["priority"])
        .map(column_for)
        .collect();

    let mut counter = FacetCounter {
        facet_query,
        prefix: facet_query.prefix.to_lowercase(),
        alerts: 0,
        by_field: vec![FxHashMap::default(); facet_query.fields.len()],
        values_left: VALUES_MAX,
    };
    let stop_reason = backend.count(query, &columns, None, &mut |part, rows| {
        counter.add(part, &rows, &query.filter.incidents);
    })?;

    // The counts are incomplete if the backend stopped early, or if there were too many values.
    let too_many =
        || format!("the fields have more than {VALUES_MAX} distinct values; narrow the search");
    let reason = stop_reason
        .or_else(|| (counter.values_left == 0).then(too_many))
        .or_else(|| backend.describe_removed(query));
    let facets = facet_query
        .fields
        .iter()
        .zip(counter.by_field)
        .map(|(field, values)| facet(field, values, facet_query.top));
    Ok(rest::Facets {
        alerts: counter.alerts,
        facets: facets.collect(),
        complete: reason.is_none(),
        reason,
    })
}

/// Running totals for [`facets`].
struct FacetCounter<'a> {
    facet_query: &'a FacetQuery,
    /// The query's prefix, lowercased.
    prefix: String,
    alerts: u64,
    /// Value counts for each requested field.
    by_field: Vec<FxHashMap<String, ValueCounts>>,
    /// How many more distinct values can be added across all fields.
    values_left: usize,
}

impl FacetCounter<'_> {
    /// Adds these rows to each requested field's counts, broken down by the `by` field if there is
    /// one.
    fn add(&mut self, part: &Part, rows: &[u32], incidents: &IncidentStates) {
        self.alerts += rows.iter().map(|row| part.alerts(*row)).sum::<u64>();
        let priorities = priorities(&part.column("priority"));
        let by_field = self.facet_query.by.as_deref();
        let by_column = by_field.map(|name| part.field_values(name, incidents));

        for (field, counts) in self.facet_query.fields.iter().zip(&mut self.by_field) {
            let column = part.field_values(field, incidents);

            // Count by value index first so that each distinct pair of values is only converted to
            // strings once.
            let pairs = count_pairs(part, &column, by_column.as_ref(), &priorities, rows);

            // For list values such as tags, an alert counts toward every item.
            for ((value_index, by_index), (alerts, priority)) in pairs {
                let by_values = match (by_field, &by_column) {
                    (Some(name), Some(column)) => {
                        to_strings(name, &column.values[by_index as usize])
                    }
                    _ => Vec::new(),
                };
                for text in to_strings(field, &column.values[value_index as usize]) {
                    if !self.prefix.is_empty() && !text.to_lowercase().starts_with(&self.prefix) {
                        continue;
                    }
                    if let Some(count) = entry_if_room(counts, text, &mut self.values_left) {
                        count.add(alerts, priority, &by_values, &mut self.values_left);
                    }
                }
            }
        }
    }
}

/// Picks a bucket width that divides the range into at most `buckets_max` buckets.
fn step_ms(range_ms: u64, buckets_max: u64) -> u64 {
    // Reserve one bucket because the first can start before the range.
    let step_ms_min = range_ms.div_ceil(buckets_max.saturating_sub(1).max(1));
    STEPS_MS
        .into_iter()
        .find(|step| *step >= step_ms_min)
        .unwrap_or_else(|| step_ms_min.next_multiple_of(DAY_MS))
}

/// Totals for one field value.
#[derive(Debug, Clone, Default)]
struct ValueCounts {
    alerts: u64,
    /// The most severe priority, as a number.
    priority: Option<u8>,
    /// The breakdown by [`FacetQuery::by`].
    by: FxHashMap<String, u64>,
}

impl ValueCounts {
    fn add(&mut self, alerts: u64, priority: u8, by_values: &[String], values_left: &mut usize) {
        self.alerts += alerts;
        self.priority = Some(
            self.priority
                .map_or(priority, |current| current.min(priority)),
        );
        for text in by_values {
            if let Some(count) = entry_if_room(&mut self.by, text.clone(), values_left) {
                *count += alerts;
            }
        }
    }
}

/// Returns a value's counter, inserting it and decrementing `values_left` if the value is new.
/// Returns `None` if there is no room for a new value.
fn entry_if_room<'m, T: Default>(
    counts: &'m mut FxHashMap<String, T>,
    text: String,
    values_left: &mut usize,
) -> Option<&'m mut T> {
    if !counts.contains_key(&text) {
        *values_left = values_left.checked_sub(1)?;
    }
    Some(counts.entry(text).or_default())
}

/// Returns each row's numeric priority, or `u8::MAX` if it is missing.
pub(super) fn priorities(column: &Column<'_>) -> Vec<u8> {
    let number = |value: &Option<Value<'_>>| match value {
        Some(Value::Unsigned(number)) => u8::try_from(*number).unwrap_or(u8::MAX),
        Some(_) | None => u8::MAX,
    };
    let by_value: Vec<u8> = column.values.iter().map(number).collect();
    column
        .value_ids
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

/// Maps each pair of value indexes in `column` and `by` to its alert count and most severe
/// priority.
fn count_pairs(
    part: &Part,
    column: &Column<'_>,
    by: Option<&Column<'_>>,
    priorities: &[u8],
    rows: &[u32],
) -> FxHashMap<(u32, u32), (u64, u8)> {
    let mut counts = FxHashMap::default();
    for (row, alerts_in_row) in rows.iter().map(|row| (*row as usize, part.alerts(*row))) {
        if column.value_ids[row] == 0 {
            continue;
        }
        let values = (column.value_ids[row], by.map_or(0, |by| by.value_ids[row]));
        let (alerts, priority) = counts.entry(values).or_insert((0, u8::MAX));
        *alerts += alerts_in_row;
        *priority = priorities[row].min(*priority);
    }
    counts
}

/// Converts a value to strings: one for a scalar, or one per distinct item for a list.
pub(super) fn to_strings(field: &str, value: &Option<Value<'_>>) -> Vec<String> {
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

/// Returns the `top` most frequent values of a field.
fn facet(field: &str, values: FxHashMap<String, ValueCounts>, top: usize) -> rest::Facet {
    let distinct = values.len() as u64;
    let mut values: Vec<_> = values.into_iter().collect();
    values.sort_unstable_by(|(left_value, left), (right_value, right)| {
        let most_frequent_first = right.alerts.cmp(&left.alerts);
        most_frequent_first.then_with(|| left_value.cmp(right_value))
    });
    values.truncate(top);

    let values = values.into_iter().map(|(value, count)| rest::FacetValue {
        value,
        alerts: count.alerts,
        priority: rest::Priority::from(&*priority_name(count.priority.unwrap_or(u8::MAX))),
        by: count.by.into_iter().collect(),
    });
    rest::Facet {
        field: field.to_owned(),
        distinct,
        values: values.collect(),
    }
}
