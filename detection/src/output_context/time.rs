//! Timestamp formatting for outputs.

use jiff::tz::TimeZone;
use tiercel_alert::Timestamp;

pub(crate) const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;

/// Formats the local time of day with nanoseconds.
pub(crate) fn time_of_day(time: Timestamp, zone: &TimeZone) -> String {
    format(time, zone, "%H:%M:%S.%9f")
}

/// Formats the local time of day.
pub(crate) fn time_of_day_seconds(time: Timestamp, zone: &TimeZone) -> String {
    format(time, zone, "%H:%M:%S")
}

/// Formats the local date and time with nanoseconds.
pub(crate) fn datetime(time: Timestamp, zone: &TimeZone) -> String {
    format(time, zone, "%Y-%m-%d %H:%M:%S.%9f")
}

/// Formats the local date and time.
pub(crate) fn datetime_seconds(time: Timestamp, zone: &TimeZone) -> String {
    format(time, zone, "%Y-%m-%d %H:%M:%S")
}

/// Formats the time as ISO 8601 in UTC, with nanoseconds and a numeric offset.
pub(crate) fn iso8601(time: Timestamp) -> String {
    format(time, &TimeZone::UTC, "%Y-%m-%dT%H:%M:%S.%9f+0000")
}

fn format(time: Timestamp, zone: &TimeZone, pattern: &str) -> String {
    let timestamp =
        jiff::Timestamp::from_nanosecond(i128::from(time.0)).unwrap_or(jiff::Timestamp::MAX);
    jiff::ZonedDateTime::new(timestamp, zone.clone())
        .strftime(pattern)
        .to_string()
}
