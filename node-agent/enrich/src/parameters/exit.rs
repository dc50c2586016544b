//! Thread exit events.

use tiercel_agent_capture::kernel_event::Exit;
use tiercel_detection::event::flags::SIGNALS;
use tiercel_detection::event::{Trust, kinds};

use super::{EventPayload, ParameterContext, choice, errno, unsigned};

/// Builds an exit event, decoding the status as described in wait(2).
pub(crate) fn exit(exit: &Exit, context: &mut ParameterContext<'_>) -> EventPayload {
    const SIGNAL_MASK: i32 = 0x7f;
    const CORE_DUMPED: i32 = 0x80;

    let signal = u64::from((exit.status & SIGNAL_MASK).unsigned_abs());
    let exit_status = exit.status >> 8 & 0xff;
    EventPayload {
        kind: kinds::PROCEXIT,
        result: Some(i64::from(exit.status)),
        parameters: vec![
            errno("status", i64::from(exit.status)),
            errno("ret", i64::from(exit_status)),
            choice("sig", signal, SIGNALS),
            unsigned("core", u64::from(exit.status & CORE_DUMPED != 0)),
            context.pid("reaper_tid", i64::from(exit.reaper_pid)),
        ],
        fd: None,
        trust: Trust::Kernel,
    }
}
