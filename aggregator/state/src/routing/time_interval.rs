//! Time intervals in which routes are muted or active, as in Alertmanager.

use std::ops::{Range, RangeInclusive};

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use tiercel_alert::Text;

use crate::time::UnixMillis;

/// A named time interval, defined as the union of its periods.
#[derive(Debug, Clone, PartialEq)]
pub struct TimeInterval {
    /// The name that routes refer to.
    pub name: Text,
    pub periods: Vec<Period>,
}

/// A recurring period. A time matches if each of its components, such as the weekday, falls in one
/// of the corresponding ranges. An empty list of ranges matches anything.
#[derive(Debug, Clone, PartialEq)]
pub struct Period {
    /// Minutes of the day.
    pub times: Vec<Range<i16>>,
    /// Days of the week; Sunday is 0.
    pub weekdays: Vec<RangeInclusive<i16>>,
    /// Days of the month; -1 is the last day.
    pub days_of_month: Vec<RangeInclusive<i16>>,
    /// Months; January is 1.
    pub months: Vec<RangeInclusive<i16>>,
    pub years: Vec<RangeInclusive<i16>>,
    /// The time zone that the ranges are evaluated in.
    pub time_zone: TimeZone,
}

impl TimeInterval {
    pub fn contains(&self, time: UnixMillis) -> bool {
        let time = i64::try_from(time.0)
            .ok()
            .and_then(|time| Timestamp::from_millisecond(time).ok());
        time.is_some_and(|time| {
            self.periods
                .iter()
                .any(|period| period.contains(&time.to_zoned_datetime(period.time_zone.clone())))
        })
    }
}

impl Period {
    /// Returns a period that matches any time.
    pub fn always() -> Self {
        Self {
            times: Vec::new(),
            weekdays: Vec::new(),
            days_of_month: Vec::new(),
            months: Vec::new(),
            years: Vec::new(),
            time_zone: TimeZone::UTC,
        }
    }

    fn contains(&self, time: &ZonedDateTime) -> bool {
        let minute = i16::from(time.hour()) * 60 + i16::from(time.minute());
        let weekday = i16::from(time.weekday().to_sunday_zero_offset());

        (self.times.is_empty() || self.times.iter().any(|range| range.contains(&minute)))
            && matches_ranges(&self.weekdays, weekday)
            && self.matches_day_of_month(time)
            && matches_ranges(&self.months, i16::from(time.month()))
            && matches_ranges(&self.years, time.year())
    }

    fn matches_day_of_month(&self, time: &ZonedDateTime) -> bool {
        let today = i16::from(time.day());
        let month_length = i16::from(time.days_in_month());
        // A negative day counts back from the end of the month and is clamped to the first day.
        let from_start = |day: i16| {
            if day < 0 {
                (month_length + 1 + day).max(1)
            } else {
                day
            }
        };

        self.days_of_month.is_empty()
            || self
                .days_of_month
                .iter()
                .any(|days| (from_start(*days.start())..=from_start(*days.end())).contains(&today))
    }
}

/// Returns whether `value` is in any of the ranges. An empty list matches anything.
fn matches_ranges(ranges: &[RangeInclusive<i16>], value: i16) -> bool {
    ranges.is_empty() || ranges.iter().any(|range| range.contains(&value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(
        clippy::single_range_in_vec_init,
        reason = "a one-element list of ranges is intended"
    )]
    fn period_is_evaluated_in_its_time_zone() {
        let always = Period::always();
        let berlin = TimeZone::get("Europe/Berlin").unwrap();

        // Monday to Friday from 09:00 to 17:00, in minutes of the day.
        let office_hours = Period {
            times: vec![540..1020],
            weekdays: vec![1..=5],
            time_zone: berlin,
            ..always.clone()
        };

        // The last three days of February.
        let month_end = Period {
            days_of_month: vec![-3..=-1],
            months: vec![2..=2],
            ..always.clone()
        };
        let new_year = Period {
            days_of_month: vec![1..=1],
            months: vec![1..=1],
            years: vec![2026..=2027],
            ..always.clone()
        };
        for (period, time, expected) in [
            (&always, "2026-01-01T00:00Z", true),
            // Both dates are Mondays. 09:00 in Berlin is 08:00 UTC in winter and 07:00 UTC in
            // summer.
            (&office_hours, "2026-01-05T08:00Z", true),
            (&office_hours, "2026-01-05T07:59Z", false),
            (&office_hours, "2026-07-06T07:00Z", true),
            (&office_hours, "2026-07-06T15:00Z", false),
            // A Saturday.
            (&office_hours, "2026-07-04T09:00Z", false),
            // February has 29 days in 2024, and 28 in 2026.
            (&month_end, "2024-02-27T12:00Z", true),
            (&month_end, "2024-02-26T12:00Z", false),
            (&month_end, "2026-02-26T12:00Z", true),
            (&month_end, "2026-03-31T12:00Z", false),
            (&new_year, "2027-01-01T23:59Z", true),
            (&new_year, "2028-01-01T00:00Z", false),
        ] {
            let interval = TimeInterval {
                name: "x".into(),
                periods: vec![period.clone()],
            };
            let at: Timestamp = time.parse().unwrap();
            let at = UnixMillis(u64::try_from(at.as_millisecond()).unwrap());
            assert_eq!(interval.contains(at), expected, "{time} {period:?}");
        }
    }
}
