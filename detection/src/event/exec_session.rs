//! Tells a pod's exec sessions apart from its application, its probes and the container runtime.
//!
//! A process records only how it entered its container. The rest is derived on demand, because the
//! pod's metadata can arrive after the process has started.

use std::sync::Arc;

use tiercel_alert::Text;

use super::cgroup::is_managed_by_user;
use super::{Container, ContainerEntry, Process, RuntimeCommand, file_name};

impl RuntimeCommand {
    fn matches(&self, declared: &[Text]) -> bool {
        let (Some([program, arguments @ ..]), [declared_program, declared_arguments @ ..]) =
            (self.arguments.as_deref(), declared)
        else {
            return false;
        };
        arguments == declared_arguments
            && (program == declared_program
                || self.is_script_in_path && file_name(program) == &**declared_program)
    }

    fn is_probe_of(&self, container: &Container) -> bool {
        let mut probes = container.spec.iter().flat_map(|spec| &spec.probes);
        self.unattended_hash.is_some() && probes.any(|probe| self.matches(probe))
    }
}

/// A command that was run in a pod from outside, as by `kubectl exec` or `kubectl debug`.
#[derive(Debug, Clone, Copy)]
pub struct ExecSession<'a> {
    pub command: &'a RuntimeCommand,
    container: &'a Container,
}

impl ExecSession<'_> {
    /// Returns whether the session is a whole ephemeral container.
    pub fn is_debug(self) -> bool {
        self.command.is_init
    }

    /// Returns the value of `origin.name`. If the command may be an unrecognized probe, all of its
    /// runs share a name, so that they can't open an incident every few seconds.
    pub fn name(self) -> String {
        let Self { command, container } = self;
        let can_rule_out_probe = container.spec.is_some() && command.arguments.is_some();
        match &command.unattended_hash {
            _ if self.is_debug() => container.id.to_string(),
            Some(hash) if !can_rule_out_probe => format!("{}:{hash}", container.id),
            _ => format!("{}:{}", container.id, command.process),
        }
    }
}

impl Process {
    pub fn runtime_command(&self) -> Option<&Arc<RuntimeCommand>> {
        match self.container_entry.as_ref()? {
            ContainerEntry::Runtime => None,
            ContainerEntry::Command(command) => Some(command),
        }
    }

    pub fn exec_session(&self) -> Option<ExecSession<'_>> {
        let command = self.runtime_command()?;
        let container = self.container.as_deref()?;
        let is_session = if command.is_init {
            container
                .spec
                .as_ref()
                .is_some_and(|spec| spec.is_ephemeral)
        } else {
            container.pod_name.is_some() && !command.is_probe_of(container)
        };
        (is_session && !is_managed_by_user(&self.cgroup))
            .then_some(ExecSession { command, container })
    }

    /// Returns whether the process is part of an exec probe or a lifecycle hook.
    pub fn is_probe(&self) -> bool {
        let entered = self.runtime_command().zip(self.container.as_deref());
        entered
            .is_some_and(|(command, container)| !command.is_init && command.is_probe_of(container))
    }

    /// Returns whether the process is the runtime inside a container, or a pod's sandbox process.
    pub fn is_runtime_or_sandbox(&self) -> bool {
        match (&self.container_entry, &self.container) {
            (Some(ContainerEntry::Runtime), _) => true,
            (Some(ContainerEntry::Command(command)), Some(container)) => {
                container.sandbox_id.as_ref() == Some(&container.full_id)
                    && command.is_init
                    && command.process == self.key
                    && self.exec_count <= 1
            }
            _ => false,
        }
    }
}
