//! Parses Alertmanager-style `time_intervals`.

use std::ops::RangeInclusive;
use std::sync::Arc;

use jiff::tz::TimeZone;
use tiercel_config::{Document, Located};
use tiercel_state::{Period, TimeInterval};

use super::raw::{RawPeriod, RawTimeInterval, RawTimes};

const WEEKDAYS: [&str; 7] = [
    "sunday",
    "monday",
    "tuesday",
    "wednesday",
    "thursday",
    "friday",
    "saturday",
];
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// Parses the named time intervals that routes can refer to. Invalid periods and duplicate names
/// are reported to `document`.
pub(super) fn parse_intervals(
    raw: Vec<RawTimeInterval>,
    document: &mut Document,
) -> Vec<Arc<TimeInterval>> {
    let mut intervals: Vec<Arc<TimeInterval>> = Vec::new();
    for RawTimeInterval {
        name,
        time_intervals,
    } in raw
    {
        if intervals.iter().any(|known| *known.name == *name.value) {
            document.error(
                &name,
                format!("time interval `{}` is listed twice", name.value),
            );
        }
        let periods = time_intervals
            .into_iter()
            .map(|raw| parse_period(raw, document))
            .collect();
        intervals.push(Arc::new(TimeInterval {
            name: name.value.into(),
            periods,
        }));
    }
    intervals
}

/// Resolves a route's time interval names and reports any that are unknown.
pub(super) fn find_intervals(
    names: &[Located<String>],
    intervals: &[Arc<TimeInterval>],
    document: &mut Document,
) -> Vec<Arc<TimeInterval>> {
    let mut found = Vec::new();
    for name in names {
        if let Some(interval) = intervals
            .iter()
            .find(|interval| *interval.name == *name.value)
        {
            found.push(interval.clone());
        } else {
            let known: Vec<&str> = intervals.iter().map(|interval| &*interval.name).collect();
            document.unknown_name(name, "time interval", &known);
        }
    }
    found
}

fn parse_period(raw: RawPeriod, document: &mut Document) -> Period {
    Period {
        times: raw
            .times
            .iter()
            .map(|times| minute_range(times, document))
            .collect(),
        weekdays: parse_ranges(
            &raw.weekdays,
            "weekdays such as `monday` or `monday:friday`",
            |text| index_of_name(&WEEKDAYS, text),
            document,
        ),
        days_of_month: parse_ranges(
            &raw.days_of_month,
            "days such as `1:5` or `-3:-1`",
            parse_day,
            document,
        ),
        months: parse_ranges(
            &raw.months,
            "months such as `may:august` or `5:8`",
            parse_month,
            document,
        ),
        years: parse_ranges(
            &raw.years,
            "years such as `2026` or `2026:2028`",
            |text| parse_number(text, 1970..=9999),
            document,
        ),
        time_zone: raw
            .location
            .map_or(TimeZone::UTC, |name| time_zone(&name, document)),
    }
}

fn parse_number(text: &str, range: RangeInclusive<i16>) -> Option<i16> {
    text.parse().ok().filter(|number| range.contains(number))
}

/// Parses a day of the month. Negative days count back from the end of the month.
fn parse_day(text: &str) -> Option<i16> {
    parse_number(text, -31..=31).filter(|day| *day != 0)
}

/// Parses a month name or number.
fn parse_month(text: &str) -> Option<i16> {
    index_of_name(&MONTHS, text)
        .map(|index| index + 1)
        .or_else(|| parse_number(text, 1..=12))
}

/// Parses `HH:MM` into minutes since midnight.
fn parse_time(text: &str) -> Option<i16> {
    let (hour, minute) = text.split_once(':')?;
    if hour.len() != 2 || minute.len() != 2 {
        return None;
    }

    let hour: i16 = hour.parse().ok()?;
    let minute: i16 = minute.parse().ok()?;
    matches!((hour, minute), (0..=23, 0..=59) | (24, 0)).then_some(hour * 60 + minute)
}

fn minute_of_day(time: &Located<String>, document: &mut Document) -> Option<i16> {
    let minute = parse_time(&time.value);
    if minute.is_none() {
        document.error(
            time,
            format!(
                "expected a time from 00:00 to 24:00, found `{}`",
                time.value
            ),
        );
    }
    minute
}

/// Converts a time-of-day range to minutes since midnight.
fn minute_range(times: &RawTimes, document: &mut Document) -> std::ops::Range<i16> {
    let start = minute_of_day(&times.start_time, document);
    let end = minute_of_day(&times.end_time, document);
    if start.zip(end).is_some_and(|(start, end)| start >= end) {
        document.error(
            &times.end_time,
            "expected a time after `start_time`; to span midnight, use two ranges",
        );
    }
    start.unwrap_or_default()..end.unwrap_or_default()
}

/// Parses values and ranges such as `1` and `1:5`.
fn parse_ranges(
    values: &[Located<String>],
    expected: &str,
    parse: impl Fn(&str) -> Option<i16>,
    document: &mut Document,
) -> Vec<RangeInclusive<i16>> {
    let mut ranges = Vec::new();
    for text in values {
        let (start, end) = text
            .value
            .split_once(':')
            .unwrap_or((&text.value, &text.value));
        let range = parse(start.trim()).zip(parse(end.trim()));

        // A range such as `28:-1` is valid, because a negative day counts from the end of the
        // month.
        match range.filter(|(start, end)| start <= end || (*start > 0 && *end < 0)) {
            Some((start, end)) => ranges.push(start..=end),
            None => document.error(text, format!("expected {expected}, found `{}`", text.value)),
        }
    }
    ranges
}

fn index_of_name(names: &[&str], text: &str) -> Option<i16> {
    let index = names
        .iter()
        .position(|name| name.eq_ignore_ascii_case(text))?;
    i16::try_from(index).ok()
}

fn time_zone(name: &Located<String>, document: &mut Document) -> TimeZone {
    if name.value == "Local" {
        return TimeZone::system();
    }
    TimeZone::get(&name.value).unwrap_or_else(|_| {
        let message = format!(
            "unknown time zone `{}`; use a name such as Europe/Berlin and make sure that tzdata \
             is installed",
            name.value
        );
        document.error(name, message);
        TimeZone::UTC
    })
}
