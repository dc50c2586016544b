//! Events for `clone`, `clone3`, `fork` and `vfork`, from the caller's perspective.

use tiercel_agent_capture::kernel_event::Fork;
use tiercel_detection::event::flags::{CLONE_FLAGS, ppm_clone_flags};
use tiercel_detection::event::{EventKind, Parameters, Trust, kinds};

use super::exec::{process_parameters, string_list};
use super::{EventPayload, ParameterContext, flags, missing, unsigned};

/// Falco's flag for a caller whose children start outside the initial PID namespace.
const CLONE_CHILD_IN_PIDNS: u64 = 1 << 29;

/// Builds a fork event. `virtual_thread_id` is the caller's, or -1 if it's unknown.
pub(crate) fn fork(
    kind: EventKind,
    fork: &Fork,
    virtual_thread_id: i64,
    context: &mut ParameterContext<'_>,
) -> EventPayload {
    EventPayload {
        kind,
        result: Some(i64::from(fork.child_tid)),
        parameters: parameters(kind, fork, virtual_thread_id, context),
        fd: None,
        trust: Trust::Kernel,
    }
}

/// Returns the flags in Falco's encoding, if they're known.
pub(crate) fn fork_flags(kind: EventKind, fork: &Fork) -> Option<u64> {
    let linux_flags = fork.flags?;

    // Falco doesn't report the flags that `vfork` implies.
    let mut bits = if kind == kinds::VFORK {
        0
    } else {
        ppm_clone_flags(linux_flags.into())
    };

    // As in Falco, a PID namespace that this call created doesn't count.
    let created_levels = u32::from(linux_flags.cast_signed() & libc::CLONE_NEWPID != 0);
    if fork.child_pid_level > created_levels {
        bits |= CLONE_CHILD_IN_PIDNS;
    }
    Some(bits)
}

fn parameters(
    kind: EventKind,
    fork: &Fork,
    virtual_thread_id: i64,
    context: &mut ParameterContext<'_>,
) -> Parameters {
    let process = context.process;
    let result = context.pid("res", i64::from(fork.child_tid));
    let arguments = string_list("args", &process.arguments);
    let mut list = process_parameters(result, process.exe.clone(), arguments, context);
    list.extend([
        match fork_flags(kind, fork) {
            Some(bits) => flags("flags", bits, CLONE_FLAGS),
            None => missing("flags"),
        },
        unsigned("uid", u64::from(process.user.id)),
        unsigned("gid", u64::from(process.group.id)),
        match virtual_thread_id {
            -1 => missing("vtid"),
            id => context.own_pid("vtid", id),
        },
        context.own_pid("vpid", process.virtual_pid),
        unsigned("pidns_init_start_ts", process.pid_namespace_started_at.0),
    ]);
    list
}
