//! `fdlist.*`: descriptors in a `poll` call.

use super::super::{FieldId, Value};
use super::event_view::EventView;
use crate::event::{Endpoint, Polled};

/// Placeholder for an unknown descriptor or address.
const UNKNOWN: &str = "<NA>";

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the class has no other fields"
)]
pub(super) fn value(view: EventView<'_>, id: FieldId) -> Option<Value<'_>> {
    let polled = &view.details()?.polled;
    let has_connection = polled.iter().any(|fd| fd.ends.is_some());
    let needs_connection = !matches!(id, FieldId::FdlistNums | FieldId::FdlistNames);
    if polled.is_empty() || (needs_connection && !has_connection) {
        return None;
    }

    Some(match id {
        FieldId::FdlistNums => each(polled, |fd| Some(fd.number.to_string())),
        FieldId::FdlistNames => each(polled, |fd| fd.name.as_ref().map(|name| name.to_string())),
        FieldId::FdlistCips => each(polled, |fd| fd.ends.map(|(client, _)| address(client))),
        FieldId::FdlistSips => each(polled, |fd| fd.ends.map(|(_, server)| address(server))),
        FieldId::FdlistCports => each(polled, |fd| {
            fd.ends.map(|(client, _)| client.port.to_string())
        }),
        FieldId::FdlistSports => each(polled, |fd| {
            fd.ends.map(|(_, server)| server.port.to_string())
        }),
        _ => return None,
    })
}

fn each<'a>(polled: &[Polled], text: impl Fn(&Polled) -> Option<String>) -> Value<'a> {
    let texts: Vec<String> = polled
        .iter()
        .map(|fd| text(fd).unwrap_or_else(|| UNKNOWN.to_owned()))
        .collect();
    Value::owned(texts.join(","))
}

fn address(end: Endpoint) -> String {
    end.address.to_string()
}
