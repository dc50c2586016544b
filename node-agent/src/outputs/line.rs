//! Formats an alert as one line.

use tiercel_alert::{Alert, JsonKeys};
use tiercel_cli::escape_controls;

use crate::config::Format;

/// The line format of one output.
#[derive(Debug, Clone, Copy)]
pub struct LineFormat {
    /// Text or JSON.
    pub format: Format,
    /// The optional keys to include in JSON output.
    pub json_keys: JsonKeys,
}

impl LineFormat {
    /// Formats an alert the way Falco does, without a trailing newline.
    pub fn line(&self, alert: &Alert) -> String {
        match self.format {
            Format::Text => escape_controls(&alert.output),
            Format::Json => alert.to_json(self.json_keys),
        }
    }
}

/// Formats an alert with Falco's default JSON keys, without a trailing newline.
pub fn line(alert: &Alert, format: Format) -> String {
    LineFormat {
        format,
        json_keys: JsonKeys::default(),
    }
    .line(alert)
}
