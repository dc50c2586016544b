//! The lossless hook, which captures syscalls and io_uring requests on kernels that can preempt and
//! skip tracepoint programs.
//!
//! See `lossless.bpf.c` for how it works. If the host doesn't allow it, the agent falls back to
//! tracepoints with standbys.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd as _, FromRawFd as _, OwnedFd, RawFd};

use aya::maps::Array;
use aya::programs::fentry::FEntryLink;
use aya::programs::{FEntry, ProgramError, TracePoint};
use aya::{Btf, Ebpf};
use aya_obj::generated::{PERF_FLAG_FD_CLOEXEC, perf_event_attr, perf_type_id};
use nix::errno::Errno;

use super::bpf_objects::{BpfObjects, link_id};
use super::kernel_support;
use super::link::attach_to_perf_event;
use super::loader::find_program;
use super::standby::is_program_attached;

/// The fentry program, which records the events.
pub(super) const PROGRAM: &str = "on_perf_event";
/// The kernel function that [`PROGRAM`] attaches to.
pub(super) const FUNCTION: &str = "perf_trace_run_bpf_submit";
/// The program that makes the kernel call [`FUNCTION`] for a perf event.
const EMPTY_PROGRAM: &str = "pass_to_perf";

/// A tracepoint that the lossless hook covers.
struct TraceEvent {
    system: &'static str,
    name: &'static str,
    /// The BPF constant that holds the event's ID.
    constant: &'static str,
}

const SYS_EXIT: TraceEvent = TraceEvent {
    system: "raw_syscalls",
    name: "sys_exit",
    constant: "config_sys_exit_event",
};

/// In attach order. Completions come first, so that every stored submission is completed.
const EVENTS: [TraceEvent; 3] = [
    SYS_EXIT,
    TraceEvent {
        system: "io_uring",
        name: "io_uring_complete",
        constant: "config_ring_complete_event",
    },
    TraceEvent {
        system: "io_uring",
        name: "io_uring_submit_req",
        constant: "config_ring_submit_event",
    },
];

impl TraceEvent {
    /// Returns `None` if tracefs isn't mounted or the kernel doesn't have this event.
    fn id(&self) -> Option<u32> {
        let Self { system, name, .. } = self;
        let text =
            std::fs::read_to_string(format!("/sys/kernel/tracing/events/{system}/{name}/id"));
        text.ok()?.trim().parse().ok()
    }
}

/// Returns the names and values of the constants in `lossless.bpf.c`.
pub(super) fn constants() -> [(&'static str, u32); 3] {
    EVENTS.map(|event| (event.constant, event.id().unwrap_or(0)))
}

/// Why the lossless hook isn't in use. The messages are phrased as advice for the operator.
#[derive(Debug, thiserror::Error)]
pub enum LosslessError {
    /// The trace event IDs can't be read.
    #[error("mount tracefs at /sys/kernel/tracing")]
    NoTracefs,
    /// Debian and Ubuntu kernels add `kernel.perf_event_paranoid` levels above 2 and default to one
    /// of them.
    #[error(
        "allow perf_event_open: grant the SYS_ADMIN capability or set kernel.perf_event_paranoid \
         to 2"
    )]
    NotPermitted,
    /// The kernel rejected a perf event or a program.
    #[error("use a kernel that supports perf events and fentry programs ({0})")]
    Unsupported(String),
    /// The kernel accepted the hook but doesn't call it.
    #[error("check that kernel.ftrace_enabled is 1 and restart the agent")]
    NotRunning,
    /// The hook stopped working after startup.
    #[error("restart the agent, because its lossless hook stopped working")]
    Stopped,
    /// The kernel didn't preempt programs at startup, when the hook could have been attached.
    #[error(
        "restart the agent: the kernel skipped a BPF program, so its preemption mode may have \
         changed"
    )]
    SkippedRun,
}

impl From<ProgramError> for LosslessError {
    fn from(error: ProgramError) -> Self {
        Self::Unsupported(kernel_support::summarize_error(&error))
    }
}

impl From<io::Error> for LosslessError {
    fn from(error: io::Error) -> Self {
        Self::Unsupported(error.to_string())
    }
}

/// The lossless hook's perf events, with their tracepoint names.
#[derive(Debug)]
pub struct PerfEvents(Vec<(&'static str, OwnedFd)>);

impl PerfEvents {
    /// Opens the perf events. On Debian and Ubuntu kernels, this thread needs `CAP_SYS_ADMIN`.
    ///
    /// # Errors
    /// Fails if tracefs isn't mounted or the kernel rejects an event.
    pub fn open() -> Result<Self, LosslessError> {
        SYS_EXIT.id().ok_or(LosslessError::NoTracefs)?;

        let events: io::Result<_> = EVENTS
            .iter()
            .filter_map(|event| Some((event.name, event.id()?)))
            .map(|(name, id)| Ok((name, open_perf_event(id)?)))
            .collect();
        match events {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                Err(LosslessError::NotPermitted)
            }
            events => Ok(Self(events?)),
        }
    }
}

/// Opens a disabled perf event on one CPU. The event's program still runs on every CPU, including
/// those that come online later. aya would enable the event, which only adds the cost of counting.
fn open_perf_event(trace_event_id: u32) -> io::Result<OwnedFd> {
    // SAFETY: `perf_event_attr` contains only integers.
    let mut attributes: perf_event_attr = unsafe { std::mem::zeroed() };
    attributes.type_ = perf_type_id::PERF_TYPE_TRACEPOINT as u32;
    attributes.config = trace_event_id.into();
    attributes.set_disabled(1);
    let (any_process, no_group) = (-1, -1);

    // SAFETY: with a `size` of 0, the kernel reads the first 64 bytes of `attributes`.
    let result = unsafe {
        libc::syscall(
            libc::SYS_perf_event_open,
            &raw const attributes,
            any_process,
            rustix::thread::sched_getcpu(),
            no_group,
            libc::c_ulong::from(PERF_FLAG_FD_CLOEXEC),
        )
    };
    let event = RawFd::try_from(Errno::result(result)?).map_err(io::Error::other)?;
    // SAFETY: the syscall returned a new file descriptor that nothing else owns.
    Ok(unsafe { OwnedFd::from_raw_fd(event) })
}

/// The link between a perf event and [`EMPTY_PROGRAM`], which keeps the event open.
#[derive(Debug)]
struct PerfLink {
    tracepoint: &'static str,
    id: u32,
    descriptor: OwnedFd,
}

/// The attached hook. It stays attached regardless of the rules, because the agent may not be
/// allowed to reopen the perf events.
#[derive(Debug)]
pub(super) struct LosslessHook {
    fentry: FEntryLink,
    perf_links: Vec<PerfLink>,
}

impl LosslessHook {
    /// Attaches the programs, loading them first if necessary, and checks that they run.
    pub(super) fn attach(
        object: &mut Ebpf,
        events: PerfEvents,
        btf: &Btf,
    ) -> Result<Self, LosslessError> {
        let program = find_program::<FEntry>(object, PROGRAM)?;
        if program.fd().is_err() {
            program.load(FUNCTION, btf)?;
        }
        let link = program.attach()?;
        let fentry = program.take_link(link)?;

        let empty = find_program::<TracePoint>(object, EMPTY_PROGRAM)?;
        empty.load()?;
        let mut perf_links = Vec::new();
        for (tracepoint, event) in events.0 {
            let descriptor = attach_to_perf_event(empty.fd()?, &event)?;
            perf_links.push(PerfLink {
                tracepoint,
                id: link_id(descriptor.as_fd())?,
                descriptor,
            });
        }

        if !is_running(object) {
            return Err(LosslessError::NotRunning);
        }
        Ok(Self { fentry, perf_links })
    }

    pub(super) fn covers(&self, tracepoint: &str) -> bool {
        self.perf_links
            .iter()
            .any(|link| link.tracepoint == tracepoint)
    }

    /// Returns whether the hook still runs for all of its tracepoints. `open` lists the agent's
    /// current BPF objects.
    pub(super) fn is_intact(&self, object: &Ebpf, open: &BpfObjects) -> bool {
        let ids: BTreeSet<u32> = self.perf_links.iter().map(|link| link.id).collect();
        ids.is_subset(&open.links)
            && is_program_attached(object, PROGRAM, &open.attached_programs)
            && is_running(object)
    }

    /// Detaches what is left of the hook. A link that another process has closed must not be closed
    /// again, because its file descriptor may have been reused.
    pub(super) fn detach(self, object: &Ebpf, open: &BpfObjects) {
        if !is_program_attached(object, PROGRAM, &open.attached_programs) {
            std::mem::forget(self.fentry);
        }
        for link in self.perf_links {
            if !open.links.contains(&link.id) {
                std::mem::forget(link.descriptor);
            }
        }
    }
}

/// Returns whether the hook sees this thread's syscalls. An attached fentry program doesn't run if
/// ftrace is disabled or the function was inlined.
fn is_running(object: &Ebpf) -> bool {
    let count_bpf_syscalls = || {
        let map = Array::<_, u64>::try_from(object.map("bpf_syscalls")?).ok()?;
        map.get(&0, 0).ok()
    };
    let before = count_bpf_syscalls();
    count_bpf_syscalls() > before
}
