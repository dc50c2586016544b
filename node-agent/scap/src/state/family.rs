//! Builds the processes that rules can inspect for an event: the calling process, its ancestors,
//! and its session and process group leaders. The result is cached until the underlying state
//! changes.

use std::sync::Arc;

use tiercel_detection::event::Process;

use super::CaptureState;
use super::thread::{Family, Thread, process_key};

impl CaptureState {
    /// Returns the thread's family, rebuilding it if the cache is stale.
    pub(super) fn family(&mut self, tid: i64) -> Family {
        let versions = [self.threads.version(), self.inventory_version];
        if let Some(thread) = self.threads.get(tid)
            && let Some((cached_versions, family)) = &thread.transient.cache.family
            && *cached_versions == versions
        {
            return family.clone();
        }

        let family = self.build_family(tid);
        if let Some(transient) = self.threads.transient_mut(tid) {
            transient.cache.family = Some((versions, family.clone()));
        }
        family
    }

    fn build_family(&mut self, tid: i64) -> Family {
        let ancestors = self.threads.ancestors(tid);
        let leaders = [
            self.leader(tid, &ancestors, |process| process.session_id, false),
            self.leader(tid, &ancestors, |process| process.virtual_group_id, false),
            self.leader(tid, &ancestors, |process| process.group_id, true),
        ];
        let ancestors: Vec<i64> = ancestors.into_iter().map(|thread| thread.tid).collect();
        Family {
            process: self.process(tid),
            lineage: ancestors.into_iter().map(|tid| self.process(tid)).collect(),
            leaders: leaders.map(|leader| leader.map(|tid| self.process(tid))),
        }
    }

    /// Returns the TID of a session or process group leader. `id` extracts the session or group ID,
    /// and `on_host` is true if that ID is always in the host PID namespace.
    ///
    /// For an ID in the host PID namespace, the leader is the process whose PID equals the ID. If
    /// that process has exited, or the ID is in another namespace, the leader is the oldest process
    /// in the unbroken chain of ancestors that share the ID.
    fn leader(
        &self,
        tid: i64,
        ancestors: &[&Thread],
        id: fn(&Process) -> i64,
        on_host: bool,
    ) -> Option<i64> {
        let thread = self.threads.get(tid)?;
        let main = self.threads.main_thread(thread)?;
        let leader_id = id(&thread.process);
        if leader_id == -1 {
            return None;
        }

        let is_host_id = on_host || main.process.virtual_pid == main.pid;
        if is_host_id && let Some(leader) = self.threads.get(leader_id) {
            return Some(leader.tid);
        }
        let members = ancestors
            .iter()
            .take_while(|ancestor| id(&ancestor.process) == leader_id);
        members.last().map(|oldest| oldest.tid)
    }

    fn process(&mut self, tid: i64) -> Arc<Process> {
        let Some(thread) = self.threads.get(tid) else {
            return Arc::new(Process::unknown(0));
        };
        let main = self.threads.main_thread(thread);
        let versions = [
            Some(thread.version),
            main.map(|main| main.version),
            Some(self.inventory_version),
        ];
        if let Some((cached_versions, process)) = &thread.transient.cache.process
            && *cached_versions == versions
        {
            return process.clone();
        }

        let process = Arc::new(self.build_process(thread, main.unwrap_or(thread)));
        if let Some(transient) = self.threads.transient_mut(tid) {
            transient.cache.process = Some((versions, process.clone()));
        }
        process
    }

    fn build_process(&self, thread: &Thread, main: &Thread) -> Process {
        let container = self.containers.for_cgroups(&thread.cgroups);
        let container_id = container.map_or("", |container| &container.id);
        let process = Process {
            key: process_key(thread.pid),
            pid: thread.pid,
            parent_pid: main.ptid,
            environment: main.process.environment.clone(),
            cwd: self.threads.cwd(thread.tid).into(),
            cgroup: thread.cgroups.text.clone(),
            container: container.cloned(),
            user: self.accounts.user(container_id, thread.uid),
            group: self.accounts.group(container_id, thread.gid),
            login_user: self.accounts.user(container_id, thread.login_uid),
            ..thread.process.clone()
        };
        let process = Process {
            script: process.find_script(""),
            ..process
        };

        // Falco doesn't record who owns an executable.
        let is_root = process.user.id == 0;
        let is_installed = !process.exe_upper_layer
            && !process.exe_from_memfd
            && (is_root || !process.exe_writable);
        Process {
            real_name: process.real_name_for(&process.exe_path),
            is_installed,
            trusted_program: (is_installed && is_root).then(|| process.program().into()),
            container_started_at: process.pid_namespace_started_at,
            ..process
        }
    }
}
