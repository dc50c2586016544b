//! Applies kernel events to the tracked host state.

use std::sync::Arc;

use tiercel_agent_capture::kernel_event::{
    Dup, Exec, Fork, KernelEvent, KernelEventData, OpenDescriptors, PathCall, Scalar, TaskIdentity,
};
use tiercel_agent_host::host_files::MOUNT_NAMESPACE;
use tiercel_alert::Text;
use tiercel_detection::event::{Container, Process, ProcessKey, kind_for_syscall, kinds, path};

use super::Enricher;
use super::container_entry::Sighting;
use crate::accounts::AccountScope;
use crate::container_table::ProcessContext;
use crate::origin::{self, PreviousProgram};
use crate::parameters;
use crate::process::ProcessInstance;
use crate::process::privileges::Privileges;
use crate::process::process_attributes::{self, AccountNames};
use crate::provenance::{entrypoint, servers};

impl Enricher {
    /// Applies the effects of an event from process `id`, such as a new process, program, user or
    /// working directory.
    pub(super) fn update_state(&mut self, id: ProcessInstance, kernel_event: &KernelEvent) {
        match &kernel_event.data {
            KernelEventData::Exec(exec) if exec.result >= 0 => {
                return self.handle_exec(id, exec, kernel_event);
            }
            KernelEventData::Scalar(Scalar {
                task: Some(task),
                result: 0..,
                ..
            }) => {
                self.change_mount_namespace(id, task.namespaces[MOUNT_NAMESPACE]);
                return self.update_identity(id, task, kernel_event.boot_ns);
            }
            // A DNS event carries the credentials that the process had when it chose the DNS
            // server. Those credentials may be stale, so don't copy them to the process.
            KernelEventData::Dns(_) | KernelEventData::Upload(_) => return,
            KernelEventData::Library(library) => self.check_library(id, library),
            KernelEventData::Fork(fork) => self.handle_fork(id, fork, kernel_event.boot_ns),
            KernelEventData::Network(call) => {
                self.detect_new_server(id, call);
                self.detect_end_of_entrypoint(id, call);
            }
            KernelEventData::Path(call) if call.result >= 0 => self.change_directory(id, call),
            KernelEventData::Dup(Dup {
                descriptors: Some(open),
                ..
            }) => self.update_descriptors(id, open),
            KernelEventData::Exec(_)
            | KernelEventData::Exit(_)
            | KernelEventData::Open(_)
            | KernelEventData::Path(_)
            | KernelEventData::Dup(_)
            | KernelEventData::PathChange(_)
            | KernelEventData::Cgroup(_)
            | KernelEventData::Scalar(_) => {}
        }

        // Successful execs and identity changes set the credentials themselves and return early.
        // For everything else, use the credentials in the event header.
        self.update_credentials(id, kernel_event);
    }

    /// Updates a process after a successful exec, and adds it to the table if it is missing.
    fn handle_exec(&mut self, id: ProcessInstance, exec: &Exec, kernel_event: &KernelEvent) {
        let now_ns = kernel_event.boot_ns;
        let task = &exec.task;
        let parent = ProcessInstance::new(task.parent_pid, task.parent_started_boot_ns);

        // Read an unknown parent from `/proc`. PID 0 means there is no parent.
        if parent.pid != 0 && self.processes.get(parent).is_none() {
            self.look_up_process(parent, now_ns);
        }

        let container = self.container_after_exec(id, parent, task, now_ns);
        let mount_namespace = task.namespaces[MOUNT_NAMESPACE];
        let scope =
            self.containers
                .account_scope(container.as_ref(), mount_namespace, Some(id.pid));

        // There's no unresolved ID yet, so only reload the account files if they're stale.
        let has_unnamed_id = false;
        self.reload_accounts(&scope, has_unnamed_id, now_ns);
        let names = self.resolve_names(task, &scope);

        // If the process is unknown, first add it under its parent.
        if !self.processes.is_running(id) {
            let key = ProcessKey {
                pid: id.pid,
                started_boot_ns: kernel_event.started_boot_ns,
            };
            let mut process = Process {
                container: container.clone(),
                ..process_attributes::from_key(key, self.boot_offset_ns)
            };
            process_attributes::apply_task(&mut process, task, self.boot_offset_ns);
            process_attributes::set_name(&mut process, &task.name);
            names.clone().apply(&mut process);

            let known_parent = self.processes.get(parent).map(AsRef::as_ref);
            if let Some(parent) = known_parent {
                process.descend_from(parent);
                servers::inherit(&mut process, parent);
                process.exe_path = parent.exe_path.clone();
            }
            origin::adopt(&mut process, known_parent);

            let in_scope = self.is_scope_root(id) || self.processes.in_scope(parent);
            self.processes.insert(process, id, parent, in_scope, now_ns);
        }

        // Flag privileges that the process couldn't have gained legitimately, unless the executable
        // grants them, as a setuid binary does.
        let unexplained = !exec.exe_privileged && !self.privileges_at(id, now_ns).allows(task);
        self.processes
            .set_privileges(id, Privileges::after_exec(task));
        self.processes.set_parent(id, parent);

        // A process that was already gone from `/proc` has a placeholder, which inherited nothing.
        // This event is the only way to identify its parent, so make up for the missed fork now.
        let current = self.processes.get(id);
        let needs_origin = current.is_some_and(|process| process.origin.is_none());
        let adoptive_parent = self.processes.get(parent).filter(|_| needs_origin).cloned();
        let needs_ancestors = current.is_some_and(|process| process.fork_chain.is_empty());
        let missed_creator = adoptive_parent.as_ref().filter(|_| needs_ancestors);
        let possible_server = self.possible_server(missed_creator.map_or(id, |_| parent));
        let possible_entrypoint = self
            .processes
            .get(id)
            .filter(|process| {
                let is_runtime = container.is_some() && process.runtime_command().is_none();
                process.descends_from_entrypoint || is_runtime || task.virtual_pid == 1
            })
            .cloned();

        let boot_offset_ns = self.boot_offset_ns;
        self.processes.update(id, |process| {
            let previous_program = PreviousProgram::before_exec(exec, process);
            process_attributes::apply_task(process, task, boot_offset_ns);
            names.apply(process);
            if let Some(parent) = &adoptive_parent {
                origin::adopt(process, Some(parent));
            }
            process.container = container;
            process.unexplained_privileges |= unexplained;
            process.descriptors = exec.descriptors.as_ref().map(|open| {
                let descriptors =
                    parameters::descriptors(open, &exec.inherited_descriptors, &self.sockets);
                Arc::new(descriptors)
            });
            process_attributes::apply_exec(process, exec);
            origin::update_after_exec(process, &previous_program, self.host.as_mut());
            origin::record_ssh_client(process, exec);
        });
        // This is a separate update because setting the container or login user resets the tree.
        if let Some(creator) = missed_creator {
            self.processes.update(id, |process| {
                process.descend_from(creator);
                servers::inherit(process, creator);
            });
        }
        self.open_logins.add(id, &self.processes);
        self.update_container_entry(id, Sighting::Exec(exec));

        self.resolve_script(id);
        let is_first = self.record_container_start(id, now_ns);
        self.identify_executed_program(id, exec);
        if let Some(previous) = possible_entrypoint {
            self.processes.update(id, |process| {
                process.descends_from_entrypoint = (is_first || previous.descends_from_entrypoint)
                    && entrypoint::includes(process, &previous, is_first);
            });
        }
        if let Some(previous) = possible_server {
            self.processes
                .update(id, |process| servers::update_after_exec(process, &previous));
        }
    }

    /// Returns the privileges that a process could legitimately hold at `boot_ns`. They're unknown
    /// for events that may predate the snapshot, because the process may have dropped privileges
    /// before it was scanned.
    fn privileges_at(&self, id: ProcessInstance, boot_ns: u64) -> Privileges {
        if self.may_predate_snapshot(boot_ns) {
            Privileges::UNKNOWN
        } else {
            self.processes.privileges(id)
        }
    }

    fn container_after_exec(
        &mut self,
        id: ProcessInstance,
        parent: ProcessInstance,
        task: &TaskIdentity,
        now_ns: u64,
    ) -> Option<Arc<Container>> {
        let previous = self
            .processes
            .get(id)
            .or_else(|| self.processes.get(parent));
        let inherited = previous.and_then(|process| process.container.clone());
        let context = ProcessContext {
            cgroup: &task.cgroup,
            namespaces: task.namespaces,
            inherited: inherited.as_ref(),
            revalidate: true,
        };
        self.containers
            .for_process(&context, now_ns, self.host.as_mut())
    }

    /// If the process is running a script, resolves symlinks in the script's path.
    fn resolve_script(&mut self, id: ProcessInstance) {
        let process = self.processes.get(id);
        let Some(process) = process.filter(|process| process.script.is_some()).cloned() else {
            return;
        };

        let lineage = self.processes.lineage(id);
        if let Some(script) =
            parameters::resolve_script_path(&process, &lineage, self.host.as_mut())
            && process.script.as_ref() != Some(&script)
        {
            self.processes
                .update(id, |process| process.script = Some(script));
        }
    }

    /// Adds a forked child to the process table. New threads are ignored.
    fn handle_fork(&mut self, creator: ProcessInstance, fork: &Fork, now_ns: u64) {
        let child = ProcessInstance::new(fork.child_pid, fork.child_started_boot_ns);
        let parent = ProcessInstance::new(fork.child.parent_pid, fork.child.parent_started_boot_ns);
        let is_thread = fork.child_tid != fork.child_pid;
        if is_thread {
            return;
        }

        // The child may already be in the table, for example from a `/proc` lookup.
        if self.processes.is_running(child) {
            self.processes.set_parent(child, parent);
            return;
        }

        let task = &fork.child;
        self.update_login_user(creator, task.login_uid);
        let Some(creator_process) = self.processes.get(creator).cloned() else {
            return;
        };

        self.prepare_container(&creator_process, parent, task, now_ns);

        let container = self.container_after_fork(&creator_process, task, now_ns);
        let mount_namespace = task.namespaces[MOUNT_NAMESPACE];
        let scope = self
            .containers
            .account_scope(container.as_ref(), mount_namespace, None);
        let names = self.resolve_names(task, &scope);

        // The child starts as a copy of its creator.
        let mut process = Process::clone(&creator_process);
        process.key = ProcessKey {
            pid: fork.child_pid,
            started_boot_ns: fork.child_started_boot_ns,
        };
        process_attributes::apply_task(&mut process, task, self.boot_offset_ns);
        names.apply(&mut process);
        process.container = container;
        process_attributes::set_name(&mut process, &task.name);
        process.exited_ancestors = Arc::default();
        process.descend_from(&creator_process);
        origin::inherit(&mut process, &creator_process);
        servers::inherit(&mut process, &creator_process);
        if let Some(connection) = &fork.connection {
            servers::record_client(&mut process, connection, &self.sockets);
        }
        process.exec_count = 0;
        process.first_trusted_program = None;

        // With `CLONE_PARENT`, which runc uses to enter a container, the parent isn't the creator.
        // If the child's `tree_scope` differs from its parent's, for example because they're in
        // different containers, the child starts a new process tree.
        if parent != creator
            && let Some(parent) = self.processes.get(parent)
            && parent.tree_scope() != process.tree_scope()
        {
            process.inherited_tree = None;
        }

        // Flag the child if it has privileges that its creator couldn't have gained legitimately.
        let privileges = self.privileges_at(creator, now_ns);
        process.unexplained_privileges = !privileges.allows(task);
        let in_scope = self.is_scope_root(child) || self.processes.in_scope(creator);
        self.processes
            .insert(process, child, parent, in_scope, now_ns);
        self.processes
            .set_privileges(child, privileges.for_child(task));
        self.update_container_entry(child, Sighting::Fork);
    }

    fn container_after_fork(
        &mut self,
        creator: &Process,
        child: &TaskIdentity,
        now_ns: u64,
    ) -> Option<Arc<Container>> {
        if child.cgroup == creator.cgroup {
            return creator.container.clone();
        }

        let context = ProcessContext {
            cgroup: &child.cgroup,
            namespaces: child.namespaces,
            inherited: creator.container.as_ref(),
            revalidate: false,
        };
        self.containers
            .for_process(&context, now_ns, self.host.as_mut())
    }

    /// Updates a process's standard streams and file descriptor count after a `dup`.
    fn update_descriptors(&mut self, id: ProcessInstance, open: &OpenDescriptors) {
        let mut descriptors = parameters::descriptors(open, &[], &self.sockets);
        self.processes.update(id, |process| {
            if let Some(previous) = &process.descriptors {
                descriptors.inherited.clone_from(&previous.inherited);
            }
            process.descriptors = Some(Arc::new(descriptors));
        });
    }

    /// Updates a process's login user to match the child that it just forked. The login user is set
    /// by writing to `/proc/self/loginuid`, which doesn't produce an event of its own.
    fn update_login_user(&mut self, id: ProcessInstance, login_uid: u32) {
        let Some(process) = self.processes.get(id) else {
            return;
        };
        if process.login_user.id == login_uid {
            return;
        }

        let login_user = self.accounts.user(&self.account_scope(process), login_uid);
        self.processes
            .update(id, |process| origin::set_login_user(process, login_user));
        self.open_logins.add(id, &self.processes);
    }

    /// Updates the working or root directory after `chdir`, `fchdir` or `chroot`.
    fn change_directory(&mut self, id: ProcessInstance, call: &PathCall) {
        match (kind_for_syscall(call.syscall), &call.file) {
            (Some(kinds::CHDIR | kinds::FCHDIR), Some(directory)) => {
                let cwd: Text = path::with_trailing_slash(&directory.path).into();
                self.processes.update(id, |process| process.cwd = cwd);
            }
            (Some(kinds::CHROOT), Some(directory)) => self.change_root(id, directory),
            _ => {}
        }
    }

    /// Updates credentials, namespaces and IDs. The command name is left unchanged to match Falco.
    fn update_identity(&mut self, id: ProcessInstance, task: &TaskIdentity, now_ns: u64) {
        let Some(process) = self.processes.get(id) else {
            return;
        };
        let container = process.container.clone();

        // A UID change is the best time to read the container's account files through this process.
        // Runtimes switch users before the exec, after which the program could exit immediately.
        let reads_account_files = container.is_some()
            && process.user.id != task.uid
            && self.uid_change_budget.try_take(now_ns);
        let scope = self.containers.account_scope(
            container.as_ref(),
            task.namespaces[MOUNT_NAMESPACE],
            reads_account_files.then_some(id.pid),
        );
        let names = self.resolve_names(task, &scope);

        let boot_offset_ns = self.boot_offset_ns;
        let privileges = self.privileges_at(id, now_ns);
        self.processes
            .set_privileges(id, privileges.after_change(task));
        self.processes.update(id, |process| {
            process.unexplained_privileges |= !privileges.allows(task);

            // `apply_task` overwrites the cgroup. Keep the old one, which matches the process's
            // container.
            let cgroup = process.cgroup.clone();
            process_attributes::apply_task(process, task, boot_offset_ns);
            process.cgroup = cgroup;
            names.apply(process);
        });
    }

    /// Updates the credentials if they differ from the table. This happens when a single thread
    /// changes its credentials or an event is dropped.
    fn update_credentials(&mut self, id: ProcessInstance, kernel_event: &KernelEvent) {
        let Some(process) = self.processes.get(id) else {
            return;
        };
        if process.user.id == kernel_event.uid && process.group.id == kernel_event.gid {
            return;
        }

        let ids = [kernel_event.uid, kernel_event.gid, process.login_user.id];
        let scope = self.account_scope(process);
        let names = AccountNames::look_up(&self.accounts, &scope, ids);
        self.processes.update(id, |process| names.apply(process));
    }

    fn resolve_names(&mut self, task: &TaskIdentity, scope: &AccountScope) -> AccountNames {
        self.accounts.load(scope, self.host.as_mut());
        AccountNames::look_up(&self.accounts, scope, [task.uid, task.gid, task.login_uid])
    }
}
