//! Syslog message formatting (RFC 5424).

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::Alert;
use tiercel_state::{UnixMillis, rfc3339};

use super::cef;

/// Maximum length of the HOSTNAME field.
const HOSTNAME_CHARS_MAX: usize = 255;

/// Message body format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub(super) enum Format {
    /// The same JSON document that `webhook` and `file` use.
    #[default]
    Json,
    /// ArcSight Common Event Format.
    Cef,
}

/// Syslog facility.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub(super) enum Facility {
    User = 1,
    Daemon = 3,
    Auth = 4,
    Authpriv = 10,
    #[default]
    Local0 = 16,
    Local1 = 17,
    Local2 = 18,
    Local3 = 19,
    Local4 = 20,
    Local5 = 21,
    Local6 = 22,
    Local7 = 23,
}

#[derive(Debug)]
pub(super) struct MessageFormatter {
    pub(super) facility: Facility,
    pub(super) app_name: String,
    pub(super) format: Format,
}

impl MessageFormatter {
    /// Renders a message. `id` identifies the alert or notification. `json` is the body if the
    /// format is [`Format::Json`].
    pub(super) fn render(&self, alert: &Alert, id: &str, json: String) -> String {
        let priority = self.facility as u8 * 8 + alert.priority.number();
        let content = match self.format {
            Format::Json => json,
            Format::Cef => cef::render(alert, id),
        };
        let time = rfc3339(UnixMillis(alert.time.0 / 1_000_000));
        format!(
            "<{priority}>1 {time} {} {} - - - {content}",
            sanitize_hostname(&alert.hostname),
            self.app_name
        )
    }
}

/// Converts a reported hostname to a HOSTNAME field. The field allows only printable ASCII, and a
/// space would start a new field, so spaces and all other invalid characters become `_`.
fn sanitize_hostname(name: &str) -> String {
    let sanitize = |character: char| {
        if character.is_ascii_graphic() {
            character
        } else {
            '_'
        }
    };
    let name: String = name
        .chars()
        .take(HOSTNAME_CHARS_MAX)
        .map(sanitize)
        .collect();
    if name.is_empty() {
        "-".to_owned()
    } else {
        name
    }
}
