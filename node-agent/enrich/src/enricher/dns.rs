//! Parses DNS messages and labels connections with the resolved hostnames.

use tiercel_agent_capture::kernel_event::{KernelEvent, KernelEventData};
use tiercel_detection::event::{DnsMessage, DnsPacket, FileDescriptor, Process};

use super::Enricher;
use crate::dns::DnsClient;
use crate::parameters::pids_sharing_mounts;
use crate::process::ProcessInstance;

impl Enricher {
    /// Parses an event's DNS message and records the names in it. Returns `None` for non-DNS events
    /// and malformed packets.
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

        let process = self.process_or_placeholder(id, kernel_event);
        let client = DnsClient {
            process: &process,
            namespace: captured.net_namespace,
            pids: &pids_sharing_mounts(&process, &self.processes.lineage(id)),
        };
        let host = self.host.as_mut();
        self.observed_names
            .observe(&mut message, &client, host, kernel_event.boot_ns);
        Some(Box::new(message))
    }

    /// Sets the remote hostname if `fd` is a socket with a remote address.
    pub(super) fn set_remote_name(
        &mut self,
        fd: &mut FileDescriptor,
        process: &Process,
        now_ns: u64,
    ) {
        if let Some(socket) = &mut fd.socket
            && let Some(remote) = socket.remote
        {
            socket.remote_name = self
                .observed_names
                .hostname(process, remote.address, now_ns);
        }
    }
}
