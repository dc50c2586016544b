//! Determines which BPF hooks the rules need, attaches them in the best way that this kernel
//! supports, and reattaches them if another process detaches them.
//!
//! Each hook has one main program. It may also have standbys: backup programs that record the event
//! when the kernel skips the main program. Where the lossless hook covers a tracepoint, these
//! programs are only loaded, as a fallback.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::AsFd as _;
use std::os::fd::OwnedFd;

use aya::maps::Map;
use aya::programs::raw_trace_point::RawTracePointLinkId;
use aya::programs::tp_btf::BtfTracePointLinkId;
use aya::programs::{
    BtfTracePoint, FEntry, ProgramError, RawTracePoint, RawTracePointRunOptions, TestRun as _,
};
use aya::{Btf, Ebpf};
use aya_obj::btf::BtfKind;
use ring::digest::{SHA256, digest};
use tiercel_alert::Text;
use tiercel_detection::event::kinds;

use super::bpf_objects::skipped_runs;
use super::dns;
use super::kernel_support::{self, has_type};
use super::loader::find_program;
use super::lossless::{self, LosslessError, LosslessHook, PerfEvents};
use super::preemption::{self, Preemptible};
use super::standby::{self, Standbys};
use crate::syscall::{Call, find_call};
use crate::{Backend, BpfObjects, CapabilityMatrix, Hook, HookState, Repair, RequiredSyscalls};

/// How many syscalls to list by name when explaining why a hook is needed. The total count is
/// always shown.
const LISTED_SYSCALLS_MAX: usize = 3;

const POLL_PROGRAM: &str = "poll_connections";

/// A feature that needs a hook.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Feature {
    /// The process table, which is needed regardless of the rules.
    Processes,
    /// Container metadata, which is needed regardless of the rules.
    Containers,
    /// Syscalls that rules use.
    Syscalls,
    /// Syscalls whose paths are read from user memory, where another thread can change them during
    /// the call.
    Paths,
    /// Syscalls that connect a socket.
    Connections,
    /// Syscalls that have an io_uring equivalent.
    IoUring,
}

impl Feature {
    /// Returns why `syscalls` need this feature's hooks, or `None` if they don't.
    fn needed_for(self, syscalls: &RequiredSyscalls) -> Option<String> {
        match self {
            Self::Processes => Some("process table".to_owned()),
            Self::Containers => Some("container metadata".to_owned()),
            Self::Syscalls => summarize_syscalls("system calls", syscalls, |_| true),
            Self::Paths if !syscalls.compares_paths() => None,
            Self::Paths => summarize_syscalls(
                "system calls with path comparison",
                syscalls,
                Call::has_compared_paths,
            ),
            Self::Connections => {
                summarize_syscalls("connection system calls", syscalls, Call::connects)
            }
            Self::IoUring => summarize_syscalls(
                "io_uring operations",
                syscalls,
                Call::has_io_uring_equivalent,
            ),
        }
    }

    /// Returns whether capture is useless without this feature's hooks.
    fn is_essential(self) -> bool {
        matches!(self, Self::Processes | Self::Syscalls)
    }

    /// Returns the names of the rules that could miss events without this feature's hooks.
    fn rules(self, syscalls: &RequiredSyscalls) -> Vec<Text> {
        let rules_using = |matches: fn(&Call) -> bool| {
            let captured = || {
                syscalls
                    .numbers()
                    .filter_map(|number| find_call(number.into()))
            };
            syscalls.rules_matching(|kinds| {
                captured().any(|call| matches(call) && kinds.contains(call.kind))
            })
        };

        match self {
            Self::Processes => syscalls.rules_matching(|_| true),
            Self::Containers => Vec::new(),
            Self::Syscalls => rules_using(|_| true),
            Self::Paths => syscalls.rules_matching(|kinds| kinds.contains(kinds::ASYNCEVENT)),
            Self::Connections => syscalls.rules_matching(|used| {
                used.contains(kinds::CONNECT) || used.contains(kinds::UPLOAD)
            }),
            Self::IoUring => rules_using(Call::has_io_uring_equivalent),
        }
    }

    /// Returns the hook state to report if this kernel can't support the feature at all.
    fn unsupported_state(self, btf: &Btf) -> Option<HookState> {
        // The io_uring programs depend on request structures introduced in Linux 5.19.
        if self != Self::IoUring || has_type(btf, "io_cqe", BtfKind::Struct) {
            None
        } else if has_type(btf, "io_ring_ctx", BtfKind::Struct) {
            Some(HookState::Unsupported(
                "io_uring requests are not monitored on this kernel; upgrade to Linux 5.19 or \
                 later, or block io_uring with seccomp",
            ))
        } else {
            // Without io_uring, there are no requests to miss.
            Some(HookState::NotNeeded)
        }
    }
}

/// Formats the count and the first few names of the matching syscalls. Returns `None` if nothing
/// matches.
fn summarize_syscalls(
    label: &str,
    syscalls: &RequiredSyscalls,
    matches: impl Fn(&Call) -> bool,
) -> Option<String> {
    let required = syscalls
        .numbers()
        .filter_map(|number| find_call(number.into()));
    let names: Vec<&str> = required
        .filter(|call| matches(call))
        .map(|call| call.kind.name())
        .collect();
    if names.is_empty() {
        return None;
    }

    let (listed, more) = names.split_at(names.len().min(LISTED_SYSCALLS_MAX));
    let ellipsis = if more.is_empty() { "" } else { ", ..." };
    Some(format!(
        "{} {label} ({}{ellipsis})",
        names.len(),
        listed.join(", ")
    ))
}

/// A BPF program and its tracepoint. `typed` and `raw` name the program's variants for BTF-typed
/// and raw tracepoints.
#[derive(Debug)]
struct Program {
    typed: &'static str,
    raw: &'static str,
    tracepoint: &'static str,
    purpose: &'static str,
    feature: Feature,
}

impl Program {
    /// Returns whether a skipped run of this program can lose an event. It can't if the program
    /// only adds detail to events, or if it runs under a lock that excludes other tasks.
    fn can_lose_events(&self) -> bool {
        matches!(
            self.feature,
            Feature::Processes | Feature::Syscalls | Feature::Paths | Feature::IoUring
        ) && self.typed != "on_ring_overflow"
    }

    fn needs_standbys(&self, preemptible: Preemptible) -> bool {
        let is_preemptible = if matches!(self.feature, Feature::Syscalls | Feature::Paths) {
            preemptible.syscall_tracepoints
        } else {
            preemptible.other_tracepoints
        };
        is_preemptible && self.can_lose_events()
    }
}

/// Returns the names of the maps that must stay writable until standbys are loaded.
pub(super) fn standby_slot_maps(preemptible: Preemptible) -> Vec<String> {
    PROGRAMS
        .iter()
        .filter(|program| program.needs_standbys(preemptible))
        .map(|program| standby::slot_map_name(program.typed))
        .collect()
}

/// All programs, in attach order. The process hooks come first, because the process table must be
/// up to date before syscalls are captured.
const PROGRAMS: &[Program] = &[
    Program {
        typed: "on_fork",
        raw: "raw_fork",
        tracepoint: "task_newtask",
        purpose: "new processes and threads",
        feature: Feature::Processes,
    },
    Program {
        typed: "on_exit",
        raw: "raw_exit",
        tracepoint: "sched_process_exit",
        purpose: "process and thread exits",
        feature: Feature::Processes,
    },
    Program {
        typed: "on_exec",
        raw: "raw_exec",
        tracepoint: "sched_process_exec",
        purpose: "executed programs",
        feature: Feature::Processes,
    },
    Program {
        typed: "on_cgroup_mkdir",
        raw: "raw_cgroup_mkdir",
        tracepoint: "cgroup_mkdir",
        purpose: "new containers, before their first process",
        feature: Feature::Containers,
    },
    Program {
        typed: "on_cgroup_rmdir",
        raw: "raw_cgroup_rmdir",
        tracepoint: "cgroup_rmdir",
        purpose: "removed containers",
        feature: Feature::Containers,
    },
    Program {
        typed: "on_sys_enter",
        raw: "raw_sys_enter",
        tracepoint: "sys_enter",
        purpose: "paths changed during a system call",
        feature: Feature::Paths,
    },
    Program {
        typed: "on_socket_state",
        raw: "raw_socket_state",
        tracepoint: "inet_sock_set_state",
        purpose: "bytes sent on connections, and sockets whose file descriptor is replaced",
        feature: Feature::Connections,
    },
    Program {
        typed: "on_sys_exit",
        raw: "raw_sys_exit",
        tracepoint: "sys_exit",
        purpose: "system calls, including 32-bit ones",
        feature: Feature::Syscalls,
    },
    Program {
        typed: "on_ring_complete",
        raw: "raw_ring_complete",
        tracepoint: "io_uring_complete",
        purpose: "completed io_uring requests",
        feature: Feature::IoUring,
    },
    Program {
        typed: "on_ring_overflow",
        raw: "raw_ring_overflow",
        tracepoint: "io_uring_cqe_overflow",
        purpose: "completed io_uring requests, if the completion queue is full",
        feature: Feature::IoUring,
    },
    Program {
        typed: "on_ring_submit",
        raw: "raw_ring_submit",
        tracepoint: "io_uring_submit_req",
        purpose: "submitted io_uring requests, including on polled rings",
        feature: Feature::IoUring,
    },
];

/// Returns a tracepoint's name on older kernels, or its current name if it was never renamed.
fn former_name(tracepoint: &'static str) -> &'static str {
    match tracepoint {
        // Used through Linux 6.2.
        "io_uring_submit_req" => "io_uring_submit_sqe",
        other => other,
    }
}

/// Which program types may be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Attachment {
    /// Typed tracepoints where the kernel supports them, otherwise raw ones.
    #[default]
    Best,
    /// Raw tracepoints and helper-based memory reads, as on the oldest supported kernels.
    RawOnly,
}

/// Result of attaching a program.
#[derive(Debug)]
enum Link {
    Typed(BtfTracePointLinkId),
    Raw(RawTracePointLinkId),
    /// The lossless hook records the events instead of the program.
    Lossless,
    /// The program isn't attached, for the reason given by the state.
    Missing(HookState),
}

impl Link {
    fn failed(reason: String) -> Self {
        Self::Missing(HookState::Failed(reason))
    }
}

/// The attachment state of one hook.
#[derive(Debug)]
struct Slot {
    program: &'static Program,
    /// `None` while the hook is not needed.
    link: Option<Link>,
    standbys: Standbys,
    /// Whether this hook's program also calls the self-protection program. If so, the hook is
    /// needed regardless of the rules.
    calls_self_protection: bool,
}

impl Slot {
    /// Returns why the hook is needed, or `None` if it isn't.
    fn needed_for(&self, syscalls: &RequiredSyscalls) -> Option<String> {
        let for_self_protection = || {
            self.calls_self_protection
                .then(|| "self-protection".to_owned())
        };
        self.program
            .feature
            .needed_for(syscalls)
            .or_else(for_self_protection)
    }

    /// Returns whether the hook is needed and has not been tried yet.
    fn is_pending(&self, syscalls: &RequiredSyscalls) -> bool {
        self.link.is_none() && self.needed_for(syscalls).is_some()
    }

    /// Attaches the standbys if the hook uses its typed program. Without them the hook still works,
    /// and its skipped runs count as dropped events.
    fn attach_standbys(&mut self, object: &mut Ebpf) {
        if matches!(self.link, Some(Link::Typed(_)))
            && let Err(error) = self.standbys.attach(object, self.program.typed)
        {
            tracing::warn!(%error, hook = self.program.tracepoint, "failed to attach standby programs");
        }
    }

    /// Attaches the typed program and its standbys in place of the lossless hook.
    fn fall_back(&mut self, object: &mut Ebpf) {
        let link = find_program(object, self.program.typed).and_then(BtfTracePoint::attach);
        self.link = Some(match link {
            Ok(link) => Link::Typed(link),
            Err(error) => Link::failed(kernel_support::summarize_error(&error)),
        });
        self.attach_standbys(object);
    }

    /// Reattaches this hook's programs if another process detached any of them, and returns whether
    /// a repair was needed. `attached` holds the IDs of the programs that still have a link.
    fn restore(&mut self, object: &mut Ebpf, attached: &BTreeSet<u32>) -> bool {
        let detached = self
            .link
            .take_if(|link| !is_attached(object, self.program, link, attached));
        if detached.is_none() && self.standbys.all_attached(object, attached) {
            return false;
        }

        // The standbys must be attached in order, after the main program.
        let has_standbys = !self.standbys.is_empty();
        let mut result = self.standbys.detach(object, attached);
        if let Some(link) = detached {
            let link = self.reattach(object, link).unwrap_or_else(|error| {
                let reason = kernel_support::summarize_error(&error);
                Link::failed(format!("detached by another process: {reason}"))
            });
            self.link = Some(link);
        }
        if has_standbys && result.is_ok() {
            result = self.standbys.attach(object, self.program.typed);
        }

        if let Err(error) = result {
            tracing::warn!(%error, hook = self.program.tracepoint, "failed to restore standby programs");
        }
        true
    }

    /// Reattaches a program whose link was closed by another process. The old link's file
    /// descriptor may have been reused, so it must not be closed here.
    fn reattach(&mut self, object: &mut Ebpf, link: Link) -> Result<Link, ProgramError> {
        let program = self.program;
        match link {
            Link::Typed(link) => {
                let typed = find_program::<BtfTracePoint>(object, program.typed)?;
                std::mem::forget(typed.take_link(link)?);
                typed.attach().map(Link::Typed)
            }
            Link::Raw(link) => {
                let raw = find_program::<RawTracePoint>(object, program.raw)?;
                std::mem::forget(raw.take_link(link)?);
                attach_raw(object, program).map(Link::Raw)
            }
            Link::Lossless | Link::Missing(_) => Ok(link),
        }
    }
}

/// The loaded object and its attachments. Dropping it detaches all programs.
pub(super) struct Hooks {
    object: Ebpf,
    attachment: Attachment,
    preemptible: Preemptible,
    /// Whether the kernel's current mode preempts the `preemptible` programs.
    is_preempting: bool,
    lossless: Option<LosslessHook>,
    /// Why `lossless` is `None` on a kernel that needs it.
    lossless_error: Option<LosslessError>,
    slots: Vec<Slot>,
    /// The state of the DNS programs, or `None` if they weren't requested.
    dns: Option<HookState>,
    dns_links: Vec<OwnedFd>,
}

impl Hooks {
    pub(super) fn new(
        object: Ebpf,
        attachment: Attachment,
        preemptible: Preemptible,
        self_protection: bool,
    ) -> Self {
        let slots = PROGRAMS.iter().map(|program| Slot {
            program,
            link: None,
            standbys: Standbys::default(),
            calls_self_protection: self_protection && program.feature == Feature::Syscalls,
        });
        Self {
            object,
            attachment,
            preemptible,
            is_preempting: false,
            lossless: None,
            lossless_error: None,
            slots: slots.collect(),
            dns: None,
            dns_links: Vec::new(),
        }
    }

    pub(super) fn preemptible(&self) -> Preemptible {
        self.preemptible
    }

    pub(super) fn is_lossless(&self) -> bool {
        self.lossless.is_some()
    }

    /// Takes the map called `name`, through which the `sys_exit` hook calls the self-protection
    /// program. Returns `None` if that hook uses a raw tracepoint, which can't make the call.
    pub(super) fn take_self_protection_map(&mut self, name: &str) -> Option<Map> {
        let slot = self
            .slots
            .iter_mut()
            .find(|slot| slot.calls_self_protection)?;
        slot.calls_self_protection = matches!(slot.link, Some(Link::Typed(_) | Link::Lossless));
        if !slot.calls_self_protection {
            return None;
        }
        self.object.take_map(name)
    }

    /// Attaches the first hooks, including the lossless hook if this kernel needs it.
    pub(super) fn start(
        &mut self,
        syscalls: &RequiredSyscalls,
        btf: &Btf,
        open_perf_events: impl FnOnce() -> Result<PerfEvents, LosslessError>,
    ) {
        self.is_preempting = self.preemptible != Preemptible::default()
            && !preemption::is_disabled(&mut self.object, btf);
        let perf_events =
            (self.is_preempting && self.preemptible.syscall_tracepoints).then(open_perf_events);

        self.load_pending(syscalls, btf, matches!(perf_events, Some(Ok(_))));
        // The process table must be up to date before the lossless hook captures syscalls.
        self.attach_where(|slot| slot.program.feature == Feature::Processes, btf);
        if let Some(events) = perf_events {
            match events.and_then(|events| LosslessHook::attach(&mut self.object, events, btf)) {
                Ok(hook) => self.lossless = Some(hook),
                Err(error) => self.lossless_error = Some(error),
            }
        }
        self.attach_where(|slot| slot.is_pending(syscalls), btf);

        // Load this before the agent drops its capabilities. If that fails, so does every poll.
        let poll_program = find_program(&mut self.object, POLL_PROGRAM);
        if let Err(error) = poll_program.and_then(RawTracePoint::load) {
            tracing::error!(%error, "failed to load the program that measures open connections");
        }
    }

    /// Makes the kernel write a record for each open connection that has sent more data.
    pub(super) fn poll_connections(&mut self) -> Result<(), ProgramError> {
        let program = find_program::<RawTracePoint>(&mut self.object, POLL_PROGRAM)?;
        let mut next_slot = 0;
        loop {
            let mut options = RawTracePointRunOptions::new();
            options.args[0] = u64::from(next_slot);
            next_slot = program.test_run(options)?.return_value;
            if next_slot == 0 {
                return Ok(());
            }
        }
    }

    /// Attaches any needed hooks that aren't attached yet. Failed hooks aren't retried.
    pub(super) fn attach_needed(&mut self, syscalls: &RequiredSyscalls, btf: &Btf) {
        self.load_pending(syscalls, btf, false);
        self.attach_where(|slot| slot.is_pending(syscalls), btf);
    }

    /// Gives each selected hook the best main program that the kernel accepts, and the standbys
    /// that it needs.
    fn attach_where(&mut self, is_selected: impl Fn(&Slot) -> bool, btf: &Btf) {
        for slot in self.slots.iter_mut().filter(|slot| is_selected(slot)) {
            let (object, program) = (&mut self.object, slot.program);

            // Load the standbys even if they aren't needed yet. Loading is slow, and any run that
            // the kernel skips before they're attached is lost.
            let has_standbys = program.needs_standbys(self.preemptible);
            if has_standbys
                && let Err(error) = standby::load(object, program.typed, program.tracepoint, btf)
            {
                tracing::warn!(
                    error = format!("{error:#}"),
                    hook = program.tracepoint,
                    "failed to load standby programs"
                );
            }

            slot.link = Some(match &self.lossless {
                Some(hook) if hook.covers(program.tracepoint) => Link::Lossless,
                Some(_) | None => attach(object, program, self.attachment, btf),
            });
            if has_standbys && self.is_preempting {
                slot.attach_standbys(object);
            }
        }
    }

    /// Attaches the standbys if a kernel that didn't preempt programs has skipped one. Returns
    /// whether it did.
    pub(super) fn detect_mode_change(&mut self, skipped_runs: u64) -> bool {
        if skipped_runs == 0 || self.is_preempting || self.preemptible == Preemptible::default() {
            return false;
        }

        tracing::warn!("the kernel skipped a BPF program, attaching standby programs");
        self.is_preempting = true;
        if self.preemptible.syscall_tracepoints {
            self.lossless_error = Some(LosslessError::SkippedRun);
        }
        for slot in &mut self.slots {
            if slot.program.needs_standbys(self.preemptible) {
                slot.attach_standbys(&mut self.object);
            }
        }
        true
    }

    pub(super) fn dns_state(&self) -> Option<&HookState> {
        self.dns.as_ref()
    }

    pub(super) fn attach_dns(&mut self) {
        self.dns = Some(dns::attach(&mut self.object, &mut self.dns_links));
    }

    /// Loads the needed programs in parallel because the verifier is slow. Errors are ignored here,
    /// since loading is retried at attach time.
    fn load_pending(&mut self, syscalls: &RequiredSyscalls, btf: &Btf, with_lossless: bool) {
        for slot in &mut self.slots {
            if slot.is_pending(syscalls) {
                let unsupported = slot.program.feature.unsupported_state(btf);
                slot.link = unsupported.map(Link::Missing);
            }
        }
        if self.attachment == Attachment::RawOnly {
            return;
        }

        let needed = self.slots.iter().filter(|slot| slot.is_pending(syscalls));
        let needed: Vec<&Program> = needed.map(|slot| slot.program).collect();
        std::thread::scope(|scope| {
            for (name, bpf_program) in self.object.programs_mut() {
                if let Some(program) = needed.iter().find(|program| program.typed == name) {
                    let load = move || {
                        <&mut BtfTracePoint>::try_from(bpf_program)?.load(program.tracepoint, btf)
                    };
                    drop(std::thread::Builder::new().spawn_scoped(scope, load));
                } else if with_lossless && name == lossless::PROGRAM {
                    let load =
                        move || <&mut FEntry>::try_from(bpf_program)?.load(lossless::FUNCTION, btf);
                    drop(std::thread::Builder::new().spawn_scoped(scope, load));
                }
            }
        });
    }

    /// Returns whether any needed hook has not been tried yet.
    pub(super) fn has_pending(&self, syscalls: &RequiredSyscalls) -> bool {
        self.slots.iter().any(|slot| slot.is_pending(syscalls))
    }

    /// Returns the error for the first program that the kernel rejected, ignoring programs whose
    /// tracepoint doesn't exist on this kernel.
    pub(super) fn first_rejection(&self, btf: &Btf) -> Option<String> {
        self.slots.iter().find_map(|slot| {
            let Some(Link::Missing(HookState::Failed(reason))) = &slot.link else {
                return None;
            };
            let tracepoint = slot.program.tracepoint;
            (has_tracepoint(btf, tracepoint) || has_tracepoint(btf, former_name(tracepoint)))
                .then(|| format!("{tracepoint}: {reason}"))
        })
    }

    /// Detaches the hooks that `syscalls` don't need.
    pub(super) fn detach_unneeded(&mut self, syscalls: &RequiredSyscalls) {
        for slot in &mut self.slots {
            if slot.needed_for(syscalls).is_some() {
                continue;
            }
            let Some(link) = slot.link.take() else {
                continue;
            };
            if let Err(error) = detach(&mut self.object, slot, link) {
                tracing::warn!(%error, hook = slot.program.tracepoint, "failed to detach a hook that no rule needs");
            }
        }
    }

    /// Reattaches hooks that another process detached. The agent has dropped the capabilities
    /// needed for two of them: the lossless hook is replaced by its fallback, and the DNS hook is
    /// marked as failed.
    pub(super) fn restore(&mut self) -> io::Result<Vec<Repair>> {
        let open = BpfObjects::read()?;
        if let Some(hook) = self
            .lossless
            .take_if(|hook| !hook.is_intact(&self.object, &open))
        {
            hook.detach(&self.object, &open);
            self.lossless_error = Some(LosslessError::Stopped);
        }

        let attached = open.attached_programs;
        let mut repairs = Vec::new();
        for slot in &mut self.slots {
            if matches!(slot.link, Some(Link::Lossless)) && self.lossless.is_none() {
                slot.fall_back(&mut self.object);
                repairs.push(Repair::Hook(slot.program.tracepoint));
            } else if slot.restore(&mut self.object, &attached) {
                repairs.push(Repair::Hook(slot.program.tracepoint));
            }
        }

        if matches!(self.dns, Some(HookState::Attached(_)))
            && !dns::is_attached(&self.object, &attached)
        {
            let reason = "another process detached the DNS programs; restart the agent";
            self.dns = Some(HookState::Conflict(reason));
            tracing::error!("{reason}");
        }
        Ok(repairs)
    }

    /// Returns how many times the kernel skipped a main program, counting only the programs for
    /// which a skipped run can lose an event. The lossless hook is only ever skipped for another
    /// tool's event that interrupts it.
    pub(super) fn skipped_runs(&self) -> io::Result<u64> {
        PROGRAMS
            .iter()
            .filter(|program| program.can_lose_events())
            .flat_map(|program| [program.typed, program.raw])
            .filter_map(|name| self.object.program(name)?.fd().ok())
            .map(|program| skipped_runs(program.as_fd()))
            .sum()
    }

    /// Returns a digest of the tags that the kernel computes for the loaded programs. The digest is
    /// the same on nodes with the same agent, kernel and hooks.
    fn bpf_programs_sha256(&self) -> String {
        let infos = self
            .object
            .programs()
            .filter_map(|(_, program)| program.info().ok());
        let mut tags: Vec<u64> = infos.map(|info| info.tag()).collect();
        tags.sort_unstable();
        let bytes: Vec<u8> = tags.into_iter().flat_map(u64::to_be_bytes).collect();
        hex::encode(digest(&SHA256, &bytes))
    }

    /// Returns each hook's state and why it is needed.
    pub(super) fn capability_matrix(&self, syscalls: &RequiredSyscalls) -> CapabilityMatrix {
        let hooks = self.slots.iter().map(|slot| Hook {
            name: slot.program.tracepoint,
            purpose: slot.program.purpose,
            needed_for: slot.needed_for(syscalls).unwrap_or_default(),
            is_essential: slot.program.feature.is_essential(),
            rules: slot.program.feature.rules(syscalls),
            state: match &slot.link {
                None => HookState::NotNeeded,
                Some(Link::Typed(_)) => HookState::Attached(Backend::Typed),
                Some(Link::Raw(_)) => HookState::Attached(Backend::Raw),
                Some(Link::Lossless) => HookState::Attached(Backend::Fentry),
                Some(Link::Missing(state)) => state.clone(),
            },
        });
        let dns_hook = self.dns.clone().map(|state| dns::hook(state, syscalls));
        let bpf_programs_sha256 = self.bpf_programs_sha256();

        let mut notes = kernel_support::notes();
        notes.extend(self.lossless_error.as_ref().map(|advice| {
            format!(
                "on this kernel, the agent can drop system calls when many processes are busy \
                 (drops are reported); to prevent this, {advice}"
            )
        }));

        CapabilityMatrix {
            hooks: hooks.chain(dns_hook).collect(),
            notes,
            sees_only_itself: tiercel_agent_host::host_files::is_agent_alone(),
            captures_syscalls: Feature::Syscalls.needed_for(syscalls).is_some(),
            bpf_programs_sha256,
            ..CapabilityMatrix::default()
        }
    }
}

fn has_tracepoint(btf: &Btf, tracepoint: &str) -> bool {
    has_type(btf, &format!("btf_trace_{tracepoint}"), BtfKind::Typedef)
}

/// Attaches the best variant of a program that the kernel accepts.
fn attach(object: &mut Ebpf, program: &Program, attachment: Attachment, btf: &Btf) -> Link {
    let typed_error = match attachment {
        Attachment::RawOnly => "disabled".to_owned(),
        Attachment::Best => match attach_typed(object, program, btf) {
            Ok(link) => return Link::Typed(link),
            Err(error) => kernel_support::summarize_error(&error),
        },
    };

    match attach_raw(object, program) {
        Ok(link) => {
            tracing::warn!(
                hook = program.tracepoint,
                tp_btf = typed_error,
                "fell back to a slower raw tracepoint"
            );
            Link::Raw(link)
        }
        Err(error) => match kernel_support::summarize_error(&error) {
            raw_error if raw_error == typed_error => Link::failed(raw_error),
            raw_error => Link::failed(format!("tp_btf: {typed_error}; raw_tp: {raw_error}")),
        },
    }
}

/// Returns whether the kernel still lists the program's link.
fn is_attached(object: &Ebpf, program: &Program, link: &Link, attached: &BTreeSet<u32>) -> bool {
    let name = match link {
        Link::Typed(_) => program.typed,
        Link::Raw(_) => program.raw,
        // Neither has a link to restore. `LosslessHook::is_intact` checks the lossless hook.
        Link::Lossless | Link::Missing(_) => return true,
    };
    standby::is_program_attached(object, name, attached)
}

fn attach_typed(
    object: &mut Ebpf,
    program: &Program,
    btf: &Btf,
) -> Result<BtfTracePointLinkId, ProgramError> {
    let tracepoint = find_program::<BtfTracePoint>(object, program.typed)?;
    if tracepoint.fd().is_err() {
        try_both_names(program.tracepoint, |name| tracepoint.load(name, btf))?;
    }
    tracepoint.attach()
}

fn attach_raw(object: &mut Ebpf, program: &Program) -> Result<RawTracePointLinkId, ProgramError> {
    let tracepoint = find_program::<RawTracePoint>(object, program.raw)?;
    if tracepoint.fd().is_err() {
        tracepoint.load()?;
    }
    try_both_names(program.tracepoint, |name| tracepoint.attach(name))
}

/// Runs `operation` with a tracepoint's current name, falling back to its name on older kernels. If
/// both fail, returns the first error.
fn try_both_names<T>(
    tracepoint: &'static str,
    mut operation: impl FnMut(&'static str) -> Result<T, ProgramError>,
) -> Result<T, ProgramError> {
    let former = former_name(tracepoint);
    match operation(tracepoint) {
        Err(error) if former != tracepoint => operation(former).map_err(|_| error),
        result => result,
    }
}

/// Detaches a hook's standbys, then its main program.
fn detach(object: &mut Ebpf, slot: &mut Slot, link: Link) -> Result<(), ProgramError> {
    if !slot.standbys.is_empty() {
        slot.standbys
            .detach(object, &BpfObjects::read()?.attached_programs)?;
    }

    let program = slot.program;
    match link {
        Link::Typed(link) => find_program::<BtfTracePoint>(object, program.typed)?.detach(link),
        Link::Raw(link) => find_program::<RawTracePoint>(object, program.raw)?.detach(link),
        Link::Lossless | Link::Missing(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use tiercel_detection::event::{EventKind, kinds};

    use super::*;

    #[track_caller]
    fn assert_needed_hooks(kinds: &[EventKind], expected: &[&str]) {
        let syscalls = RequiredSyscalls::for_kinds(&kinds.iter().copied().collect());
        let needed: Vec<&str> = PROGRAMS
            .iter()
            .filter(|program| program.feature.needed_for(&syscalls).is_some())
            .map(|program| program.tracepoint)
            .collect();
        assert_eq!(needed, expected);
    }

    const ALWAYS_NEEDED: [&str; 5] = [
        "task_newtask",
        "sched_process_exit",
        "sched_process_exec",
        "cgroup_mkdir",
        "cgroup_rmdir",
    ];

    #[test]
    fn process_rules_need_no_syscall_hook() {
        assert_needed_hooks(&[], &ALWAYS_NEEDED);
        assert_needed_hooks(
            &[
                kinds::CLONE,
                kinds::CLONE3,
                kinds::FORK,
                kinds::VFORK,
                kinds::PROCEXIT,
            ],
            &ALWAYS_NEEDED,
        );
    }

    #[test]
    fn syscall_rule_needs_sys_exit() {
        let all = [&ALWAYS_NEEDED[..], &["sys_exit"]].concat();
        assert_needed_hooks(&[kinds::PTRACE], &all);
        // A failed exec is captured only on syscall exit.
        assert_needed_hooks(&[kinds::EXECVE], &all);
    }

    #[test]
    fn only_path_change_rules_need_sys_enter() {
        let needed = |kinds: &[EventKind]| {
            let syscalls = RequiredSyscalls::for_kinds(&kinds.iter().copied().collect());
            Feature::Paths.needed_for(&syscalls).is_some()
        };
        assert!(!needed(&[kinds::UNLINKAT]));
        assert!(
            needed(&[kinds::ASYNCEVENT]),
            "path comparison also captures the underlying syscalls"
        );
    }

    #[test]
    fn openat_rule_needs_io_uring_hooks() {
        const IO_URING_HOOKS: [&str; 3] = [
            "io_uring_complete",
            "io_uring_cqe_overflow",
            "io_uring_submit_req",
        ];
        assert_needed_hooks(
            &[kinds::OPENAT],
            &[&ALWAYS_NEEDED[..], &["sys_exit"], &IO_URING_HOOKS].concat(),
        );
    }

    #[test]
    fn needed_for_counts_syscalls() {
        let syscalls = RequiredSyscalls::for_kinds(&[kinds::PTRACE].into_iter().collect());
        let reason = Feature::Syscalls.needed_for(&syscalls).unwrap();
        assert!(
            reason.starts_with(&format!("{} system calls (", syscalls.numbers().count())),
            "{reason}"
        );
        assert_eq!(
            Feature::Syscalls.needed_for(&RequiredSyscalls::for_kinds(&[].into_iter().collect())),
            None
        );
    }
}
