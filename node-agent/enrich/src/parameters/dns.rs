//! DNS events.

use tiercel_detection::event::{DnsMessage, EventKind, Trust};

use super::{EventPayload, text};

/// Builds a DNS query or response event.
pub(crate) fn dns(kind: EventKind, message: &DnsMessage) -> EventPayload {
    let mut parameters = vec![
        text("name", message.name.clone()),
        text("type", message.record_type.clone()),
    ];
    parameters.extend(message.rcode.map(|rcode| text("rcode", rcode)));

    EventPayload {
        kind,
        result: None,
        parameters,
        fd: None,
        trust: Trust::Kernel,
    }
}
