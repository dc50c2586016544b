//! The probe: real events with which the agent tests that its capture works.
//!
//! An attached hook does not prove that events arrive. So a short thread of the agent names itself,
//! which is a system call, and exits. The BPF programs record these two events, although they
//! ignore the rest of the agent. The events take the same way as all others up to detection, where
//! they are noted instead of evaluated.

use std::ffi::CStr;
use std::io;
use std::time::{Duration, Instant};

use super::KernelEvent;
use super::kernel_event::KernelEventData;

/// `PROBE_THREAD` of `ring_buffer.h`.
const THREAD_NAME: &CStr = c"tiercel-probe";

/// The time between two probes of a running agent.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// How long the agent and `doctor` wait for their first probe.
pub const FIRST_PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long an arrived probe counts. A flood of events can delay or drop a few probes.
const VALIDITY: Duration = Duration::from_secs(60);

/// Causes the events of one probe.
///
/// # Errors
/// If no thread can be started.
pub(crate) fn send_probe() -> io::Result<()> {
    let name_itself = || rustix::thread::set_name(THREAD_NAME);
    std::thread::Builder::new().spawn(name_itself).map(drop)
}

impl KernelEvent {
    /// Returns whether this event belongs to a probe. All other events are numbered from 1.
    pub fn is_probe(&self) -> bool {
        self.sequence == 0
    }
}

/// When each event of a probe has last arrived.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ProbeArrivals {
    syscall_at: Option<Instant>,
    exit_at: Option<Instant>,
}

impl ProbeArrivals {
    /// Notes an event of a probe. The system call counts only with the right name of the thread,
    /// which shows that the programs can read the memory of the kernel.
    pub fn note(&mut self, event: &KernelEvent, now: Instant) {
        if let KernelEventData::Scalar(call) = &event.data
            && let Some(task) = &call.task
            && task.name.as_bytes() == THREAD_NAME.to_bytes()
        {
            self.syscall_at = Some(now);
        }
        if matches!(event.data, KernelEventData::Exit(_)) {
            self.exit_at = Some(now);
        }
    }

    /// Returns whether a probe has recently arrived. Its system call is required only if system
    /// calls are captured.
    pub(super) fn are_recent(&self, captures_syscalls: bool, now: Instant) -> bool {
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| now < at + VALIDITY);
        is_recent(self.exit_at) && (is_recent(self.syscall_at) || !captures_syscalls)
    }

    #[cfg(test)]
    pub(super) fn all_at(at: Instant) -> Self {
        Self {
            syscall_at: Some(at),
            exit_at: Some(at),
        }
    }
}
