//! Fields of system call events.

mod capability;
mod container;
mod descriptor;
mod dns;
mod errno;
mod event_view;
mod generic;
mod kubernetes;
mod on_demand;
mod origin;
mod paths;
mod poll;
mod process;
mod render;

pub use event_view::EventView;
pub(crate) use generic::{CREATE, CREATED, MODE_EXECUTE, READ, TEMPORARY, WRITE, result_text};
pub use origin::origin_value;

use tiercel_alert::Timestamp;

use super::{Argument, Class, FieldId, FieldRef, Fields, Value};
use crate::event::{Endpoint, EventKind};

impl<'a> EventView<'a> {
    /// Returns whether the class needs a process and the event has none.
    fn lacks_process(self, class: Class) -> bool {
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
                .details()
                .is_some_and(|details| details.without_process)
    }

    /// A fast path for the fields that conditions use most. If it returns `None`, the caller must
    /// fall back to the normal lookup by the class of the field.
    #[inline(always)]
    fn frequent_value(&self, id: FieldId) -> Option<Value<'a>> {
        // A Falco capture can have events of an unknown thread. The normal lookup knows which
        // fields such an event lacks.
        if self
            .details()
            .is_some_and(|details| details.without_process)
        {
            return None;
        }

        let process = &*self.event.process;
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "the other fields are less frequent"
        )]
        Some(match id {
            FieldId::ProcName => Value::text(&process.name),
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
            FieldId::FdTypechar => Value::text(descriptor::type_character(*self)?),
            FieldId::FdNum => Value::Signed(descriptor::number(self.event.fd.as_ref()?)),
            FieldId::EvtFailed => Value::Bool(self.event.result? < 0),
            FieldId::EvtIsOpenRead => Value::Bool(generic::open_flags(*self)? & READ != 0),
            FieldId::EvtIsOpenWrite => Value::Bool(generic::open_flags(*self)? & WRITE != 0),
            _ => return None,
        })
    }

    /// Returns whether one of the values that a condition sees for the field passes `test`. This is
    /// the slow path of [`Fields::any_value`]. A field has its own arm if conditions see other
    /// values than outputs do, or if the arm avoids an allocation. The last arm handles all other
    /// fields.
    fn any_other_value(&self, field: &FieldRef, test: &mut dyn FnMut(&Value<'_>) -> bool) -> bool {
        match (field.id, &field.argument) {
            // For a Falco capture, outputs print 0 here, but conditions see the real time.
            (FieldId::EvtDeltatime | FieldId::EvtDeltatimeNs | FieldId::EvtDeltatimeS, _) => {
                test(&Value::Unsigned(generic::since_previous(*self, field.id)))
            }
            // Conditions compare the distance between the event and the time in the argument.
            (FieldId::EvtAround, argument) => {
                generic::distance_ms(*self, argument).is_some_and(|distance| test(&distance))
            }
            // In outputs Falco prints networks as `<IPNET>`.
            (FieldId::FdCnet | FieldId::FdSnet | FieldId::FdLnet | FieldId::FdRnet, _) => {
                descriptor::network(*self, field.id).is_some_and(|value| test(&value))
            }
            // Outputs print the device as hexadecimal text, but conditions compare it as a number.
            (FieldId::FdDev, _) => {
                let known = self.event.fd.as_ref().filter(|fd| fd.kind.is_some());
                known.is_some_and(|fd| test(&Value::Signed(fd.device.cast_signed())))
            }
            (
                FieldId::FdCipName | FieldId::FdSipName | FieldId::FdLipName | FieldId::FdRipName,
                _,
            ) => on_demand::any_host_name(*self, field.id, test),
            // These fields have one value for each end of a socket. A socket that is neither bound
            // nor connected has the address `0.0.0.0` or `::`.
            (FieldId::FdIp | FieldId::FdNet, _) => {
                let mut addresses = self
                    .socket_ends()
                    .map(|end| end.address)
                    .chain(descriptor::unspecified_address(*self));
                addresses.any(|address| test(&Value::Address(address)))
            }
            (FieldId::FdPort | FieldId::FdProto, _) => self
                .socket_ends()
                .any(|end| test(&Value::Unsigned(end.port.into()))),
            // Without an index, each ancestor is tested. `family` begins with the process itself.
            (
                FieldId::ProcAname
                | FieldId::ProcAexe
                | FieldId::ProcAexepath
                | FieldId::ProcAprogram
                | FieldId::ProcAcmdline
                | FieldId::ProcApid,
                Argument::None,
            ) => self.family().skip(1).any(|ancestor| {
                process::of_ancestor(ancestor, field.id).is_some_and(|value| test(&value))
            }),
            // `proc.akey` has the keys of the process and of all its ancestors, also exited ones.
            (FieldId::ProcAkey, _) if !self.lacks_process(Class::Process) => {
                std::iter::once(self.event.process.key)
                    .chain(process::forebears(*self))
                    .any(|key| test(&process::key(key)))
            }
            (FieldId::EvtArg, argument) => generic::test_argument(*self, argument, test),
            (FieldId::ProcEnv, Argument::None) if !self.lacks_process(Class::Process) => {
                process::test_environment(&self.event.process, test)
            }
            _ => self.value(field).as_ref().is_some_and(test),
        }
    }

    /// Returns the local and the remote end of the event's socket, as far as they exist.
    fn socket_ends(self) -> impl Iterator<Item = Endpoint> {
        let socket = self.event.fd.as_ref().and_then(|fd| fd.socket.as_ref());
        socket
            .into_iter()
            .flat_map(|socket| [socket.local, socket.remote])
            .flatten()
    }
}

impl Fields for EventView<'_> {
    fn value(&self, field: &FieldRef) -> Option<Value<'_>> {
        if self.lacks_process(field.field().class) {
            return process::without_process(*self, field.id);
        }
        match field.field().class {
            Class::Event => generic::value(*self, field),
            Class::Process => process::value(*self, field),
            Class::User | Class::Group => process::account(*self, field.id),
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
        match &self.frequent_value(field.id) {
            Some(value) => test(value),
            None => self.any_other_value(field, &mut test),
        }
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
