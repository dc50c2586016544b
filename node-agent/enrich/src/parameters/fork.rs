//! Events for `clone`, `clone3`, `fork` and `vfork`, from the caller's perspective.

use tiercel_agent_capture::kernel_event::Fork;
use tiercel_detection::event::flags::CLONE_FLAGS;
use tiercel_detection::event::{EventKind, Parameters, Trust};

use super::exec::{process_parameters, string_list};
use super::{EventPayload, ParameterContext, flags, unsigned};

/// Falco's flag for a new thread of the same process.
const CLONE_THREAD: u64 = 0x2000;

/// Builds a fork event.
pub(crate) fn fork(
    kind: EventKind,
    fork: &Fork,
    context: &mut ParameterContext<'_>,
) -> EventPayload {
    EventPayload {
        kind,
        result: Some(i64::from(fork.child_tid)),
        parameters: parameters(fork, context),
        fd: None,
        trust: Trust::Kernel,
    }
}

fn parameters(fork: &Fork, context: &mut ParameterContext<'_>) -> Parameters {
    let process = context.process;
    let is_thread = fork.child_tid != fork.child_pid;
    let clone_flags = if is_thread { CLONE_THREAD } else { 0 };

    let result = context.pid("res", i64::from(fork.child_tid));
    let arguments = string_list("args", &process.arguments);
    let mut list = process_parameters(result, process.exe.clone(), arguments, context);
    list.extend([
        flags("flags", clone_flags, CLONE_FLAGS),
        unsigned("uid", u64::from(process.user.id)),
        unsigned("gid", u64::from(process.group.id)),
        context.own_pid("vtid", i64::from(context.thread_id)),
        context.own_pid("vpid", process.virtual_pid),
        unsigned("pidns_init_start_ts", process.pid_namespace_started_at.0),
    ]);
    list
}
