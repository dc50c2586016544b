//! Maintains the `proc.server.*`, `proc.download.*` and `fs.change` fields and recognizes copied
//! programs, but only while a rule needs them.

use std::sync::Arc;

use tiercel_agent_capture::kernel_event::Network;
use tiercel_agent_host::helper;
use tiercel_alert::Text;
use tiercel_detection::event::Process;
use tiercel_detection::field::FieldId;

use super::Enricher;
use crate::parameters::pids_sharing_mounts;
use crate::process::ProcessInstance;
use crate::provenance::{connected_address, servers};
use crate::sockets::Listener;

/// A copy of a program that does nothing is better described by its own name.
const INERT_PROGRAMS: [&str; 2] = ["true", "sleep"];

/// An executable's device, inode and ctime.
pub(super) type ExecutableVersion = (u64, u64, u64);

impl Enricher {
    /// Starts or stops tracking, according to the fields in use. Called when the rules change.
    pub fn configure_provenance(&mut self, uses_field: impl Fn(fn(FieldId) -> bool) -> bool) {
        let downloads = self.downloads.take().unwrap_or_default();
        self.downloads = uses_field(FieldId::describes_download).then_some(downloads);

        let changes = self.file_changes.take().unwrap_or_default();
        self.file_changes = uses_field(|field| field == FieldId::FsChange).then_some(changes);

        let copies = self.copies.take().unwrap_or_default();
        self.copies = uses_field(|field| field == FieldId::ProcRealName).then_some(copies);

        let was_tracking_servers = self.tracks_servers;
        self.tracks_servers = uses_field(FieldId::describes_server);
        if self.tracks_servers && !was_tracking_servers {
            let mut ids: Vec<_> = self.processes.ids().collect();
            ids.sort_by_key(|id| {
                self.processes
                    .get(*id)
                    .map(|process| process.fork_chain.len())
            });
            for id in ids {
                helper::reset_budget();
                self.find_scanned_server(id);
            }
        }
    }

    /// Returns the number of download marks that were evicted before they expired.
    #[inline]
    pub fn downloads_evicted(&self) -> u64 {
        self.downloads
            .as_ref()
            .map_or(0, |downloads| downloads.evicted())
    }

    pub(super) fn find_scanned_server(&mut self, id: ProcessInstance) {
        if !self.tracks_servers || !self.is_in_scope(id) {
            return;
        }

        let parent = self.processes.lineage(id).first().cloned();
        let listener = self.host.listener(id.pid);
        self.processes.update(id, |process| {
            if let Some(parent) = &parent {
                servers::reconstruct(process, parent);
            }
            if let Some(listener) = listener {
                servers::listen(process, listener);
            }
        });
    }

    pub(super) fn detect_new_server(&mut self, id: ProcessInstance, call: &Network) {
        if self.tracks_servers
            && let Some(listener) = Listener::from_call(call)
        {
            self.processes
                .update(id, |process| servers::listen(process, listener));
        }
    }

    /// A shell stays in the entrypoint, because scripts wait for ports with `/dev/tcp`.
    pub(super) fn detect_end_of_entrypoint(&mut self, id: ProcessInstance, call: &Network) {
        let process = self.processes.get(id);
        if process.is_some_and(|process| process.descends_from_entrypoint && !process.is_shell())
            && (connected_address(call).is_some() || Listener::from_call(call).is_some())
        {
            self.processes
                .update(id, |process| process.descends_from_entrypoint = false);
        }
    }

    /// Returns the process, unless its next exec can't affect its server.
    pub(super) fn possible_server(&self, id: ProcessInstance) -> Option<Arc<Process>> {
        let process = self.tracks_servers.then(|| self.processes.get(id))??;
        (process.server.is_some() || servers::is_systemd(process)).then(|| process.clone())
    }

    /// Returns the name of the system program that the executable is a copy of.
    pub(super) fn copied_program(&mut self, process: &Process) -> Option<Text> {
        let copies = self.copies.as_mut()?;
        let version = (
            process.exe_device,
            process.exe_inode,
            process.exe_changed_at.0,
        );
        if let Some(original) = copies.get(&version) {
            return original.clone();
        }

        let timeouts_before = self.host.timeouts();
        // Start with the process itself, which may have changed its root directory.
        let mut pids = pids_sharing_mounts(process, &self.processes.ancestors(process));
        pids.reverse();
        let original = self
            .host
            .copied_program(&pids, &process.exe_path)
            .filter(|name| !INERT_PROGRAMS.contains(&&**name));
        if self.host.timeouts() == timeouts_before {
            copies.insert(version, original.clone());
        }
        original
    }
}
