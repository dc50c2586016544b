//! Host name, time zone and time formats of outputs.

pub(crate) mod time;

use std::sync::Arc;

use tiercel_alert::{Text, Timestamp};

/// Data in outputs that is not part of events.
#[derive(Debug, Clone)]
pub struct OutputContext {
    /// Name of the node (`evt.hostname`, `hostname`).
    pub hostname: Text,
    /// Time zone of times of day.
    pub time_zone: jiff::tz::TimeZone,
    /// Format of the time at the start of a line.
    pub time_format: TimeFormat,
    /// Names and values of `static.*`. An engine takes them from its rules.
    pub static_fields: Arc<[(Text, Text)]>,
    /// Whether every alert gets the fields `origin.*`, from which a cluster forms incidents.
    /// Otherwise an alert has the same fields as in Falco.
    pub adds_origin: bool,
}

impl OutputContext {
    pub fn new(hostname: Text, time_zone: jiff::tz::TimeZone) -> Self {
        Self {
            hostname,
            time_zone,
            time_format: TimeFormat::default(),
            static_fields: Arc::default(),
            adds_origin: false,
        }
    }

    pub(crate) fn static_field(&self, key: &str) -> Option<&str> {
        self.static_fields
            .iter()
            .find(|(name, _)| **name == *key)
            .map(|(_, value)| &**value)
    }

    /// Returns the time as it is printed at the start of a line.
    pub fn stamp(&self, time: Timestamp) -> String {
        match self.time_format {
            TimeFormat::TimeOfDay => time::of_day(time, &self.time_zone),
            TimeFormat::Iso8601 => time::iso8601(time),
        }
    }
}

/// Format of the time at the start of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TimeFormat {
    /// `13:53:31.726060287`, local time.
    #[default]
    TimeOfDay,
    /// `2026-07-31T13:53:31.726060287+0000`, in UTC (Falco's `time_format_iso_8601`).
    Iso8601,
}

impl TimeFormat {
    /// Returns the key in `output_fields` that contains the time in nanoseconds since the epoch.
    pub(crate) fn field(self) -> &'static str {
        match self {
            Self::TimeOfDay => "evt.time",
            Self::Iso8601 => "evt.time.iso8601",
        }
    }
}
