//! Extracts the `dns.*` fields.

use super::super::catalog::other_fields;
use super::super::{FieldId, Value};
use crate::event::DnsMessage;

pub(super) fn value(message: &DnsMessage, id: FieldId) -> Option<Value<'_>> {
    match id {
        FieldId::DnsName => Some(Value::text(&message.name)),
        FieldId::DnsDomain => Some(Value::text(message.domain())),
        FieldId::DnsType => Some(Value::text(&message.record_type)),
        FieldId::DnsRcode => message.rcode.map(Value::text),
        FieldId::DnsServer => Some(Value::Address(message.server)),
        FieldId::DnsIsRepeated => Some(Value::Bool(message.is_repeated)),
        FieldId::DnsServerIsConfigured => Some(Value::Bool(message.is_server_configured)),
        FieldId::DnsAddresses if !message.addresses.is_empty() => {
            let addresses = message.addresses.iter().map(ToString::to_string);
            Some(Value::List(addresses.map(Value::owned).collect()))
        }
        FieldId::DnsAddresses | other_fields!(Dns) => None,
    }
}
