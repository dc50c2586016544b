//! Falls back to `/proc` for processes that are missing from the process table.

use tiercel_agent_capture::kernel_event::{KernelEvent, KernelEventData};
use tiercel_agent_host::host_files::{MOUNT_NAMESPACE, USER_NAMESPACE};
use tiercel_detection::event::Process;

use super::Enricher;
use super::container_entry::Sighting;
use crate::container_table::ProcessContext;
use crate::host::ScannedProcess;
use crate::origin;
use crate::process::ProcessInstance;
use crate::process::privileges::Privileges;
use crate::process::process_attributes::{self, AccountNames};

/// Result of looking up a process in `/proc`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LookupResult {
    Found,
    Exited,
    /// The lookup exceeded the rate limit or timed out.
    Inconclusive,
}

impl Enricher {
    /// Adds an event's process to the process table if it's missing.
    pub(super) fn ensure_process(&mut self, id: ProcessInstance, kernel_event: &KernelEvent) {
        let skip_lookup = match &kernel_event.data {
            // A successful exec event carries all of the process's attributes.
            KernelEventData::Exec(exec) => exec.result >= 0,
            // The process is no longer in `/proc`.
            KernelEventData::Exit(_) => true,
            KernelEventData::Fork(_)
            | KernelEventData::Open(_)
            | KernelEventData::Network(_)
            | KernelEventData::Path(_)
            | KernelEventData::Dup(_)
            | KernelEventData::Library(_)
            | KernelEventData::Scalar(_)
            | KernelEventData::PathChange(_)
            | KernelEventData::Cgroup(_)
            | KernelEventData::Upload(_)
            | KernelEventData::Dns(_) => false,
        };
        if skip_lookup || self.processes.get(id).is_some() {
            return;
        }

        // If the process has already exited, insert a placeholder so that its later events don't
        // repeat the lookup.
        if self.look_up_process(id, kernel_event.boot_ns) == LookupResult::Exited {
            let process = process_attributes::unknown(kernel_event, self.boot_offset_ns);
            let unknown_parent = ProcessInstance::default();
            self.processes.insert(
                process,
                id,
                unknown_parent,
                self.is_scope_root(id),
                kernel_event.boot_ns,
            );
        }
    }

    /// Returns the PIDs of processes that were started from a container, and so still belong to it,
    /// but run in the host's namespaces.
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

    /// Sets whether rules read process environments. On a change, loads or discards the environment
    /// of every running process.
    pub fn set_reads_environment(&mut self, enabled: bool) {
        if !self.host.set_reads_environment(enabled) {
            return;
        }

        let pids: Vec<u32> = self
            .processes
            .iter()
            .map(|process| process.key.pid)
            .collect();
        for scanned in pids.into_iter().filter_map(|pid| self.host.process(pid)) {
            let id = ProcessInstance {
                pid: scanned.pid,
                start_ticks: scanned.start_ticks,
            };
            self.processes.update(id, |process| {
                process.environment = scanned.environment.into()
            });
        }
    }

    /// Reads a process from `/proc` and adds it to the process table.
    pub(super) fn look_up_process(&mut self, id: ProcessInstance, now_ns: u64) -> LookupResult {
        if !self.process_lookup_budget.try_take(now_ns) {
            self.counters.lookups_rate_limited += 1;
            return LookupResult::Inconclusive;
        }

        self.counters.lookups += 1;
        let timeouts_before = self.host.timeouts();
        match self.host.process(id.pid) {
            None if self.host.timeouts() > timeouts_before => LookupResult::Inconclusive,
            Some(scanned) if id.start_ticks == 0 || scanned.start_ticks == id.start_ticks => {
                self.add_scanned(&scanned, now_ns);
                LookupResult::Found
            }
            _ => {
                self.counters.lookups_failed += 1;
                LookupResult::Exited
            }
        }
    }

    /// Adds a process that was read from `/proc` to the process table.
    pub(super) fn add_scanned(&mut self, scanned: &ScannedProcess, now_ns: u64) {
        let (mut process, parent) = self.convert_scanned(scanned, now_ns);
        let known_parent = self.processes.get(parent).map(AsRef::as_ref);
        if let Some(parent) = known_parent {
            process.descend_from(parent);
        }
        origin::reconstruct(&mut process, known_parent, self.host.as_mut());

        let id = ProcessInstance {
            pid: scanned.pid,
            start_ticks: scanned.start_ticks,
        };
        let in_scope = self.is_scope_root(id) || self.processes.in_scope(parent);
        self.processes.insert(process, id, parent, in_scope, now_ns);
        self.open_logins.add(id, &self.processes);
        self.update_container_entry(id, Sighting::Scan);
        self.identify_scanned_program(id, scanned);
        self.find_scanned_server(id);

        let [permitted, ..] = scanned.capabilities;
        let privileges =
            Privileges::for_running(scanned.uid, permitted, scanned.namespaces[USER_NAMESPACE]);
        self.processes.set_privileges(id, privileges);
    }

    /// Converts a process scanned from `/proc`, adding its users, groups and container. Also
    /// returns its parent's key.
    pub(super) fn convert_scanned(
        &mut self,
        scanned: &ScannedProcess,
        now_ns: u64,
    ) -> (Process, ProcessInstance) {
        let parent = ProcessInstance::with_unknown_start(scanned.parent_pid);
        let inherited = self
            .processes
            .get(parent)
            .and_then(|parent| parent.container.clone());
        let context = ProcessContext {
            cgroup: &scanned.cgroup,
            namespaces: scanned.namespaces,
            inherited: inherited.as_ref(),
            revalidate: true,
        };
        let container = self
            .containers
            .for_process(&context, now_ns, self.host.as_mut());

        let mount_namespace = scanned.namespaces[MOUNT_NAMESPACE];
        let scope =
            self.containers
                .account_scope(container.as_ref(), mount_namespace, Some(scanned.pid));
        self.accounts.load(&scope, self.host.as_mut());
        let ids = [scanned.uid, scanned.gid, scanned.login_uid];
        let names = AccountNames::look_up(&self.accounts, &scope, ids);

        let process = process_attributes::from_scan(scanned, names, container, self.boot_offset_ns);
        (process, parent)
    }

    /// Returns whether this process is the root of the captured process tree.
    pub(super) fn is_scope_root(&self, id: ProcessInstance) -> bool {
        self.options.process_tree.is_some_and(|root| root == id.pid)
    }
}
