//! Notices when a container's process makes the node's root directory its own.

use tiercel_agent_capture::kernel_event::FileObject;
use tiercel_agent_host::host_files::MOUNT_NAMESPACE;
use tiercel_alert::Text;
use tiercel_detection::event::INIT_PID;

use super::Enricher;
use crate::process::ProcessInstance;

impl Enricher {
    /// Call this before the process table has the new namespace.
    pub(super) fn change_mount_namespace(&mut self, id: ProcessInstance, namespace: u32) {
        let host = self.containers.host_namespaces()[MOUNT_NAMESPACE];
        let Some(process) = self.processes.get(id) else {
            return;
        };
        // A runtime joins a container's cgroup before it leaves the host's namespace.
        let is_runtime = process.mount_namespace == host && process.node_root.is_none();
        if process.container.is_none() || is_runtime || process.mount_namespace == namespace {
            return;
        }

        // A service with private mounts has the node's files too. A new namespace has no residents,
        // and the same files as the one that it's a copy of.
        let residents = || {
            self.processes()
                .filter(|other| other.mount_namespace == namespace && other.node_root.is_none())
        };
        if namespace != host && residents().any(|other| other.container.is_some()) {
            self.set_node_root(id, None);
        } else if namespace == host || residents().next().is_some() {
            self.set_node_root(id, Some("/".into()));
        }
    }

    pub(super) fn change_root(&mut self, id: ProcessInstance, root: &FileObject) {
        let process = self.processes.get(id);
        let Some(process) = process.filter(|process| process.container.is_some()) else {
            return;
        };

        // The mounts don't list `/proc/1/root`, or a disk that the container mounted itself.
        let is_node_root = process
            .node_path(&root.path)
            .is_some_and(|path| path == "/")
            || self
                .host
                .resolve(&[INIT_PID], "/", None)
                .is_some_and(|node| (node.device, node.inode) == (root.device, root.inode));
        if is_node_root {
            self.set_node_root(id, Some(root.path.clone()));
        }
    }

    fn set_node_root(&mut self, id: ProcessInstance, root: Option<Text>) {
        self.processes.update(id, |process| {
            // An entrypoint may configure only its own container.
            process.descends_from_entrypoint &= root.is_none();
            process.node_root = root;
        });
    }
}
