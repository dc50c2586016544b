//! Lists an origin's running processes and their sockets.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Instant;

use prost::Message as _;
use tiercel_agent_enrich::{ip_sockets, is_running};
use tiercel_agent_journal::{mask_secrets, process_origin, stable_origin};
use tiercel_agent_response::ResponderHandle;
use tiercel_alert::Redactor;
use tiercel_detection::event::Process;
use tiercel_proto::journal::{RESPONSE_PAYLOAD_BYTES_MAX, truncate_with_ellipsis};
use tiercel_proto::v1;

/// Limits that keep a listing short enough to read.
const PROCESSES_MAX: usize = 100;
const COMMAND_BYTES_MAX: usize = 400;

/// Lists the running processes that belong to the requested origins, newest first. Processes in
/// `roots.alerted` are moved to the front.
pub(super) fn list(
    mut table: Vec<Arc<Process>>,
    request: &v1::ListProcesses,
    redactor: Option<&Redactor>,
    responder: Option<&ResponderHandle>,
    deadline: Instant,
) -> v1::RunningProcesses {
    let roots = request.roots.clone().unwrap_or_default();
    let origins = Vec::from_iter(roots.origins.iter().map(stable_origin));
    table.retain(|process| origins.contains(&process_origin(process, redactor)));

    // The table may have missed an exit, so confirm with the kernel.
    table.retain(|process| is_running(process.key));
    table.sort_by_key(|process| {
        let is_preferred = roots.alerted.iter().any(|root| root.pid == process.key.pid);
        (!is_preferred, Reverse(process.started_at))
    });

    let mut listing = v1::RunningProcesses {
        processes: Vec::new(),
        open_ends: Vec::new(),
        total: u32::try_from(table.len()).unwrap_or(u32::MAX),
        response: responder.map(|responder| responder.capabilities(&origins)),
    };
    for process in table.iter().take(PROCESSES_MAX) {
        listing
            .processes
            .push(describe(process, redactor, responder));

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
    process: &Process,
    redactor: Option<&Redactor>,
    responder: Option<&ResponderHandle>,
) -> v1::RunningProcess {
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
        ..Default::default()
    }
}
