//! Syscall event fields.

mod capability;
mod container;
mod descriptor;
mod dns;
mod errno;
mod event_view;
mod gaps;
mod generic;
mod kubernetes;
mod on_demand;
mod origin;
mod paths;
mod poll;
mod process;
mod render;

pub use event_view::EventView;
pub(crate) use generic::{
    CREATE, CREATED, MODE_EXECUTE, READ, TEMPORARY, TRUNCATE, WRITE, result_text,
};
pub use origin::origin_value;

use tiercel_alert::Timestamp;

use super::{Argument, Class, FieldId, FieldRef, Fields, Gap, Value};
use crate::event::{Endpoint, EventKind};

impl<'a> EventView<'a> {
    /// Returns whether fields in `class` are unavailable because the event has no process.
    fn is_missing_process(self, class: Class) -> bool {
        let needs_process = match class {
            Class::Process | Class::User | Class::Group | Class::Origin => true,
            Class::Container => self.event.process.container.is_none(),
            Class::Event
            | Class::Descriptor
            | Class::Path
            | Class::Dns
            | Class::Indicator
            | Class::Poll
            | Class::Kubernetes
            | Class::Internal => false,
            Class::KubernetesAudit | Class::Json => false,
        };
        needs_process
            && self
                .capture_details()
                .is_some_and(|details| details.unknown_thread)
    }

    /// Fast path for the fields that conditions use most. On `None`, the caller must fall back to
    /// the slow path.
    #[inline(always)]
    fn fast_path_value(&self, id: FieldId) -> Option<Value<'a>> {
        // Falco captures can contain events from unknown threads. Leave those to the slow path.
        if self
            .capture_details()
            .is_some_and(|details| details.unknown_thread)
        {
            return None;
        }

        let process = &*self.event.process;
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "the other fields take the slow path"
        )]
        Some(match id {
            FieldId::ProcName => Value::text(&process.name),
            FieldId::ProcRealName => Value::text(&process.real_name),
            FieldId::ProcExe => Value::text(&process.exe),
            FieldId::ProcExepath => Value::text(&process.exe_path),
            FieldId::ProcCmdline => Value::text(&process.command_line),
            FieldId::ProcPname => Value::text(&self.event.lineage.first()?.name),
            FieldId::ContainerId => Value::text(
                process
                    .container
                    .as_ref()
                    .map_or(container::HOST, |container| &container.id),
            ),
            FieldId::FdName => Value::text(descriptor::name(*self)?),
            FieldId::FdNameraw => Value::text(descriptor::raw_name(*self)?),
            FieldId::FdDirectory => Value::text(descriptor::directory(*self)?),
            FieldId::FdTypechar => Value::text(descriptor::type_char(*self)?),
            FieldId::FdNum => Value::Signed(descriptor::number(self.event.fd.as_ref()?)),
            FieldId::EvtFailed => Value::Bool(self.event.result? < 0),
            FieldId::EvtIsOpenRead => Value::Bool(generic::open_flags(*self)? & READ != 0),
            FieldId::EvtIsOpenWrite => Value::Bool(generic::open_flags(*self)? & WRITE != 0),
            FieldId::EvtIsOpenTruncate => Value::Bool(generic::open_flags(*self)? & TRUNCATE != 0),
            FieldId::FsPathWritten | FieldId::FsPathRemoved => paths::changed_path(*self, id)?,
            _ => return None,
        })
    }

    /// Slow path for [`Fields::any_value`]. Special-cases the fields whose value differs between
    /// conditions and outputs, and those for which [`Fields::value`] would allocate needlessly.
    fn any_value_slow(&self, field: &FieldRef, test: &mut dyn FnMut(&Value<'_>) -> bool) -> bool {
        match (field.id, &field.argument) {
            // For Falco captures, outputs print 0 but conditions see the actual delta.
            (FieldId::EvtDeltatime | FieldId::EvtDeltatimeNs | FieldId::EvtDeltatimeS, _) => {
                test(&Value::Unsigned(generic::since_previous(*self, field.id)))
            }
            // The argument is a timestamp. Conditions test the event's distance from it, in
            // milliseconds.
            (FieldId::EvtAround, argument) => {
                generic::distance_ms(*self, argument).is_some_and(|distance| test(&distance))
            }
            // Outputs print `<IPNET>`, as in Falco, but conditions test the endpoint's address.
            (FieldId::FdCnet | FieldId::FdSnet | FieldId::FdLnet | FieldId::FdRnet, _) => {
                descriptor::endpoint_address(*self, field.id).is_some_and(|value| test(&value))
            }
            // Outputs print the device as hexadecimal text, but conditions compare it as a number.
            (FieldId::FdDev, _) => {
                let known_fd = self.event.fd.as_ref().filter(|fd| fd.kind.is_some());
                known_fd.is_some_and(|fd| test(&Value::Signed(fd.device.cast_signed())))
            }
            (
                FieldId::FdCipName | FieldId::FdSipName | FieldId::FdLipName | FieldId::FdRipName,
                _,
            ) => on_demand::any_hostname(*self, field.id, test),
            // These fields have one value per endpoint. An unbound, unconnected socket has the
            // address `0.0.0.0` or `::`.
            (FieldId::FdIp | FieldId::FdNet, _) => {
                let mut addresses = self
                    .socket_endpoints()
                    .map(|endpoint| endpoint.address)
                    .chain(descriptor::unspecified_address(*self));
                addresses.any(|address| test(&Value::Address(address)))
            }
            (FieldId::FdPort | FieldId::FdProto, _) => self
                .socket_endpoints()
                .any(|endpoint| test(&Value::Unsigned(endpoint.port.into()))),
            // Without an index, test every ancestor.
            (
                FieldId::ProcAname
                | FieldId::ProcAexe
                | FieldId::ProcAexepath
                | FieldId::ProcAprogram
                | FieldId::ProcAcmdline
                | FieldId::ProcApid,
                Argument::None,
            ) => self.process_and_ancestors().skip(1).any(|ancestor| {
                process::ancestor_value(ancestor, field.id).is_some_and(|value| test(&value))
            }),
            (FieldId::ProcTrustedLineage, _) => {
                process::trusted_lineage(*self).any(|program| test(&program))
            }
            // `proc.akey` covers the process and all its ancestors, including exited ones.
            (FieldId::ProcAkey, _) if !self.is_missing_process(Class::Process) => {
                std::iter::once(self.event.process.key)
                    .chain(process::fork_chain(*self))
                    .any(|key| test(&process::key(key)))
            }
            (FieldId::EvtArg, argument) => generic::test_parameter(*self, argument, test),
            (FieldId::ProcEnv, Argument::None) if !self.is_missing_process(Class::Process) => {
                process::test_environment(&self.event.process, test)
            }
            _ => self.value(field).as_ref().is_some_and(test),
        }
    }

    /// Returns the socket's local and remote endpoints, skipping any that are unset.
    fn socket_endpoints(self) -> impl Iterator<Item = Endpoint> {
        let socket = self.event.fd.as_ref().and_then(|fd| fd.socket.as_ref());
        socket
            .into_iter()
            .flat_map(|socket| [socket.local, socket.remote])
            .flatten()
    }
}

impl Fields for EventView<'_> {
    fn value(&self, field: &FieldRef) -> Option<Value<'_>> {
        if self.is_missing_process(field.field().class) {
            return process::without_process(*self, field.id);
        }
        match field.field().class {
            Class::Event => generic::value(*self, field),
            Class::Process => process::value(*self, field),
            Class::User | Class::Group => process::account_value(*self, field.id),
            Class::Origin if field.id == FieldId::OriginKey => Some(origin::key(self.event)),
            Class::Origin => {
                let open_logins = self.event.context.open_logins.as_deref();
                origin_value(&self.event.process, open_logins, field.id)
            }
            Class::Descriptor => descriptor::value(*self, field),
            Class::Dns => dns::value(self.event.dns.as_deref()?, field.id),
            Class::Indicator => on_demand::indicator(self.event, field.id),
            Class::Path => paths::value(*self, field.id),
            Class::Container => container::value(*self, field),
            Class::Poll => poll::value(*self, field.id),
            Class::Kubernetes => kubernetes::value(self.event.process.container.as_ref()?, field),
            Class::KubernetesAudit | Class::Json | Class::Internal => None,
        }
    }

    #[inline]
    fn any_value(&self, field: &FieldRef, mut test: impl FnMut(&Value<'_>) -> bool) -> bool {
        match &self.fast_path_value(field.id) {
            Some(value) => test(value),
            None => self.any_value_slow(field, &mut test),
        }
    }

    fn has_gaps(&self) -> bool {
        gaps::has_gaps(self.event)
    }

    fn gap(&self, field: &FieldRef) -> Option<Gap> {
        gaps::gap(*self, field)
    }

    fn kind(&self) -> Option<EventKind> {
        Some(self.event.kind)
    }

    fn time(&self) -> Timestamp {
        self.event.time
    }
}

#[cfg(test)]
mod tests;
