//! Reads processes from `/proc` that are not in the process table.

use tiercel_agent_capture::kernel_event::{KernelEvent, KernelEventData};
use tiercel_agent_host::host_files::{MOUNT_NAMESPACE, USER_NAMESPACE};
use tiercel_detection::event::Process;

use super::Enricher;
use crate::container_table::ProcessOrigin;
use crate::host::ScannedProcess;
use crate::origin;
use crate::process::ProcessInstance;
use crate::process::privileges::Privileges;
use crate::process::process_attributes::{self, AccountNames};

/// Result of looking up a process in `/proc`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lookup {
    Found,
    Exited,
    /// The lookup exceeded the rate limit or timed out.
    Unanswered,
}

impl Enricher {
    /// Adds the process of an event to the process table if it is missing.
    pub(super) fn ensure_process(&mut self, id: ProcessInstance, kernel_event: &KernelEvent) {
        let skips_lookup = match &kernel_event.data {
            // The event contains all attributes.
            KernelEventData::Exec(exec) => exec.result >= 0,
            // The process is no longer in `/proc`.
            KernelEventData::Exit(_) => true,
            KernelEventData::Fork(_)
            | KernelEventData::Open(_)
            | KernelEventData::Network(_)
            | KernelEventData::Path(_)
            | KernelEventData::Dup(_)
            | KernelEventData::Scalar(_)
            | KernelEventData::PathChange(_)
            | KernelEventData::Cgroup(_)
            | KernelEventData::Dns(_) => false,
        };
        if skips_lookup || self.processes.get(id).is_some() {
            return;
        }

        // A placeholder prevents another lookup at the next event of an exited process.
        if self.look_up(id, kernel_event.boot_ns) == Lookup::Exited {
            let process = process_attributes::unknown(kernel_event, self.boot_offset_ns);
            let unknown_parent = ProcessInstance::default();
            self.processes.insert(
                process,
                id,
                unknown_parent,
                self.starts_in_scope(id),
                kernel_event.boot_ns,
            );
        }
    }

    /// Returns running processes that belong to a container although they have the namespaces of
    /// the host, because they were started from the container.
    pub fn container_processes_in_host_namespaces(&self) -> Vec<u32> {
        self.processes
            .iter()
            .filter(|process| {
                let namespaces = [process.pid_namespace, process.mount_namespace, 0, 0];
                process.container.is_some() && self.containers.has_host_namespaces(namespaces)
            })
            .map(|process| process.key.pid)
            .collect()
    }

    /// Sets whether rules read the environment of processes. If this has changed, the environments
    /// of the running processes are read or discarded.
    pub fn set_environment_use(&mut self, is_used: bool) {
        if !self.host.set_environment_use(is_used) {
            return;
        }

        let pids: Vec<u32> = self
            .processes
            .iter()
            .map(|process| process.key.pid)
            .collect();
        for found in pids.into_iter().filter_map(|pid| self.host.process(pid)) {
            let id = ProcessInstance {
                pid: found.pid,
                start_ticks: found.start_ticks,
            };
            self.processes
                .update(id, |process| process.environment = found.environment.into());
        }
    }

    /// Reads a process from `/proc` and adds it to the process table.
    pub(super) fn look_up(&mut self, id: ProcessInstance, now_ns: u64) -> Lookup {
        if !self.budget.try_take(now_ns) {
            self.counters.lookups_rate_limited += 1;
            return Lookup::Unanswered;
        }

        self.counters.lookups += 1;
        let timeouts = self.host.timeouts();
        match self.host.process(id.pid) {
            None if self.host.timeouts() > timeouts => Lookup::Unanswered,
            Some(found) if id.start_ticks == 0 || found.start_ticks == id.start_ticks => {
                self.add_scanned(&found, now_ns);
                Lookup::Found
            }
            _ => {
                self.counters.lookups_failed += 1;
                Lookup::Exited
            }
        }
    }

    /// Adds a process that was read from `/proc` to the process table.
    pub(super) fn add_scanned(&mut self, found: &ScannedProcess, now_ns: u64) {
        let (mut process, parent) = self.describe_scanned(found, now_ns);
        let known_parent = self.processes.get(parent).map(AsRef::as_ref);
        if let Some(parent) = known_parent {
            process.descend_from(parent);
        }
        origin::reconstruct(&mut process, known_parent, self.host.as_mut());

        let id = ProcessInstance {
            pid: found.pid,
            start_ticks: found.start_ticks,
        };
        let in_scope = self.starts_in_scope(id) || self.processes.in_scope(parent);
        self.processes.insert(process, id, parent, in_scope, now_ns);
        self.open_logins.add(id, &self.processes);

        let [permitted, ..] = found.capabilities;
        let privileges =
            Privileges::of_running(found.uid, permitted, found.namespaces[USER_NAMESPACE]);
        self.processes.set_privileges(id, privileges);
    }

    /// Converts a process from `/proc`, and adds its users, groups and container. Also returns the
    /// key of its parent.
    pub(super) fn describe_scanned(
        &mut self,
        found: &ScannedProcess,
        now_ns: u64,
    ) -> (Process, ProcessInstance) {
        let parent = ProcessInstance::with_unknown_start(found.parent_pid);
        let inherited = self
            .processes
            .get(parent)
            .and_then(|parent| parent.container.clone());
        let origin = ProcessOrigin {
            cgroup: &found.cgroup,
            namespaces: found.namespaces,
            inherited: inherited.as_ref(),
            confirm: true,
        };
        let container = self.containers.of(&origin, now_ns, self.host.as_mut());

        let mount_namespace = found.namespaces[MOUNT_NAMESPACE];
        let scope =
            self.containers
                .account_scope(container.as_ref(), mount_namespace, Some(found.pid));
        self.accounts.load(&scope, self.host.as_mut());
        let ids = [found.uid, found.gid, found.login_uid];
        let names = AccountNames::find(&self.accounts, &scope, ids);

        let process = process_attributes::scanned(found, names, container, self.boot_offset_ns);
        (process, parent)
    }

    /// Returns whether this process is the root of the captured process tree.
    pub(super) fn starts_in_scope(&self, id: ProcessInstance) -> bool {
        self.options.process_tree.is_some_and(|root| root == id.pid)
    }
}
