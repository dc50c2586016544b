//! Time intervals in which routes are muted or active, as in Alertmanager.

use std::ops::{Range, RangeInclusive};

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use tiercel_alert::Text;

use crate::UnixMillis;

/// A named time interval: any of its periods.
#[derive(Debug, Clone, PartialEq)]
pub struct TimeInterval {
    /// Name, as routes refer to it.
    pub name: Text,
    pub periods: Vec<Period>,
}

/// A recurring period. A time must be in one range of each kind; a kind without ranges does not restrict it.
#[derive(Debug, Clone, PartialEq)]
pub struct Period {
    /// Minutes of the day.
    pub times: Vec<Range<i16>>,
    /// Days of the week; Sunday is 0.
    pub weekdays: Vec<RangeInclusive<i16>>,
    /// Days of the month; -1 is the last one.
    pub days_of_month: Vec<RangeInclusive<i16>>,
    /// Months; January is 1.
    pub months: Vec<RangeInclusive<i16>>,
    pub years: Vec<RangeInclusive<i16>>,
    /// Where the times apply.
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
                .any(|it| it.contains(&time.to_zoned_datetime(it.time_zone.clone())))
        })
    }
}

impl Period {
    /// Returns a period without restrictions.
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
        let is_in = |ranges: &[RangeInclusive<i16>], value: i16| {
            ranges.is_empty() || ranges.iter().any(|range| range.contains(&value))
        };
        let minute = i16::from(time.hour()) * 60 + i16::from(time.minute());
        let day = i16::from(time.day());
        let length = i16::from(time.days_in_month());
        // Clamped, so that `1:31` contains all days of each month.
        let from_start = |day: i16| {
            if day < 0 {
                (length + 1 + day).max(1)
            } else {
                day
            }
        };
        let contains_day = |days: &RangeInclusive<i16>| {
            (from_start(*days.start())..=from_start(*days.end())).contains(&day)
        };
        (self.times.is_empty() || self.times.iter().any(|range| range.contains(&minute)))
            && is_in(
                &self.weekdays,
                i16::from(time.weekday().to_sunday_zero_offset()),
            )
            && (self.days_of_month.is_empty() || self.days_of_month.iter().any(contains_day))
            && is_in(&self.months, i16::from(time.month()))
            && is_in(&self.years, time.year())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(
        clippy::single_range_in_vec_init,
        reason = "a list of ranges with one element"
    )]
    fn period_contains_times_of_its_time_zone() {
        let all = Period::always();
        let berlin = TimeZone::get("Europe/Berlin").unwrap();
        let office = Period {
            times: vec![540..1020],
            weekdays: vec![1..=5],
            time_zone: berlin,
            ..all.clone()
        };
        let month_end = Period {
            days_of_month: vec![-3..=-1],
            months: vec![2..=2],
            ..all.clone()
        };
        let new_year = Period {
            days_of_month: vec![1..=1],
            months: vec![1..=1],
            years: vec![2026..=2027],
            ..all.clone()
        };
        for (period, time, expected) in [
            (&all, "2026-01-01T00:00Z", true),
            // Monday in winter and in summer.
            (&office, "2026-01-05T08:00Z", true),
            (&office, "2026-01-05T07:59Z", false),
            (&office, "2026-07-06T07:00Z", true),
            (&office, "2026-07-06T15:00Z", false),
            (&office, "2026-07-04T09:00Z", false),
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
