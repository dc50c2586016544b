//! Lists the running processes of an origin, with their sockets.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Instant;

use prost::Message as _;
use tiercel_agent_enrich::{ip_sockets, is_running};
use tiercel_agent_journal::{lasting_part, masked, origin_of};
use tiercel_agent_response::ResponderHandle;
use tiercel_alert::Redactor;
use tiercel_detection::event::Process;
use tiercel_proto::journal::{ANSWER_BYTES_MAX, shorten};
use tiercel_proto::v1;

/// Limits for an answer. A person cannot read more.
const PROCESSES_MAX: usize = 100;
const COMMAND_BYTES_MAX: usize = 400;

/// Selects processes from the table of the agent. The preferred ones come first, then the youngest.
pub(super) fn list(
    mut table: Vec<Arc<Process>>,
    wanted: &v1::ListProcesses,
    redactor: Option<&Redactor>,
    responder: Option<&ResponderHandle>,
    deadline: Instant,
) -> v1::RunningProcesses {
    let origins = Vec::from_iter(wanted.origins.iter().map(lasting_part));
    table.retain(|process| origins.contains(&origin_of(process, redactor)));

    // The table may have missed an exit, so the kernel has the last word.
    table.retain(|process| is_running(process.key));
    table.sort_by_key(|process| {
        let is_preferred = wanted.preferred_pids.contains(&process.key.pid);
        (!is_preferred, Reverse(process.started_at))
    });

    let mut answer = v1::RunningProcesses {
        processes: Vec::new(),
        total: u32::try_from(table.len()).unwrap_or(u32::MAX),
        response: responder.map(|responder| responder.capabilities(&origins)),
    };
    for process in table.iter().take(PROCESSES_MAX) {
        answer
            .processes
            .push(describe(process, redactor, responder));

        if answer.encoded_len() > ANSWER_BYTES_MAX {
            answer.processes.pop();
            break;
        }
        if Instant::now() >= deadline {
            break;
        }
    }
    answer
}

fn describe(
    process: &Process,
    redactor: Option<&Redactor>,
    responder: Option<&ResponderHandle>,
) -> v1::RunningProcess {
    let mut command_line = masked(&process.command_line, redactor);
    shorten(&mut command_line, COMMAND_BYTES_MAX);

    v1::RunningProcess {
        pid: process.key.pid,
        started_unix_millis: process.started_at.0 / 1_000_000,
        user: process.user.name.to_string(),
        command_line,
        sockets: ip_sockets(process.key),
        started_boot_nanos: process.key.started_boot_ns,
        targets: responder
            .iter()
            .flat_map(|it| it.targets_of(process))
            .map(i32::from)
            .collect(),
    }
}
