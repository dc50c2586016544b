//! Formats an alert as one line.

use tiercel_alert::{Alert, JsonKeys};
use tiercel_cli::escape_controls;

use crate::config::Format;

/// The line format of one output.
#[derive(Debug, Clone, Copy)]
pub struct Style {
    /// Text or JSON.
    pub format: Format,
    /// The keys of a JSON line.
    pub keys: JsonKeys,
}

impl Style {
    /// Returns the line as Falco prints it, without the line end.
    pub fn line(&self, alert: &Alert) -> String {
        match self.format {
            Format::Text => escape_controls(&alert.output),
            Format::Json => alert.to_json(self.keys),
        }
    }
}

/// Returns the line as Falco prints it with its default keys, without the line end.
pub fn line(alert: &Alert, format: Format) -> String {
    Style {
        format,
        keys: JsonKeys::default(),
    }
    .line(alert)
}
