//! Records how each process entered its container.
//!
//! Only a runtime can give a process in a container a parent on the host, so no names are involved.
//! Once the runtime has executed its command, every fork inherits the entry and nothing changes it.

use std::sync::Arc;

use ring::digest::{SHA256, digest};
use tiercel_agent_capture::kernel_event::Exec;
use tiercel_alert::Text;
use tiercel_detection::event::cgroup::is_managed_by_user;
use tiercel_detection::event::{ContainerEntry, FdKind, Process, RuntimeCommand, file_name};

use super::Enricher;
use crate::process::ProcessInstance;

const HASH_BYTES: usize = 12;

/// The `PATH` that container runtimes use unless the image sets one.
const DEFAULT_PATH: [&str; 6] = [
    "/usr/local/sbin",
    "/usr/local/bin",
    "/usr/sbin",
    "/usr/bin",
    "/sbin",
    "/bin",
];

/// How the agent learned about a process's current program.
#[derive(Debug, Clone, Copy)]
pub(super) enum Sighting<'a> {
    Fork,
    Exec(&'a Exec),
    Scan,
}

impl Enricher {
    pub(super) fn update_container_entry(&mut self, id: ProcessInstance, sighting: Sighting<'_>) {
        let Some(process) = self.processes.get(id) else {
            return;
        };
        // A user can imitate a container and its runtime in a delegated cgroup.
        let container = process.container.as_ref();
        let Some(container) = container.filter(|_| !is_managed_by_user(&process.cgroup)) else {
            if process.container_entry.is_some() {
                self.processes
                    .update(id, |process| process.container_entry = None);
            }
            return;
        };
        if process.runtime_command().is_some() {
            return;
        }

        let parent = self.processes.parent_of(id);
        let entry = match parent.and_then(|parent| self.processes.get(parent)) {
            None => None,
            Some(parent) if parent.container.is_some() => parent
                .runtime_command()
                .cloned()
                .map(ContainerEntry::Command),
            // runc executes itself again after it has joined the cgroup.
            Some(parent) if parent.mount_namespace == process.mount_namespace => {
                Some(ContainerEntry::Runtime)
            }
            Some(_) if matches!(sighting, Sighting::Fork) => Some(ContainerEntry::Runtime),
            Some(_) => {
                // Init isn't PID 1 in a container that shares a PID namespace.
                let is_oldest = self
                    .containers
                    .record_command(&container.full_id, process.key);
                let is_init = is_oldest || process.virtual_pid == 1;
                let command = describe_command(process, is_init, sighting);
                Some(ContainerEntry::Command(Arc::new(command)))
            }
        };
        self.processes
            .update(id, |process| process.container_entry = entry);
    }
}

fn describe_command(process: &Process, is_init: bool, sighting: Sighting<'_>) -> RuntimeCommand {
    let command = RuntimeCommand {
        process: process.key,
        started_at: process.started_at,
        exec_count: process.exec_count,
        is_init,
        has_tty: process.tty != 0,
        ..RuntimeCommand::default()
    };
    // A process controls the arguments that `/proc` shows, and could pose as a probe.
    let Sighting::Exec(exec) = sighting else {
        return command;
    };

    let script = script_position(exec);
    let arguments = &exec.arguments[script.unwrap_or(0)..];
    let stdin = process
        .descriptors
        .as_ref()
        .and_then(|open| open.stdio[0].as_ref());
    let has_input = command.has_tty || matches!(stdin, Some((FdKind::Pipe | FdKind::Unix, _)));
    RuntimeCommand {
        arguments: (!process.has_truncated_arguments()).then(|| arguments.into()),
        // An exec request can name any path, but can't change `PATH`.
        is_script_in_path: script.is_some() && is_in_default_path(&exec.filename),
        unattended_hash: (!has_input).then(|| hash(arguments)),
        ..command
    }
}

/// For a `#!` script, the kernel puts the interpreter and an optional argument before the path.
fn script_position(exec: &Exec) -> Option<usize> {
    let is_named_directly = file_name(exec.arguments.first()?) == file_name(&exec.filename);
    (1..=2).find(|index| !is_named_directly && exec.arguments.get(*index) == Some(&exec.filename))
}

fn is_in_default_path(path: &str) -> bool {
    path.rsplit_once('/')
        .is_some_and(|(directory, _)| DEFAULT_PATH.contains(&directory))
}

fn hash(arguments: &[Text]) -> Text {
    let hash = digest(&SHA256, arguments.join("\0").as_bytes());
    hex::encode(&hash.as_ref()[..HASH_BYTES]).into()
}
