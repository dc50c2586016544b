//! Events of DNS messages.

use tiercel_detection::event::{DnsMessage, EventKind, Trust};

use super::{Built, text};

/// Builds the event of a query or an answer.
pub(crate) fn dns(kind: EventKind, message: &DnsMessage) -> Built {
    let mut parameters = vec![
        text("name", message.name.clone()),
        text("type", message.record_type.clone()),
    ];
    parameters.extend(message.rcode.map(|rcode| text("rcode", rcode)));

    Built {
        kind,
        result: None,
        parameters,
        fd: None,
        trust: Trust::Kernel,
    }
}
