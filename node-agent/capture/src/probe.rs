//! The capture probe, an end-to-end self-test that uses real events.
//!
//! An attached hook doesn't prove that events arrive, so the agent spawns a short-lived thread that
//! makes one syscall to set its name and then exits. The BPF programs record the syscall and the
//! exit even though they otherwise ignore the agent. Both events follow the normal path to the
//! detection thread, which records their arrival instead of evaluating rules on them.

use std::ffi::CStr;
use std::io;
use std::time::{Duration, Instant};

use super::KernelEvent;
use super::kernel_event::KernelEventData;

/// Must match `PROBE_THREAD` in `ring_buffer.h`.
const THREAD_NAME: &CStr = c"tiercel-probe";

/// How often a running agent sends a probe.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// How long the agent and `doctor` wait for their first probe.
pub const FIRST_PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a successful probe remains valid. An event flood can delay or drop a few probes.
const VALIDITY: Duration = Duration::from_secs(60);

/// Triggers one probe's events.
///
/// # Errors
/// Fails if the thread cannot be spawned.
pub(crate) fn send_probe() -> io::Result<()> {
    let set_thread_name = || rustix::thread::set_name(THREAD_NAME);
    std::thread::Builder::new().spawn(set_thread_name).map(drop)
}

impl KernelEvent {
    /// Returns whether this event belongs to a probe. Only probe events have sequence number 0.
    pub fn is_probe(&self) -> bool {
        self.sequence == 0
    }
}

/// The latest arrival time of each probe event.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ProbeArrivals {
    syscall_at: Option<Instant>,
    exit_at: Option<Instant>,
}

impl ProbeArrivals {
    /// Records a probe event. The syscall event must carry the expected thread name, which proves
    /// that the programs can read kernel memory.
    pub fn record(&mut self, event: &KernelEvent, now: Instant) {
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

    /// Returns whether a probe arrived recently. Its syscall event is required only if syscalls are
    /// captured.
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
