//! Extracts the `fdlist.*` fields, which describe the descriptors passed to `poll`.

use super::super::catalog::other_fields;
use super::super::{FieldId, Value};
use super::event_view::EventView;
use crate::event::{Endpoint, PolledFd};

/// Placeholder for an unknown descriptor or address.
const UNKNOWN: &str = "<NA>";

pub(super) fn value(view: EventView<'_>, id: FieldId) -> Option<Value<'_>> {
    let polled = &view.capture_details()?.polled_fds;
    let has_connection = polled.iter().any(|fd| fd.endpoints.is_some());
    let needs_connection = !matches!(id, FieldId::FdlistNums | FieldId::FdlistNames);
    if polled.is_empty() || (needs_connection && !has_connection) {
        return None;
    }

    Some(match id {
        FieldId::FdlistNums => join_with(polled, |fd| Some(fd.number.to_string())),
        FieldId::FdlistNames => {
            join_with(polled, |fd| fd.name.as_ref().map(|name| name.to_string()))
        }
        FieldId::FdlistCips => {
            join_with(polled, |fd| fd.endpoints.map(|(client, _)| address(client)))
        }
        FieldId::FdlistSips => {
            join_with(polled, |fd| fd.endpoints.map(|(_, server)| address(server)))
        }
        FieldId::FdlistCports => join_with(polled, |fd| {
            fd.endpoints.map(|(client, _)| client.port.to_string())
        }),
        FieldId::FdlistSports => join_with(polled, |fd| {
            fd.endpoints.map(|(_, server)| server.port.to_string())
        }),
        other_fields!(Poll) => return None,
    })
}

fn join_with<'a>(polled: &[PolledFd], format: impl Fn(&PolledFd) -> Option<String>) -> Value<'a> {
    let values: Vec<String> = polled
        .iter()
        .map(|fd| format(fd).unwrap_or_else(|| UNKNOWN.to_owned()))
        .collect();
    Value::owned(values.join(","))
}

fn address(endpoint: Endpoint) -> String {
    endpoint.address.to_string()
}
