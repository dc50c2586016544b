//! Parses DNS messages, and adds the names that they give to connections.

use tiercel_agent_capture::kernel_event::{KernelEvent, KernelEventData};
use tiercel_detection::event::{DnsMessage, DnsPacket, FileDescriptor, Process};

use super::Enricher;
use crate::dns::DnsClient;
use crate::parameters::with_same_mounts;
use crate::process::ProcessInstance;

impl Enricher {
    /// Returns the DNS message of an event, and stores the names in it. Returns `None` for any
    /// other event, and for a packet that is no message.
    pub(super) fn observe_dns(
        &mut self,
        id: ProcessInstance,
        kernel_event: &KernelEvent,
    ) -> Option<Box<DnsMessage>> {
        let KernelEventData::Dns(captured) = &kernel_event.data else {
            return None;
        };
        let packet = DnsPacket {
            data: &captured.data,
            server: captured.server,
            is_answer: captured.is_answer,
            is_over_tcp: captured.is_over_tcp,
        };
        let Some(mut message) = packet.parse() else {
            self.observed_names.count_malformed();
            return None;
        };

        let process = self.process_of(id, kernel_event);
        let client = DnsClient {
            process: &process,
            namespace: captured.net_namespace,
            pids: &with_same_mounts(&process, &self.processes.lineage(id)),
        };
        let host = self.host.as_mut();
        self.observed_names
            .observe(&mut message, &client, host, kernel_event.boot_ns);
        Some(Box::new(message))
    }

    /// Sets the name of the remote address, if the descriptor is a socket that has one.
    pub(super) fn name_remote_end(
        &mut self,
        fd: &mut FileDescriptor,
        process: &Process,
        now_ns: u64,
    ) {
        if let Some(socket) = &mut fd.socket
            && let Some(remote) = socket.remote
        {
            socket.remote_name = self.observed_names.name_of(process, remote.address, now_ns);
        }
    }
}
