//! Attaches the program for system calls to a perf event, where the kernel cannot preempt it.
//!
//! `preemption.h` of the BPF programs explains why that matters on Linux 7.2 and newer. A host does
//! not have to permit it: the agent then uses the typed tracepoint.

use std::io::ErrorKind;
use std::path::Path;

use aya::Ebpf;
use aya::programs::trace_point::TracePointLinkId;
use aya::programs::{ProgramError, TracePoint};

use super::kernel_support;
use super::loader::find;

/// The name of the BPF program.
pub(super) const PROGRAM: &str = "perf_sys_exit";

/// The file in tracefs from which aya reads the number of the perf event.
const EVENT_ID_FILE: &str = "/sys/kernel/tracing/events/raw_syscalls/sys_exit/id";

/// Why the program is not attached to the perf event. The text says what the operator can change.
#[derive(Debug, thiserror::Error)]
pub(super) enum PerfEventError {
    #[error("mount tracefs at /sys/kernel/tracing")]
    NoTracefs,
    /// The kernels of Debian and Ubuntu have levels of `kernel.perf_event_paranoid` above 2, and
    /// use such a level by default.
    #[error(
        "permit perf_event_open: set kernel.perf_event_paranoid to 2, or grant the capability SYS_ADMIN"
    )]
    NotPermitted,
    #[error("the agent needs a perf event, which has failed: {0}")]
    Other(String),
}

impl From<ProgramError> for PerfEventError {
    fn from(error: ProgramError) -> Self {
        if let ProgramError::SyscallError(failed) = &error
            && failed.io_error.kind() == ErrorKind::PermissionDenied
        {
            return Self::NotPermitted;
        }
        Self::Other(kernel_support::reason(&error))
    }
}

pub(super) fn has_tracefs() -> bool {
    Path::new(EVENT_ID_FILE).exists()
}

/// Attaches the program, and loads it first if necessary.
pub(super) fn attach(object: &mut Ebpf) -> Result<TracePointLinkId, PerfEventError> {
    if !has_tracefs() {
        return Err(PerfEventError::NoTracefs);
    }

    let program = find::<TracePoint>(object, PROGRAM)?;
    if program.fd().is_err() {
        program.load()?;
    }
    Ok(program.attach("raw_syscalls", "sys_exit")?)
}
