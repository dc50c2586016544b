//! Learns about a container from the way in which runc starts it.
//!
//! The agent handles an event some time after it has happened. By then a short container can have
//! exited, so that neither `/proc` nor the state file of runc knows it. But runc prepares a
//! container with the container's root directory as its current directory, and that directory
//! outlasts the processes. Docker, containerd and podman start containers through runc as well.

use tiercel_agent_capture::kernel_event::TaskIdentity;
use tiercel_agent_host::host_files::{MOUNT_NAMESPACE, USER_NAMESPACE};
use tiercel_detection::event::Process;

use super::Enricher;
use crate::process::ProcessInstance;

/// The name of the process of runc that has entered the namespaces of a container. Its child has
/// the same name at first, and later executes the program of the container.
const RUNC_IN_NAMESPACES: &str = "runc:[1:CHILD]";

impl Enricher {
    /// Called for each new process. If runc has created it for a container, records the container
    /// and reads the users and groups in its root directory.
    pub(super) fn prepare_container(
        &mut self,
        creator: &Process,
        parent: ProcessInstance,
        child: &TaskIdentity,
        now_ns: u64,
    ) {
        if !self.is_started_by_runc(creator, parent, child) {
            return;
        }
        let host = self.host.as_mut();
        let Some(id) = self
            .containers
            .record_runc_start(&child.cgroup, now_ns, host)
        else {
            return;
        };

        // `runc exec` adds a process to a container that is already running.
        let is_first_process = child.virtual_pid == 1;
        if is_first_process || !self.accounts.has_container(&id) {
            let tables = host.accounts_in(&creator.cwd).unwrap_or_default();
            self.accounts.start_container(&id, &tables);
        }
    }

    /// Returns whether runc, running as root on the host, has created this process for a container.
    ///
    /// Any process can take the name of runc. But only root can create a mount namespace without a
    /// user namespace, and a process that already belongs to a container is not believed. The
    /// parent is the main process of runc, whose paths must be those of the host.
    fn is_started_by_runc(
        &self,
        creator: &Process,
        parent: ProcessInstance,
        child: &TaskIdentity,
    ) -> bool {
        let host = self.containers.host_namespaces();

        &*child.name == RUNC_IN_NAMESPACES
            && creator.container.is_none()
            && child.namespaces[MOUNT_NAMESPACE] != host[MOUNT_NAMESPACE]
            && child.namespaces[USER_NAMESPACE] == host[USER_NAMESPACE]
            && self
                .processes
                .get(parent)
                .is_some_and(|runc| runc.mount_namespace == host[MOUNT_NAMESPACE])
    }
}
