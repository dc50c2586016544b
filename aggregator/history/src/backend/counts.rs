//! Counts alerts over time and by value.

use std::collections::BTreeSet;

use rustc_hash::FxHashMap;
use tiercel_alert::{Fingerprint, Priority};
use tiercel_detection::field::Value;
use tiercel_rest as rest;
use tiercel_state::{UnixMillis, rfc3339};

use super::{Backend, Resolution};
use crate::block::columns::{Column, IncidentStates, Part, column_of};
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

/// The baseline of a step is the median of the same hour on this many earlier days.
const BASELINE_DAYS: u64 = 14;

/// The number of each priority is a byte, so it can index an array of this length.
const PRIORITY_NUMBERS: usize = 256;

/// Selects the fields whose values are counted.
#[derive(Debug, Clone, Default)]
pub struct FacetQuery {
    pub fields: Vec<String>,
    /// A second field. The alerts with each value of `fields` are also counted by its values.
    pub by: Option<String>,
    /// Only values that begin with this text, ignoring case.
    pub prefix: String,
    /// Maximum number of values of each field.
    pub top: usize,
}

/// Parses a value of the column with the fingerprints.
pub(super) fn fingerprint(value: &Option<Value<'_>>) -> Option<Fingerprint> {
    let Some(Value::Text(text)) = value else {
        return None;
    };
    text.parse().ok()
}

/// Counts the matching alerts of each priority in at most `steps_max` steps up to `until`. The
/// baseline is the usual number of alerts in each step: the median of that hour on earlier days.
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

    // The steps begin at a multiple of their length.
    let from = since - since % step_ms;
    let steps = usize::try_from((until.0 - from).div_ceil(step_ms)).unwrap_or(usize::MAX);

    let query = Query {
        until: Some(until),
        ..query.clone()
    };

    // Count the alerts of each priority in each step. The first step can begin before the range of
    // the query, but counts only alerts within that range, so that the total matches the list of
    // alerts.
    let mut by_priority = [const { None::<Vec<u64>> }; PRIORITY_NUMBERS];
    let resolution = Some(Resolution { from, step_ms });

    // `count` passes the matching rows of each part of the history. It returns the reason why the
    // counts are incomplete, if they are.
    let mut reason = backend.count(&query, &["priority"], resolution, &mut |part, rows| {
        let priorities = priorities(&part.column("priority"));
        for row in rows {
            let priority = usize::from(priorities[row as usize]);
            let counts = by_priority[priority].get_or_insert_with(|| vec![0; steps]);
            let (received_at, ..) = part.keys[row as usize];
            if let Some(elapsed_ms) = received_at.checked_sub(from)
                && let Ok(step) = usize::try_from(elapsed_ms / step_ms)
                && let Some(count) = counts.get_mut(step)
            {
                *count += part.alerts(row);
            }
        }
    })?;

    // A baseline needs at least one day of earlier alerts. Hours are counted since 1970.
    let first_hour = from.saturating_sub(BASELINE_DAYS * DAY_MS).max(oldest) / HOUR_MS;
    let last_hour = until.0 / HOUR_MS;
    let mut baseline = None;
    if with_baseline && first_hour + 24 <= last_hour {
        // The latest hour that is needed is the one a day before `last_hour`. It ends where hour
        // `last_hour - 23` begins.
        let earlier = Query {
            since: Some(UnixMillis(first_hour * HOUR_MS)),
            until: Some(UnixMillis((last_hour - 23) * HOUR_MS)),
            ..query
        };
        let (hours, stopped) = count_by_hour(backend, &earlier)?;
        reason = reason.or(stopped);

        // The median is that of a whole hour, so it is scaled to the length of a step.
        let usual = (0..steps as u64).map(|step| {
            let hour = (from + step * step_ms) / HOUR_MS;
            median_of_earlier_days(&hours, hour, first_hour) as f64 * step_ms as f64
                / HOUR_MS as f64
        });
        baseline = Some(usual.collect());
    }

    // `by_priority` is indexed by the number of the priority. Priorities without alerts are
    // omitted.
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

/// Counts the matching alerts in each hour since 1970. Also returns the reason if some alerts were
/// not counted.
fn count_by_hour(
    backend: &(impl Backend + ?Sized),
    query: &Query,
) -> Result<(FxHashMap<u64, u64>, Option<String>), HistoryError> {
    let resolution = Some(Resolution {
        from: 0,
        step_ms: HOUR_MS,
    });
    let mut hours = FxHashMap::default();
    let stopped = backend.count(query, &[], resolution, &mut |part, rows| {
        for row in rows {
            let (received_at, ..) = part.keys[row as usize];
            *hours.entry(received_at / HOUR_MS).or_default() += part.alerts(row);
        }
    })?;
    Ok((hours, stopped))
}

/// Returns the median number of alerts at the same hour of the days before `hour`. The hours before
/// `first_hour` were not counted, so they are left out.
fn median_of_earlier_days(hours: &FxHashMap<u64, u64>, hour: u64, first_hour: u64) -> u64 {
    let mut counts: Vec<u64> = (1..=BASELINE_DAYS)
        .map_while(|day| hour.checked_sub(24 * day))
        .filter(|earlier| *earlier >= first_hour)
        .map(|earlier| hours.get(&earlier).copied().unwrap_or_default())
        .collect();
    counts.sort_unstable();
    counts.get(counts.len() / 2).copied().unwrap_or_default()
}

/// Counts how many matching alerts have each value of the wanted fields, and returns the most
/// frequent values of each field.
pub(crate) fn facets(
    backend: &(impl Backend + ?Sized),
    query: &Query,
    wanted: &FacetQuery,
) -> Result<rest::Facets, HistoryError> {
    // Besides the wanted fields, two more columns are read: the field `by`, which splits each count
    // further, and the priority, because each value is shown with its most severe priority.
    let fields = wanted.fields.iter().map(String::as_str);
    let columns: Vec<&str> = fields
        .chain(wanted.by.as_deref())
        .chain(["priority"])
        .map(column_of)
        .collect();

    let mut counter = FacetCounter {
        wanted,
        prefix: wanted.prefix.to_lowercase(),
        alerts: 0,
        by_field: vec![FxHashMap::default(); wanted.fields.len()],
        values_left: VALUES_MAX,
    };
    let stopped = backend.count(query, &columns, None, &mut |part, rows| {
        counter.add(part, &rows, &query.filter.incidents);
    })?;

    // The counts are incomplete if the backend stopped early, or if there were too many values.
    let too_many =
        || format!("the fields have more than {VALUES_MAX} different values; narrow the search");
    let reason = stopped.or_else(|| (counter.values_left == 0).then(too_many));
    let facets = wanted
        .fields
        .iter()
        .zip(counter.by_field)
        .map(|(field, values)| facet(field, values, wanted.top));
    Ok(rest::Facets {
        alerts: counter.alerts,
        facets: facets.collect(),
        complete: reason.is_none(),
        reason,
    })
}

/// What [`facets`] has counted so far.
struct FacetCounter<'a> {
    wanted: &'a FacetQuery,
    /// The prefix of the query in lower case.
    prefix: String,
    alerts: u64,
    /// For each field of the query, the count of each value.
    by_field: Vec<FxHashMap<String, Count>>,
    /// How many further values may be added, in all fields together.
    values_left: usize,
}

impl FacetCounter<'_> {
    /// Counts the alerts in these rows under their values of each wanted field. If the query has a
    /// field `by`, each count is also split by the values of that field.
    fn add(&mut self, part: &Part, rows: &[u32], incidents: &IncidentStates) {
        self.alerts += rows.iter().map(|row| part.alerts(*row)).sum::<u64>();
        let priorities = priorities(&part.column("priority"));
        let by_field = self.wanted.by.as_deref();
        let by_column = by_field.map(|name| part.values_of(name, incidents));

        for (field, counts) in self.wanted.fields.iter().zip(&mut self.by_field) {
            let column = part.values_of(field, incidents);

            // Count by the indexes of the values first, so that each distinct pair (value, `by`
            // value) is converted to text only once.
            let pairs = count_pairs(part, &column, by_column.as_ref(), &priorities, rows);

            // A list, such as the tags, has several texts, and the alerts count for each of them.
            // `values_left` limits the number of different values over all fields.
            for ((value_index, by_index), (alerts, priority)) in pairs {
                let by_texts = match (by_field, &by_column) {
                    (Some(name), Some(column)) => texts(name, &column.values[by_index as usize]),
                    _ => Vec::new(),
                };
                for text in texts(field, &column.values[value_index as usize]) {
                    if !self.prefix.is_empty() && !text.to_lowercase().starts_with(&self.prefix) {
                        continue;
                    }
                    if let Some(count) = entry_if_room(counts, text, &mut self.values_left) {
                        count.add(alerts, priority, &by_texts, &mut self.values_left);
                    }
                }
            }
        }
    }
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

/// The alerts with one value of a field.
#[derive(Debug, Clone, Default)]
struct Count {
    alerts: u64,
    /// The number of the most severe priority.
    priority: Option<u8>,
    /// The same alerts by the values of [`FacetQuery::by`].
    by: FxHashMap<String, u64>,
}

impl Count {
    fn add(&mut self, alerts: u64, priority: u8, by_texts: &[String], values_left: &mut usize) {
        self.alerts += alerts;
        self.priority = Some(self.priority.map_or(priority, |known| known.min(priority)));
        for text in by_texts {
            if let Some(count) = entry_if_room(&mut self.by, text.clone(), values_left) {
                *count += alerts;
            }
        }
    }
}

/// Returns the count of a value, and creates it if the value is new. `left` is how many more values
/// may be added; if it is 0, a new value returns `None`.
fn entry_if_room<'m, T: Default>(
    counts: &'m mut FxHashMap<String, T>,
    text: String,
    left: &mut usize,
) -> Option<&'m mut T> {
    if !counts.contains_key(&text) {
        *left = left.checked_sub(1)?;
    }
    Some(counts.entry(text).or_default())
}

/// Returns the number of the priority of each row, or `u8::MAX` if the row has none.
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

/// Counts the alerts in these rows by their pair of values in `column` and `by`. The keys of the
/// result are the numbers of both values, and each count comes with its most severe priority.
fn count_pairs(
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

/// Returns the `top` most frequent values of a field.
fn facet(field: &str, values: FxHashMap<String, Count>, top: usize) -> rest::Facet {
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
