//! The common interface for kernel event sources.

use std::os::fd::BorrowedFd;
use std::time::Duration;

use super::capability::CapabilityMatrix;
use super::drops::DropReport;
use super::kernel_event::KernelEvent;
use super::map_access::BpfMapError;
use super::syscall::RequiredSyscalls;

/// Produces kernel events in timestamp order.
pub trait Source: Send {
    /// Appends ready events to `batch` without blocking, up to a source-specific limit.
    fn next_batch(&mut self, batch: &mut Vec<KernelEvent>) -> Result<ReadResult, SourceError>;

    /// Buffers critical events in memory, up to a limit, while the caller is too busy to take a
    /// batch. This keeps critical events from being dropped during a flood of other events.
    fn buffer_critical_events(&mut self) {}

    /// Returns how long to wait before calling `next_batch` again.
    fn poll_interval(&self) -> Duration;

    /// Returns file descriptors that become readable when events are pending, so the caller doesn't
    /// have to wait out `poll_interval`.
    fn wake_descriptors(&self) -> Vec<BorrowedFd<'_>> {
        Vec::new()
    }

    /// Returns whether the caller must keep polling after it has caught up. If not, the next event
    /// is guaranteed to signal one of the `wake_descriptors`.
    fn needs_polling(&self) -> bool {
        true
    }

    /// Returns whether events are being held back because older ones may still arrive.
    fn has_unsettled_events(&self) -> bool {
        false
    }

    /// Updates the captured syscalls after a rule change. No events are lost for syscalls that are
    /// in both the old and the new set.
    fn set_syscalls(&mut self, _syscalls: &RequiredSyscalls) -> Result<(), SourceError> {
        Ok(())
    }

    /// Verifies the hooks and BPF maps, and restores any that were tampered with.
    fn verify_hooks(&mut self) -> Result<Vec<Repair>, SourceError> {
        Ok(Vec::new())
    }

    /// Refreshes stale state. Called about once a second.
    fn refresh(&mut self) {}

    /// Triggers the events of a capture self-test. This is a no-op unless the source is a live
    /// kernel.
    fn send_probe(&mut self) {}

    /// Returns the counts of captured and dropped events since the source was opened.
    fn drops(&mut self) -> DropReport;

    /// Returns the source's hooks and their states.
    fn capabilities(&self) -> &CapabilityMatrix;
}

/// A source that never produces events.
#[derive(Debug, Default)]
pub struct NoEvents(CapabilityMatrix);

impl Source for NoEvents {
    fn next_batch(&mut self, _: &mut Vec<KernelEvent>) -> Result<ReadResult, SourceError> {
        Ok(ReadResult {
            events: 0,
            progress: Progress::CaughtUp,
        })
    }

    fn poll_interval(&self) -> Duration {
        Duration::from_hours(1)
    }

    fn drops(&mut self) -> DropReport {
        DropReport::default()
    }

    fn capabilities(&self) -> &CapabilityMatrix {
        &self.0
    }
}

/// A change made by another process and reverted by the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repair {
    /// A detached hook was reattached.
    Hook(&'static str),
    /// BPF maps that control what is captured were modified. Contains the number of restored
    /// entries.
    Maps(usize),
}

/// Result of [`Source::next_batch`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadResult {
    /// Number of events appended.
    pub events: usize,
    /// Whether more events are ready.
    pub progress: Progress,
}

/// State of a source after a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// The batch limit was reached, and more events are ready.
    More,
    /// All events that were ready have been read.
    CaughtUp,
    /// The end of the capture file was reached.
    Finished,
}

/// A source failed.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// A BPF map could not be written.
    #[error("failed to update the captured system calls")]
    Configure(#[source] BpfMapError),
    /// The kernel's BTF, which is needed to attach additional programs, could not be read.
    #[error("failed to read kernel BTF")]
    Btf(#[source] aya::BtfError),
    /// The agent's BPF objects could not be listed.
    #[error("failed to list the agent's BPF objects")]
    BpfObjects(#[source] std::io::Error),
    /// The source cannot be read.
    #[error("failed to read events")]
    Read(#[source] std::io::Error),
}
