//! Parses JSON into audit events: an `Event`, an `EventList`, or an array of both.

use serde_json::Value as Json;
use tiercel_alert::{Timestamp, lenient_json};
use tiercel_detection::event::AuditEvent;
use tracing::warn;

/// Limit for a request body and for one event. API servers send batches of at most 10 MiB by
/// default; Falco accepts 12 MiB.
pub const BODY_BYTES_MAX: usize = 12 << 20;

/// Why a text was not parsed as audit events.
#[derive(Debug, thiserror::Error)]
pub enum NotAudit {
    /// Not valid JSON.
    #[error("failed to parse audit events: {0}")]
    Json(#[from] serde_json::Error),
    /// Valid JSON of another kind.
    #[error(
        "data not recognized as a k8s audit event: neither an Event nor an EventList of audit.k8s.io"
    )]
    Kind,
}

/// Result of parsing a text.
#[derive(Debug, Default)]
pub struct Parsed {
    /// Events in the order of the text, not numbered yet.
    pub events: Vec<AuditEvent>,
    /// Number of events without a valid timestamp.
    pub invalid: u64,
}

/// Parses a JSON text into audit events.
///
/// # Errors
/// When the text, or an item of its array, is neither an event nor a list of events.
pub fn parse(text: &[u8]) -> Result<Parsed, NotAudit> {
    let mut parsed = Parsed::default();
    let value = serde_json::from_slice(text).or_else(|error| {
        // The text may be nested too deeply for the parser. Whoever creates a Kubernetes object
        // chooses its depth, and must not be able to hide the other events of the batch.
        let corrected =
            lenient_json::correct(String::from_utf8_lossy(text).trim_start()).ok_or(error)?;
        serde_json::from_str(&corrected.text)
    })?;
    collect(value, &mut parsed)?;
    Ok(parsed)
}

/// Adds the events of an `Event`, an `EventList`, or an array of these.
fn collect(value: Json, parsed: &mut Parsed) -> Result<(), NotAudit> {
    match value {
        Json::Array(items) => items.into_iter().try_for_each(|item| collect(item, parsed)),
        Json::Object(mut object) => match object.get("kind").and_then(Json::as_str) {
            Some("EventList") => match object.remove("items") {
                Some(Json::Array(items)) => {
                    items.into_iter().for_each(|item| add_event(item, parsed));
                    Ok(())
                }
                // Go encodes an empty list as null.
                Some(Json::Null) => Ok(()),
                Some(Json::Bool(_) | Json::Number(_) | Json::String(_) | Json::Object(_))
                | None => Err(NotAudit::Kind),
            },
            Some("Event") => {
                add_event(Json::Object(object), parsed);
                Ok(())
            }
            Some(_) | None => Err(NotAudit::Kind),
        },
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => Err(NotAudit::Kind),
    }
}

/// Appends the events in a part of a log file to `events`. Returns the number of invalid events. A
/// part that cannot be parsed at all is logged, and counts as one.
pub(super) fn parse_logged(text: &[u8], events: &mut impl Extend<AuditEvent>) -> u64 {
    match parse(text) {
        Ok(parsed) => {
            events.extend(parsed.events);
            parsed.invalid
        }
        Err(error) => {
            warn!(%error, "skipped invalid part of audit log");
            1
        }
    }
}

fn add_event(value: Json, parsed: &mut Parsed) {
    match stage_time(&value) {
        Some(time) => parsed.events.push(AuditEvent {
            number: 0,
            time,
            value,
        }),
        None => parsed.invalid += 1,
    }
}

/// The time when the request reached the audit stage that this event reports.
fn stage_time(event: &Json) -> Option<Timestamp> {
    let time: jiff::Timestamp = event.get("stageTimestamp")?.as_str()?.parse().ok()?;
    u64::try_from(time.as_nanosecond()).ok().map(Timestamp)
}
