//! Attaches the syscall program to a perf event, where the kernel can't preempt it.
//!
//! See `preemption.h` for why this matters on Linux 7.2 and later. If the host doesn't allow perf
//! events, the agent falls back to the typed tracepoint.

use std::io::ErrorKind;
use std::path::Path;

use aya::Ebpf;
use aya::programs::trace_point::TracePointLinkId;
use aya::programs::{ProgramError, TracePoint};

use super::kernel_support;
use super::loader::find_program;

/// The name of the BPF program.
pub(super) const PROGRAM: &str = "perf_sys_exit";

/// The tracefs file that aya reads the perf event ID from.
const EVENT_ID_FILE: &str = "/sys/kernel/tracing/events/raw_syscalls/sys_exit/id";

/// Why the program couldn't be attached to the perf event. The messages are phrased as advice for
/// the operator.
#[derive(Debug, thiserror::Error)]
pub(super) enum PerfEventError {
    #[error("mount tracefs at /sys/kernel/tracing")]
    NoTracefs,
    /// Debian and Ubuntu kernels add `kernel.perf_event_paranoid` levels above 2 and default to one
    /// of them.
    #[error(
        "allow perf_event_open: set kernel.perf_event_paranoid to 2 or grant the SYS_ADMIN \
         capability"
    )]
    NotPermitted,
    #[error("fix the following perf event error: {0}")]
    Other(String),
}

impl From<ProgramError> for PerfEventError {
    fn from(error: ProgramError) -> Self {
        if let ProgramError::SyscallError(syscall_error) = &error
            && syscall_error.io_error.kind() == ErrorKind::PermissionDenied
        {
            return Self::NotPermitted;
        }
        Self::Other(kernel_support::summarize_error(&error))
    }
}

pub(super) fn has_tracefs() -> bool {
    Path::new(EVENT_ID_FILE).exists()
}

/// Attaches the program, loading it first if necessary.
pub(super) fn attach(object: &mut Ebpf) -> Result<TracePointLinkId, PerfEventError> {
    if !has_tracefs() {
        return Err(PerfEventError::NoTracefs);
    }

    let program = find_program::<TracePoint>(object, PROGRAM)?;
    if program.fd().is_err() {
        program.load()?;
    }
    Ok(program.attach("raw_syscalls", "sys_exit")?)
}
