//! Discovers containers by watching runc start them.
//!
//! The agent handles events with some delay, so a short-lived container may already be gone from
//! both `/proc` and runc's state. However, runc sets up a container with the container's root as
//! its working directory, and that directory outlives the processes. This also covers Docker,
//! containerd and Podman, which start containers through runc.

use tiercel_agent_capture::kernel_event::TaskIdentity;
use tiercel_agent_host::host_files::{MOUNT_NAMESPACE, USER_NAMESPACE};
use tiercel_detection::event::Process;

use super::Enricher;
use crate::process::ProcessInstance;

/// The name of the runc process that has entered a container's namespaces. Its child starts out
/// with the same name and later execs the container's program.
const RUNC_CHILD_NAME: &str = "runc:[1:CHILD]";

impl Enricher {
    /// Called for each new process. If runc created the process for a container, records the
    /// container and reads the account files under the container's root directory.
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
            let tables = host.accounts_in_root(&creator.cwd).unwrap_or_default();
            self.accounts.start_container(&id, &tables);
        }
    }

    /// Returns whether runc, running as root on the host, created this process for a container.
    ///
    /// Any process can use runc's name, but only root can create a mount namespace without a user
    /// namespace. Processes that are already in a container aren't trusted. The parent, runc's main
    /// process, must be in the host's mount namespace so that its paths are host paths.
    fn is_started_by_runc(
        &self,
        creator: &Process,
        parent: ProcessInstance,
        child: &TaskIdentity,
    ) -> bool {
        let host_namespaces = self.containers.host_namespaces();

        &*child.name == RUNC_CHILD_NAME
            && creator.container.is_none()
            && child.namespaces[MOUNT_NAMESPACE] != host_namespaces[MOUNT_NAMESPACE]
            && child.namespaces[USER_NAMESPACE] == host_namespaces[USER_NAMESPACE]
            && self
                .processes
                .get(parent)
                .is_some_and(|runc| runc.mount_namespace == host_namespaces[MOUNT_NAMESPACE])
    }
}
