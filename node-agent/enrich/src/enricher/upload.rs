//! Builds `upload` events.

use tiercel_agent_capture::kernel_event::{KernelEvent, Upload};
use tiercel_detection::event::{Event, kinds};

use super::Enricher;
use crate::parameters;
use crate::process::ProcessInstance;

impl Enricher {
    /// The report only identifies its process, so it updates no other state.
    pub(super) fn handle_upload(
        &mut self,
        id: ProcessInstance,
        upload: &Upload,
        kernel_event: &KernelEvent,
    ) -> Option<Event> {
        if !self.options.event_kinds.contains(kinds::UPLOAD) {
            return None;
        }
        let process = match self.processes.get(id) {
            Some(process) => self.is_in_scope(id).then(|| process.clone())?,
            None => self.uploads.owner(id)?,
        };

        let amounts = self
            .uploads
            .add(id, &process, upload, kernel_event.boot_ns)?;
        let payload = parameters::upload(&upload.socket, amounts);
        let lineage = self.processes.lineage(id);
        Some(self.assemble_event(kernel_event, payload, process, lineage))
    }
}
