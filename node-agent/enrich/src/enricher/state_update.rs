//! Updates the state of the host according to kernel events.

use std::sync::Arc;

use tiercel_agent_capture::kernel_event::{
    Dup, Exec, Fork, KernelEvent, KernelEventData, OpenDescriptors, PathCall, Scalar, TaskIdentity,
};
use tiercel_agent_host::host_files::MOUNT_NAMESPACE;
use tiercel_alert::Text;
use tiercel_detection::event::{Container, Process, ProcessKey, kind_of, kinds, path};

use super::Enricher;
use crate::accounts::AccountScope;
use crate::container_table::ProcessOrigin;
use crate::origin::{self, PreviousProgram};
use crate::parameters;
use crate::process::ProcessInstance;
use crate::process::privileges::Privileges;
use crate::process::process_attributes::{self, AccountNames};

impl Enricher {
    /// Updates the state of the host. This applies what an event changes, such as a new process,
    /// program, user or working directory. `id` is the process of the event.
    pub(super) fn update_state(&mut self, id: ProcessInstance, kernel_event: &KernelEvent) {
        match &kernel_event.data {
            KernelEventData::Exec(exec) if exec.result >= 0 => {
                return self.execute(id, exec, kernel_event);
            }
            KernelEventData::Scalar(Scalar {
                task: Some(task),
                result: 0..,
                ..
            }) => {
                return self.update_identity(id, task, kernel_event.boot_ns);
            }
            // A DNS event has the user and group that the process had when it chose the server.
            // They may be outdated, so they must not be copied to the process.
            KernelEventData::Dns(_) => return,
            KernelEventData::Fork(fork) => self.fork(id, fork, kernel_event.boot_ns),
            KernelEventData::Path(call) if call.result >= 0 => self.change_directory(id, call),
            KernelEventData::Dup(Dup {
                descriptors: Some(open),
                ..
            }) => self.update_descriptors(id, open),
            KernelEventData::Exec(_)
            | KernelEventData::Exit(_)
            | KernelEventData::Open(_)
            | KernelEventData::Network(_)
            | KernelEventData::Path(_)
            | KernelEventData::Dup(_)
            | KernelEventData::PathChange(_)
            | KernelEventData::Cgroup(_)
            | KernelEventData::Scalar(_) => {}
        }

        // A successful exec or change of identity has returned above, after setting the credentials
        // itself. For all other events, they are taken from the header of the event.
        self.update_credentials(id, kernel_event);
    }

    /// Updates a process after a successful exec, and adds it to the table if it is missing.
    fn execute(&mut self, id: ProcessInstance, exec: &Exec, kernel_event: &KernelEvent) {
        let now_ns = kernel_event.boot_ns;
        let task = &exec.task;
        let parent = ProcessInstance::new(task.parent_pid, task.parent_started_boot_ns);

        // A parent that is missing in the table is read from `/proc`. The ID 0 means no parent.
        if parent.pid != 0 && self.processes.get(parent).is_none() {
            self.look_up(parent, now_ns);
        }

        // `scope` says whose user and group names apply: the host's or the container's.
        let container = self.container_after_exec(id, parent, task, now_ns);
        let mount_namespace = task.namespaces[MOUNT_NAMESPACE];
        let scope =
            self.containers
                .account_scope(container.as_ref(), mount_namespace, Some(id.pid));

        // No name is known to be lacking here, so the account files are read only if they are old.
        let lacks_name = false;
        self.reload_accounts(&scope, lacks_name, now_ns);
        let names = self.names_of(task, &scope);

        // A process that is not in the table is added first, as a child of its parent.
        if !self.processes.is_running(id) {
            let key = ProcessKey {
                pid: id.pid,
                started_boot_ns: kernel_event.started_boot_ns,
            };
            let mut process = Process {
                container: container.clone(),
                ..process_attributes::created(key, self.boot_offset_ns)
            };
            process_attributes::apply_task(&mut process, task, self.boot_offset_ns);
            process_attributes::set_name(&mut process, &task.name);
            names.clone().apply(&mut process);

            let known_parent = self.processes.get(parent).map(AsRef::as_ref);
            if let Some(parent) = known_parent {
                process.descend_from(parent);
                process.exe_path = parent.exe_path.clone();
            }
            origin::adopt(&mut process, known_parent);

            let in_scope = self.starts_in_scope(id) || self.processes.in_scope(parent);
            self.processes.insert(process, id, parent, in_scope, now_ns);
        }

        // The table has the privileges that the process can get legitimately. Any others are marked
        // as unexplained, unless the executable grants them, as a setuid program does.
        let unexplained = !exec.exe_privileged && !self.privileges_at(id, now_ns).allows(task);
        self.processes
            .set_privileges(id, Privileges::after_exec(task));
        self.processes.set_parent(id, parent);

        // The placeholder for a process that was not in `/proc` any more has no origin. Only this
        // event names its parent.
        let lacks_origin = self.processes.get(id).is_some_and(|it| it.origin.is_none());
        let adopter = self.processes.get(parent).filter(|_| lacks_origin).cloned();

        let boot_offset_ns = self.boot_offset_ns;
        self.processes.update(id, |process| {
            let previous_program = PreviousProgram::before(exec, process);
            process_attributes::apply_task(process, task, boot_offset_ns);
            names.apply(process);
            if let Some(parent) = &adopter {
                origin::adopt(process, Some(parent));
            }
            process.container = container;
            process.unexplained_privileges |= unexplained;
            process.descriptors = exec.descriptors.as_ref().map(|open| {
                let descriptors = parameters::descriptors(open, &exec.inherited, &self.sockets);
                Arc::new(descriptors)
            });
            process_attributes::apply_exec(process, exec);
            origin::update_after_exec(process, &previous_program, self.host.as_mut());
            origin::note_ssh_client(process, exec);
        });
        self.open_logins.add(id, &self.processes);

        self.resolve_script(id);
    }

    /// Returns the privileges that a process can have at the time of an event. The snapshot says
    /// nothing about the time before it, because the process may have dropped privileges since.
    fn privileges_at(&self, id: ProcessInstance, boot_ns: u64) -> Privileges {
        if self.precedes_snapshot(boot_ns) {
            Privileges::UNKNOWN
        } else {
            self.processes.privileges(id)
        }
    }

    /// Returns the container of a process that has executed a program.
    fn container_after_exec(
        &mut self,
        id: ProcessInstance,
        parent: ProcessInstance,
        task: &TaskIdentity,
        now_ns: u64,
    ) -> Option<Arc<Container>> {
        let before = self
            .processes
            .get(id)
            .or_else(|| self.processes.get(parent));
        let inherited = before.and_then(|process| process.container.clone());
        let origin = ProcessOrigin {
            cgroup: &task.cgroup,
            namespaces: task.namespaces,
            inherited: inherited.as_ref(),
            confirm: true,
        };
        self.containers.of(&origin, now_ns, self.host.as_mut())
    }

    /// Resolves the symbolic links in the path of the script that a process runs, if it runs one.
    fn resolve_script(&mut self, id: ProcessInstance) {
        let process = self.processes.get(id);
        let Some(process) = process.filter(|process| process.script.is_some()).cloned() else {
            return;
        };

        let lineage = self.processes.lineage(id);
        if let Some(script) = parameters::followed_script(&process, &lineage, self.host.as_mut())
            && process.script.as_ref() != Some(&script)
        {
            self.processes
                .update(id, |process| process.script = Some(script));
        }
    }

    /// Adds the child of a fork to the process table. A new thread changes nothing.
    fn fork(&mut self, creator: ProcessInstance, fork: &Fork, now_ns: u64) {
        let child = ProcessInstance::new(fork.child_pid, fork.child_started_boot_ns);
        let parent = ProcessInstance::new(fork.child.parent_pid, fork.child.parent_started_boot_ns);
        let is_thread = fork.child_tid != fork.child_pid;
        if is_thread {
            return;
        }

        // The child can be in the table already, for example because it was found in `/proc`.
        if self.processes.is_running(child) {
            self.processes.set_parent(child, parent);
            return;
        }

        // No event shows that a process has set its login user, but its child reveals the change.
        let task = &fork.child;
        self.update_login(creator, task.login_uid);
        let Some(original) = self.processes.get(creator).cloned() else {
            return;
        };

        self.prepare_container(&original, parent, task, now_ns);

        // `scope` says whose user and group names apply: the host's or the container's.
        let container = self.container_after_fork(&original, task, now_ns);
        let mount_namespace = task.namespaces[MOUNT_NAMESPACE];
        let scope = self
            .containers
            .account_scope(container.as_ref(), mount_namespace, None);
        let names = self.names_of(task, &scope);

        // The child starts as a copy of its creator.
        let mut process = Process::clone(&original);
        process.key = ProcessKey {
            pid: fork.child_pid,
            started_boot_ns: fork.child_started_boot_ns,
        };
        process_attributes::apply_task(&mut process, task, self.boot_offset_ns);
        names.apply(&mut process);
        process.container = container;
        process_attributes::set_name(&mut process, &task.name);
        process.exited_ancestors = Arc::default();
        process.descend_from(&original);
        origin::inherit(&mut process, &original);
        process.exec_count = 0;

        // With CLONE_PARENT, which runc uses to enter a container, the parent is not the creator.
        // If the child runs in another place than that parent, such as another container, it starts
        // a process tree of its own.
        if parent != creator
            && let Some(parent) = self.processes.get(parent)
            && parent.place() != process.place()
        {
            process.inherited_tree = None;
        }

        // The child is marked if it has privileges that its creator cannot have got legitimately.
        let privileges = self.privileges_at(creator, now_ns);
        process.unexplained_privileges = !privileges.allows(task);
        let in_scope = self.starts_in_scope(child) || self.processes.in_scope(creator);
        self.processes
            .insert(process, child, parent, in_scope, now_ns);
        self.processes
            .set_privileges(child, privileges.of_child(task));
    }

    /// Returns the container of a new process, given the process that has created it.
    fn container_after_fork(
        &mut self,
        creator: &Process,
        child: &TaskIdentity,
        now_ns: u64,
    ) -> Option<Arc<Container>> {
        if child.cgroup == creator.cgroup {
            return creator.container.clone();
        }

        let origin = ProcessOrigin {
            cgroup: &child.cgroup,
            namespaces: child.namespaces,
            inherited: creator.container.as_ref(),
            confirm: false,
        };
        self.containers.of(&origin, now_ns, self.host.as_mut())
    }

    /// Updates the standard streams and the number of descriptors of a process after a dup.
    fn update_descriptors(&mut self, id: ProcessInstance, open: &OpenDescriptors) {
        let mut descriptors = parameters::descriptors(open, &[], &self.sockets);
        self.processes.update(id, |process| {
            if let Some(previous) = &process.descriptors {
                descriptors.inherited.clone_from(&previous.inherited);
            }
            process.descriptors = Some(Arc::new(descriptors));
        });
    }

    /// Updates the login user of a process from its new child. A process sets its login user by
    /// writing to a file, so no earlier event shows the change.
    fn update_login(&mut self, id: ProcessInstance, login_uid: u32) {
        let Some(process) = self.processes.get(id) else {
            return;
        };
        if process.login_user.id == login_uid {
            return;
        }

        let login_user = self.accounts.user(&self.scope_of(process), login_uid);
        self.processes
            .update(id, |process| origin::set_login_user(process, login_user));
        self.open_logins.add(id, &self.processes);
    }

    /// Updates the current directory after chdir or fchdir. As in Falco, the path of chdir is
    /// resolved without the file system.
    fn change_directory(&mut self, id: ProcessInstance, call: &PathCall) {
        let directory = match kind_of(call.syscall) {
            Some(kinds::CHDIR) => {
                let Some(process) = self.processes.get(id) else {
                    return;
                };
                let from = if call.first.directory.is_empty() {
                    &process.cwd
                } else {
                    &call.first.directory
                };
                path::absolute(from, &call.first.given)
            }
            Some(kinds::FCHDIR) => match &call.file {
                Some(file) => file.path.to_string(),
                None => return,
            },
            _ => return,
        };

        let cwd: Text = path::with_trailing_slash(&directory).into();
        self.processes.update(id, |process| process.cwd = cwd);
    }

    /// Updates credentials, namespaces and IDs. The command name stays the same, because Falco does
    /// not update it either.
    fn update_identity(&mut self, id: ProcessInstance, task: &TaskIdentity, now_ns: u64) {
        let Some(process) = self.processes.get(id) else {
            return;
        };
        let container = process.container.clone();

        // A change of the user is the best moment to read the container's account files through
        // this process. A runtime makes that change before the exec, whereas after the exec the
        // program may exit at once.
        let reads_account_files = container.is_some()
            && process.user.id != task.uid
            && self.user_changes.try_take(now_ns);
        let scope = self.containers.account_scope(
            container.as_ref(),
            task.namespaces[MOUNT_NAMESPACE],
            reads_account_files.then_some(id.pid),
        );
        let names = self.names_of(task, &scope);

        let boot_offset_ns = self.boot_offset_ns;
        let privileges = self.privileges_at(id, now_ns);
        self.processes
            .set_privileges(id, privileges.after_change(task));
        self.processes.update(id, |process| {
            process.unexplained_privileges |= !privileges.allows(task);

            // `apply_task` also sets the cgroup. The previous one is kept, like the container that
            // was determined from it.
            let cgroup = process.cgroup.clone();
            process_attributes::apply_task(process, task, boot_offset_ns);
            process.cgroup = cgroup;
            names.apply(process);
        });
    }

    /// Updates the credentials if they differ from the table: one thread has changed only its own,
    /// or an event was dropped.
    fn update_credentials(&mut self, id: ProcessInstance, kernel_event: &KernelEvent) {
        let Some(process) = self.processes.get(id) else {
            return;
        };
        if process.user.id == kernel_event.uid && process.group.id == kernel_event.gid {
            return;
        }

        let ids = [kernel_event.uid, kernel_event.gid, process.login_user.id];
        let scope = self.scope_of(process);
        let names = AccountNames::find(&self.accounts, &scope, ids);
        self.processes.update(id, |process| names.apply(process));
    }

    fn names_of(&mut self, task: &TaskIdentity, scope: &AccountScope) -> AccountNames {
        self.accounts.load(scope, self.host.as_mut());
        AccountNames::find(&self.accounts, scope, [task.uid, task.gid, task.login_uid])
    }
}
