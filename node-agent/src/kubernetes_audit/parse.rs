//! Parses audit events from JSON: an `Event`, an `EventList`, or an array of either.

use serde_json::Value as Json;
use tiercel_alert::{Timestamp, lenient_json};
use tiercel_detection::event::AuditEvent;
use tracing::warn;

/// Maximum size of a request body or a single event. API servers send batches of up to 10 MiB by
/// default; Falco accepts 12 MiB.
pub const BODY_BYTES_MAX: usize = 12 << 20;

/// An error parsing audit events.
#[derive(Debug, thiserror::Error)]
pub enum ParseError {
    /// Not valid JSON.
    #[error("failed to parse audit events: {0}")]
    Json(#[from] serde_json::Error),
    /// Valid JSON, but not an `Event` or `EventList`.
    #[error(
        "data not recognized as a k8s audit event: expected an audit.k8s.io Event or EventList"
    )]
    UnexpectedKind,
}

/// The events parsed from one JSON document.
#[derive(Debug, Default)]
pub struct ParsedEvents {
    /// Events in input order, not yet numbered.
    pub events: Vec<AuditEvent>,
    /// Number of events that were skipped because they have no valid timestamp.
    pub invalid_count: u64,
}

/// Parses a JSON document into audit events.
///
/// # Errors
/// Returns an error if the document isn't valid JSON, or if the document or one of its array
/// elements is neither an event nor an event list.
pub fn parse(text: &[u8]) -> Result<ParsedEvents, ParseError> {
    let mut parsed = ParsedEvents::default();
    let value = serde_json::from_slice(text).or_else(|error| {
        // The document may have exceeded the parser's recursion limit, so repair it and try again.
        // Otherwise, an attacker could hide the rest of the batch by creating a deeply nested
        // Kubernetes object.
        let repaired =
            lenient_json::repair(String::from_utf8_lossy(text).trim_start()).ok_or(error)?;
        serde_json::from_str(&repaired.text)
    })?;
    collect(value, &mut parsed)?;
    Ok(parsed)
}

/// Collects the events from an `Event`, an `EventList`, or an array of either.
fn collect(value: Json, parsed: &mut ParsedEvents) -> Result<(), ParseError> {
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
                | None => Err(ParseError::UnexpectedKind),
            },
            Some("Event") => {
                add_event(Json::Object(object), parsed);
                Ok(())
            }
            Some(_) | None => Err(ParseError::UnexpectedKind),
        },
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {
            Err(ParseError::UnexpectedKind)
        }
    }
}

/// Parses a log entry into `events` and returns the number of invalid events. An unparsable entry
/// is logged and counts as one invalid event.
pub(super) fn parse_log_entry(text: &[u8], events: &mut impl Extend<AuditEvent>) -> u64 {
    match parse(text) {
        Ok(parsed) => {
            events.extend(parsed.events);
            parsed.invalid_count
        }
        Err(error) => {
            warn!(%error, "skipped invalid audit log entry");
            1
        }
    }
}

fn add_event(value: Json, parsed: &mut ParsedEvents) {
    match stage_time(&value) {
        Some(time) => parsed.events.push(AuditEvent {
            number: 0,
            time,
            value,
        }),
        None => parsed.invalid_count += 1,
    }
}

/// Returns the time when the request reached the audit stage that this event reports.
fn stage_time(event: &Json) -> Option<Timestamp> {
    let time: jiff::Timestamp = event.get("stageTimestamp")?.as_str()?.parse().ok()?;
    u64::try_from(time.as_nanosecond()).ok().map(Timestamp)
}
