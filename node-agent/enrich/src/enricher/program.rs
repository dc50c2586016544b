//! Identifies the program that a process runs, and decides whether it's installed software.
//!
//! On the host, a file is installed if only root could have put it there. In a container, where an
//! attacker may be root, it must be part of the image.

use std::sync::Arc;

use tiercel_agent_capture::kernel_event::{CodeFile, ExeLocation, Exec};
use tiercel_agent_host::host_files::USER_NAMESPACE;
use tiercel_alert::{Text, Timestamp};
use tiercel_detection::event::{INIT_PID, Origin, Process, path};
use tiercel_linux::ProgramDirectory;

use super::Enricher;
use crate::host::{Ownership, ScannedProcess};
use crate::parameters::pids_sharing_mounts;
use crate::process::ProcessInstance;
use crate::process::process_attributes::timestamp_or_zero;

/// Programs that execute a private copy of themselves, so that a container can't overwrite them.
const SELF_COPYING_PROGRAMS: [&str; 7] = [
    "runc",
    "crun",
    "crio",
    "dockerd",
    "buildah",
    "podman",
    "lxc-attach",
];

/// What an exec event or `/proc` says about an executable.
struct Executable<'a> {
    location: ExeLocation,
    grants_privileges: bool,
    is_traced: bool,
    original_name: Option<&'a str>,
}

impl Enricher {
    /// Identifies a process's new program. Until then, it keeps the previous program's identity.
    pub(super) fn identify_executed_program(&mut self, id: ProcessInstance, exec: &Exec) {
        if exec.exe_location == ExeLocation::Detached && self.may_run_own_copy(id) {
            return;
        }

        let executable = Executable {
            location: exec.exe_location,
            grants_privileges: exec.exe_privileged,
            is_traced: exec.is_traced,
            original_name: Some(&*exec.exe_original_name).filter(|name| !name.is_empty()),
        };
        self.identify_program(id, &executable);
    }

    /// Records when a container's first program starts, which on a busy node can be long after the
    /// runtime created the container. Returns whether this is that program. Call this while the
    /// process still has the runtime's identity.
    pub(super) fn record_container_start(&mut self, id: ProcessInstance, now_ns: u64) -> bool {
        let is_first = self.processes.get(id).is_some_and(|process| {
            process.is_container_init()
                && process.exec_count == 1
                && process.is_installed
                && SELF_COPYING_PROGRAMS.contains(&&*process.real_name)
        });
        if is_first {
            let now = timestamp_or_zero(now_ns, self.boot_offset_ns);
            self.processes
                .update(id, |process| process.container_started_at = now);
        }
        is_first
    }

    pub(super) fn identify_scanned_program(&mut self, id: ProcessInstance, scan: &ScannedProcess) {
        let Some(process) = self.processes.get(id).cloned() else {
            return;
        };

        // The exec that made this process a private copy of runc wasn't seen.
        if let Some(runc) = self
            .parent_process(id)
            .filter(|parent| is_runc_init(&process, parent))
            .cloned()
        {
            self.processes.update(id, |process| {
                process.is_installed = true;
                process.real_name = runc.real_name.clone();
                set_trusted_program(process, runc.trusted_program.clone());
            });
            return;
        }

        // An upgrade may have replaced or removed the file since root or systemd started it, and
        // systemd can give a service its own user namespace.
        let is_service = process.container.is_none()
            && matches!(process.origin.as_deref(), Some(Origin::Service { .. }));
        let may_be_replaced = is_service || is_host_root(&process);
        let is_root_owned = self
            .ownership(id, &process, &scan.exe_path)
            .is_some_and(|found| {
                found.root_owned && (found.inode == Some(scan.exe_inode) || may_be_replaced)
            });
        let host_namespaces = self.containers.host_namespaces();
        let location = if process.exe_from_memfd {
            ExeLocation::Detached
        } else if !is_service && scan.namespaces[USER_NAMESPACE] != host_namespaces[USER_NAMESPACE]
        {
            ExeLocation::UserMount
        } else if is_root_owned {
            ExeLocation::RootOwned
        } else {
            ExeLocation::Other
        };

        let executable = Executable {
            location,
            grants_privileges: false,
            is_traced: false,
            original_name: None,
        };
        self.identify_program(id, &executable);
    }

    /// Withdraws a program's trust once it loads a library that isn't installed.
    pub(super) fn check_library(&mut self, id: ProcessInstance, library: &CodeFile) {
        let loses_trust = self.processes.get(id).is_some_and(|process| {
            let owner = self.runtime_with_same_mounts(id).unwrap_or(process);
            process.is_installed && !is_file_installed(library, owner, owner.container_started_at)
        });
        if loses_trust {
            self.processes.update(id, |process| {
                process.is_installed = false;
                set_trusted_program(process, None);
            });
        }
    }

    /// Returns false for a runtime's last exec, which starts a program that the container chose.
    fn may_run_own_copy(&self, id: ProcessInstance) -> bool {
        let Some(process) = self.processes.get(id) else {
            return false;
        };
        (self.runtime_with_same_mounts(id).is_some() || self.parent_in_same_container(id).is_some())
            && process.is_installed
            && SELF_COPYING_PROGRAMS.contains(&&*process.real_name)
    }

    /// runc can move its child to the container's cgroup at any point in the child's startup. Until
    /// the child has the container's mounts, it still runs the runtime's files.
    fn runtime_with_same_mounts(&self, id: ProcessInstance) -> Option<&Arc<Process>> {
        let process = self.processes.get(id)?;
        self.parent_process(id).filter(|parent| {
            parent.mount_namespace == process.mount_namespace
                && parent.is_installed
                && SELF_COPYING_PROGRAMS.contains(&&*parent.real_name)
        })
    }

    fn identify_program(&mut self, id: ProcessInstance, executable: &Executable<'_>) {
        let Some(process) = self.processes.get(id).cloned() else {
            return;
        };
        let own_start = process
            .pid_namespace_started_at
            .0
            .max(process.container_started_at.0);
        let container_started_at = self
            .parent_in_same_container(id)
            .map_or(Timestamp(own_start), |parent| parent.container_started_at);

        let exe_file = CodeFile {
            location: executable.location,
            upper_layer: process.exe_upper_layer,
            lower_layer: process.exe_lower_layer,
            changed_ns: process.exe_changed_at.0,
        };
        let is_exe_installed = match self.runtime_with_same_mounts(id) {
            Some(runtime) => is_file_installed(&exe_file, runtime, runtime.container_started_at),
            None => is_file_installed(&exe_file, &process, container_started_at),
        };
        let may_be_copy =
            !is_exe_installed || !ProgramDirectory::System.contains(&process.exe_path);
        let copied = may_be_copy.then(|| self.copied_program(&process)).flatten();
        // An installed hard link's own name is the right one, as in a BusyBox image.
        let exe = executable
            .original_name
            .filter(|_| !is_exe_installed)
            .or(copied.as_deref())
            .unwrap_or(&process.exe_path);
        let loaded = self.loaded_program(id, &process, exe);
        // A tracer can inject code. Root on the host has easier ways, and traces real tools.
        let is_installed = is_exe_installed
            && (!executable.is_traced || is_host_root(&process))
            && loaded.is_none()
            && self.is_script_installed(id, &process, container_started_at);

        // Anyone can name a script, so one that isn't installed goes by its interpreter's name.
        let file = if is_installed && copied.is_none() {
            process.program()
        } else {
            loaded.as_deref().unwrap_or(exe)
        };
        let real_name = process.real_name_for(file);

        // Any user can make an unprivileged program run other code, for example with a debugger.
        let is_privileged = process.user.id == 0 || executable.grants_privileges;
        let trusted_program = (is_installed && is_privileged).then(|| {
            let script = process.script.as_ref().filter(|script| ***script == *file);
            script.unwrap_or(&process.exe_path).clone()
        });

        // Holding a reference would make `update` copy the process.
        drop(process);
        self.processes.update(id, |process| {
            process.container_started_at = container_started_at;
            process.is_installed = is_installed;
            process.real_name = real_name;
            set_trusted_program(process, trusted_program);
        });
    }

    /// Also returns true if there is no script.
    fn is_script_installed(
        &mut self,
        id: ProcessInstance,
        process: &Arc<Process>,
        container_started_at: Timestamp,
    ) -> bool {
        let Some(script) = &process.script else {
            return true;
        };
        self.ownership(id, process, script).is_some_and(|found| {
            if process.container.is_some() {
                found
                    .changed_ns
                    .is_some_and(|ns| ns < container_started_at.0)
            } else {
                // Package managers delete some scripts as soon as they have run.
                found.root_owned && (found.inode.is_some() || is_host_root(process))
            }
        })
    }

    /// If `exe` is the dynamic loader, returns the path of the program that it runs.
    fn loaded_program(
        &mut self,
        id: ProcessInstance,
        process: &Arc<Process>,
        exe: &str,
    ) -> Option<Text> {
        let program = path::absolute(&process.cwd, process.loaded_command(exe)?.first()?);
        let pids = pids_sharing_mounts(process, &self.processes.lineage(id));
        let file = self.host.resolve(&pids, &program, None);
        Some(file.map_or_else(|| program.into(), |file| file.path))
    }

    fn ownership(
        &mut self,
        id: ProcessInstance,
        process: &Arc<Process>,
        path: &str,
    ) -> Option<Ownership> {
        // Paths such as `/dev/fd/3` would refer to the agent's own files.
        if !path.starts_with('/') || path.starts_with("/dev/") || path.starts_with("/proc/") {
            return None;
        }

        let mut pids = pids_sharing_mounts(process, &self.processes.lineage(id));
        if is_host_root(process) {
            // A short-lived service's private mount namespace may already be gone.
            pids.push(INIT_PID);
        }
        self.host.ownership(&pids, path)
    }

    fn parent_process(&self, id: ProcessInstance) -> Option<&Arc<Process>> {
        self.processes.get(self.processes.parent_of(id)?)
    }

    /// Two host processes count as being in the same container.
    fn parent_in_same_container(&self, id: ProcessInstance) -> Option<&Arc<Process>> {
        let parent = self.parent_process(id)?;
        (container_id(parent) == container_id(self.processes.get(id)?)).then_some(parent)
    }
}

/// A container chooses its command's arguments, so this requires a runc that exits instead of
/// staying as that command's parent.
fn is_runc_init(process: &Process, parent: &Process) -> bool {
    let mut parent_arguments = parent.arguments.iter();
    matches!(&*process.arguments, [argument] if &**argument == "init")
        && &*parent.real_name == "runc"
        && parent.is_installed
        && is_host_root(parent)
        && parent_arguments.any(|argument| matches!(&**argument, "create" | "--detach"))
}

fn set_trusted_program(process: &mut Process, program: Option<Text>) {
    if process.exec_count <= 1 {
        process.first_trusted_program.clone_from(&program);
    }
    process.trusted_program = program;
}

fn is_file_installed(file: &CodeFile, process: &Process, container_started_at: Timestamp) -> bool {
    match file.location {
        ExeLocation::Detached | ExeLocation::UserMount => false,
        ExeLocation::RootOwned | ExeLocation::Other if process.container.is_none() => {
            file.location == ExeLocation::RootOwned
        }
        // Not every storage driver has layers. Writing, renaming or linking a file sets its ctime.
        ExeLocation::RootOwned => {
            file.lower_layer || (!file.upper_layer && file.changed_ns < container_started_at.0)
        }
        ExeLocation::Other => file.lower_layer,
    }
}

fn is_host_root(process: &Process) -> bool {
    process.user.id == 0 && process.container.is_none()
}

fn container_id(process: &Process) -> Option<&Text> {
    Some(&process.container.as_ref()?.full_id)
}
