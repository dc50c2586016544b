//! Kubernetes audit event fields.

mod audit;
mod json;
#[cfg(test)]
mod tests;
mod workload;

use tiercel_alert::Timestamp;

use super::{Class, FieldId, FieldRef, Fields, Value};
use crate::event::{AuditEvent, EventKind, EventSource};
use crate::output_context::{OutputContext, time};

/// The name of Falco's plugin for Kubernetes audit events (`evt.pluginname`).
const PLUGIN: &str = "k8saudit";

/// Provides access to an audit event's fields.
#[derive(Debug, Clone, Copy)]
pub struct AuditEventView<'a> {
    event: &'a AuditEvent,
    context: &'a OutputContext,
}

impl<'a> AuditEventView<'a> {
    pub fn new(event: &'a AuditEvent, context: &'a OutputContext) -> Self {
        Self { event, context }
    }

    /// Returns the value of an `evt.*` field.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other fields only apply to syscalls"
    )]
    fn evt_value(self, id: FieldId) -> Option<Value<'a>> {
        let Self { event, context } = self;
        let time = event.time;
        Some(match id {
            FieldId::EvtNum => Value::Unsigned(event.number),
            FieldId::EvtTime => Value::owned(time::time_of_day(time, &context.time_zone)),
            FieldId::EvtTimeS => Value::owned(time::time_of_day_seconds(time, &context.time_zone)),
            FieldId::EvtTimeIso8601 => Value::owned(time::iso8601(time)),
            FieldId::EvtDatetime => Value::owned(time::datetime(time, &context.time_zone)),
            FieldId::EvtDatetimeS => Value::owned(time::datetime_seconds(time, &context.time_zone)),
            FieldId::EvtRawtime => Value::Unsigned(time.0),
            FieldId::EvtRawtimeS => Value::Unsigned(time.0 / time::NANOSECONDS_PER_SECOND),
            FieldId::EvtRawtimeNs => Value::Unsigned(time.0 % time::NANOSECONDS_PER_SECOND),
            FieldId::EvtSource => Value::text(EventSource::KubernetesAudit.name()),
            FieldId::EvtHostname => Value::text(&context.hostname),
            FieldId::K8sClusterName => Value::text(context.cluster()?),
            FieldId::EvtPluginname => Value::text(PLUGIN),
            FieldId::EvtPlugininfo => Value::owned(event.value.to_string()),
            FieldId::EvtIsAsync => Value::Bool(false),
            _ => return None,
        })
    }
}

impl Fields for AuditEventView<'_> {
    fn value(&self, field: &FieldRef) -> Option<Value<'_>> {
        match field.field().class {
            Class::Event if field.id == FieldId::Static => self
                .context
                .static_field(field.argument.key()?)
                .map(Value::text),
            Class::Event => self.evt_value(field.id),
            Class::KubernetesAudit if field.id == FieldId::KaClusterName => {
                self.context.cluster().map(Value::text)
            }
            Class::KubernetesAudit => audit::value(&self.event.value, field),
            Class::Json => json::value(self.event, self.context, field),
            Class::Process
            | Class::User
            | Class::Group
            | Class::Origin
            | Class::Descriptor
            | Class::Path
            | Class::Dns
            | Class::Indicator
            | Class::Poll
            | Class::Container
            | Class::Kubernetes
            | Class::Internal => None,
        }
    }

    fn any_value(&self, field: &FieldRef, mut test: impl FnMut(&Value<'_>) -> bool) -> bool {
        self.value(field).is_some_and(|value| test(&value))
    }

    fn kind(&self) -> Option<EventKind> {
        Some(EventSource::audit_kind())
    }

    fn time(&self) -> Timestamp {
        self.event.time
    }
}
