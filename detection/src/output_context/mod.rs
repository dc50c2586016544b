//! Output settings that don't depend on the event, such as the hostname, time zone and time format.

pub(crate) mod time;

use std::sync::Arc;

use tiercel_alert::{Text, Timestamp, split_cluster};

/// The settings used to render every rule output.
#[derive(Debug, Clone)]
pub struct OutputContext {
    /// The node name (`evt.hostname`, `hostname`).
    pub hostname: Text,
    /// The time zone for local times.
    pub time_zone: jiff::tz::TimeZone,
    /// The format of the timestamp at the start of each output.
    pub time_format: TimeFormat,
    /// The `static.*` field names and values. The engine copies them from its rule set.
    pub static_fields: Arc<[(Text, Text)]>,
    /// Whether to add the origin, container and pod fields, which the cluster needs for incidents.
    /// Without them, alerts have the same fields as in Falco.
    pub include_origin: bool,
}

impl OutputContext {
    pub fn new(hostname: Text, time_zone: jiff::tz::TimeZone) -> Self {
        Self {
            hostname,
            time_zone,
            time_format: TimeFormat::default(),
            static_fields: Arc::default(),
            include_origin: false,
        }
    }

    pub(crate) fn cluster(&self) -> Option<&str> {
        let (_, cluster) = split_cluster(&self.hostname);
        (!cluster.is_empty()).then_some(cluster)
    }

    pub(crate) fn static_field(&self, key: &str) -> Option<&str> {
        self.static_fields
            .iter()
            .find(|(name, _)| **name == *key)
            .map(|(_, value)| &**value)
    }

    /// Formats the timestamp at the start of an output.
    pub fn format_timestamp(&self, time: Timestamp) -> String {
        match self.time_format {
            TimeFormat::TimeOfDay => time::time_of_day(time, &self.time_zone),
            TimeFormat::Iso8601 => time::iso8601(time),
        }
    }
}

/// The format of the timestamp at the start of each output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TimeFormat {
    /// `13:53:31.726060287`, local time.
    #[default]
    TimeOfDay,
    /// `2026-07-31T13:53:31.726060287+0000`, in UTC (Falco's `time_format_iso_8601`).
    Iso8601,
}

impl TimeFormat {
    /// Returns the `output_fields` key for the event time. The value under that key is in
    /// nanoseconds since the epoch, regardless of the format.
    pub(crate) fn field(self) -> &'static str {
        match self {
            Self::TimeOfDay => "evt.time",
            Self::Iso8601 => "evt.time.iso8601",
        }
    }
}
