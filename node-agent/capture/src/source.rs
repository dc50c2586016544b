//! The interface of all sources of kernel events.

use std::os::fd::BorrowedFd;
use std::time::Duration;

use super::capability::CapabilityMatrix;
use super::drops::DropReport;
use super::kernel_event::KernelEvent;
use super::map_access::BpfMapError;
use super::syscall::RequiredSyscalls;

/// Returns kernel events in the order of their timestamps.
pub trait Source: Send {
    /// Appends the events that are ready to `batch`, up to a limit of the source, without blocking.
    fn next_batch(&mut self, batch: &mut Vec<KernelEvent>) -> Result<ReadResult, SourceError>;

    /// Moves critical events into memory, up to a limit, while the caller is too busy to take a
    /// batch. Otherwise a flood of other events would also cause critical events to be dropped.
    fn buffer_critical_events(&mut self) {}

    /// Returns how long to wait before the next call of `next_batch`.
    fn poll_interval(&self) -> Duration;

    /// Returns the file descriptors that become readable when events are pending, before
    /// `poll_interval` has elapsed.
    fn wake_descriptors(&self) -> Vec<BorrowedFd<'_>> {
        Vec::new()
    }

    /// Returns whether events were read but not returned yet, because older ones may still follow.
    fn has_unsettled_events(&self) -> bool {
        false
    }

    /// Sets the system calls to capture after the rules have changed. System calls that were
    /// captured before and are still required lose no event.
    fn set_syscalls(&mut self, _syscalls: &RequiredSyscalls) -> Result<(), SourceError> {
        Ok(())
    }

    /// Verifies that hooks and BPF maps are unchanged, and restores those that are not.
    fn verify_hooks(&mut self) -> Result<Vec<Repair>, SourceError> {
        Ok(Vec::new())
    }

    /// Refreshes state that becomes outdated; called about once a second.
    fn refresh(&mut self) {}

    /// Causes the events of a probe, if this source is a kernel.
    fn send_probe(&mut self) {}

    /// Returns the counts of captured and dropped events since the source was opened.
    fn drops(&mut self) -> DropReport;

    /// Returns the hooks of this source and their states.
    fn capabilities(&self) -> &CapabilityMatrix;
}

/// A source that never has an event.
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

/// A change by another process that the agent has reverted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repair {
    /// A hook was detached; it is attached again.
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
    /// The limit of the batch was reached; more events are ready.
    More,
    /// All events that were ready have been read.
    CaughtUp,
    /// The capture file has ended.
    Finished,
}

/// A source failed.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// A BPF map could not be written.
    #[error("failed to update the captured system calls")]
    Configure(#[source] BpfMapError),
    /// The kernel's BTF cannot be read; it is needed to attach further programs.
    #[error("failed to read the BTF of the kernel")]
    Types(#[source] aya::BtfError),
    /// The BPF objects of the agent cannot be listed.
    #[error("failed to list the BPF objects of the agent")]
    BpfObjects(#[source] std::io::Error),
    /// The source cannot be read.
    #[error("failed to read events")]
    Read(#[source] std::io::Error),
}
