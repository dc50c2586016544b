//! Lists a lineage's running processes and their sockets.

use std::cmp::Reverse;
use std::time::Instant;

use prost::Message as _;
use tiercel_agent_enrich::{ip_sockets, is_running};
use tiercel_agent_host::clock::boot_ns;
use tiercel_agent_journal::{Lineage, Member, describe_container, mask_secrets};
use tiercel_agent_response::ResponderHandle;
use tiercel_alert::Redactor;
use tiercel_proto::journal::{RESPONSE_PAYLOAD_BYTES_MAX, truncate_with_ellipsis};
use tiercel_proto::v1;

/// Limits that keep a listing short enough to read.
const PROCESSES_MAX: usize = 100;
const COMMAND_BYTES_MAX: usize = 400;

/// A process this young is listed even if it has just exited, because it may have forked first.
const YOUNG_NS: u64 = 1_000_000_000;

/// Lists the processes that alerted, then the other members, newest first, and then the server.
pub(super) fn list(
    lineage: Lineage,
    capabilities: Option<v1::ResponseCapabilities>,
    redactor: Option<&Redactor>,
    responder: Option<&ResponderHandle>,
    deadline: Instant,
) -> v1::RunningProcesses {
    let Lineage {
        mut members,
        open_ends,
        ..
    } = lineage;

    // The table may have missed an exit, so confirm with the kernel.
    let young_since = boot_ns().saturating_sub(YOUNG_NS);
    members.retain(|Member { process, .. }| {
        process.key.started_boot_ns > young_since || is_running(process.key)
    });
    members.sort_by_key(|member| {
        let is_server = member.relation == v1::Relation::Server;
        (
            is_server,
            !member.alerted,
            Reverse(member.process.started_at),
        )
    });

    let mut listing = v1::RunningProcesses {
        processes: Vec::new(),
        open_ends,
        total: u32::try_from(members.len()).unwrap_or(u32::MAX),
        response: capabilities,
    };
    for member in members.iter().take(PROCESSES_MAX) {
        listing
            .processes
            .push(describe(member, redactor, responder));

        if listing.encoded_len() > RESPONSE_PAYLOAD_BYTES_MAX {
            listing.processes.pop();
            break;
        }
        if Instant::now() >= deadline {
            break;
        }
    }
    listing
}

fn describe(
    member: &Member,
    redactor: Option<&Redactor>,
    responder: Option<&ResponderHandle>,
) -> v1::RunningProcess {
    let process = &*member.process;
    let mut command_line = mask_secrets(&process.command_line, redactor);
    truncate_with_ellipsis(&mut command_line, COMMAND_BYTES_MAX);

    v1::RunningProcess {
        pid: process.key.pid,
        started_unix_millis: process.started_at.0 / 1_000_000,
        user: process.user.name.to_string(),
        command_line,
        sockets: ip_sockets(process.key),
        started_boot_nanos: process.key.started_boot_ns,
        targets: responder
            .iter()
            .flat_map(|responder| responder.allowed_targets(process))
            .map(i32::from)
            .collect(),
        relation: member.relation.into(),
        handoff: member.handoff.clone(),
        alerted: member.alerted,
        container: process.container.as_deref().map(describe_container),
    }
}
