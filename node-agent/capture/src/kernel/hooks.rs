//! Hooks of the BPF programs: which ones the rules need, and how this kernel can attach them.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::AsFd as _;
use std::os::fd::OwnedFd;

use aya::maps::Map;
use aya::programs::raw_trace_point::RawTracePointLinkId;
use aya::programs::tp_btf::BtfTracePointLinkId;
use aya::programs::trace_point::TracePointLinkId;
use aya::programs::{BtfTracePoint, ProgramError, RawTracePoint, TracePoint};
use aya::{Btf, Ebpf};
use aya_obj::btf::BtfKind;
use ring::digest::{SHA256, digest};
use tiercel_alert::Text;
use tiercel_detection::event::kinds;

use super::bpf_objects::skipped_runs;
use super::dns;
use super::kernel_support::{self, has_type};
use super::loader::find;
use super::perf_event::{self, PerfEventError};
use super::standby::{self, Preemptible, Standbys};
use crate::syscall::{Call, call_of};
use crate::{BackEnd, BpfObjects, CapabilityMatrix, Hook, HookState, Repair, RequiredSyscalls};

/// How many system calls are named in the text that explains why a hook is needed. The text always
/// gives their total number.
const NAMED_MAX: usize = 3;

/// Feature that needs a hook.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Need {
    /// The process table, independent of the rules.
    Processes,
    /// Container metadata, independent of the rules.
    Containers,
    /// System calls that rules use.
    Syscalls,
    /// System calls whose paths are read from user memory, where another thread can change them
    /// during the call.
    Paths,
    /// System calls that connect a socket.
    Connections,
    /// System calls that are also io_uring operations.
    IoUring,
}

impl Need {
    /// Returns the reason for which these system calls need the hook; `None` if they do not.
    fn reason(self, calls: &RequiredSyscalls) -> Option<String> {
        match self {
            Self::Processes => Some("process table".to_owned()),
            Self::Containers => Some("container metadata".to_owned()),
            Self::Syscalls => list("system calls", calls, |_| true),
            Self::Paths if !calls.compares_paths() => None,
            Self::Paths => list(
                "system calls with path comparison",
                calls,
                Call::is_compared,
            ),
            Self::Connections => list("connecting system calls", calls, Call::connects),
            Self::IoUring => list("io_uring operations", calls, Call::has_operations),
        }
    }

    /// Returns whether capture is useless without the hooks for this feature.
    fn is_essential(self) -> bool {
        matches!(self, Self::Processes | Self::Syscalls)
    }

    /// Returns the names of the rules that can miss events without the hooks for this feature.
    fn rules(self, calls: &RequiredSyscalls) -> Vec<Text> {
        let about_calls = |matches: fn(&Call) -> bool| {
            let captured = || calls.numbers().filter_map(|number| call_of(number.into()));
            calls.rules_with(|kinds| {
                captured().any(|call| matches(call) && kinds.contains(call.kind))
            })
        };

        match self {
            Self::Processes => calls.rules_with(|_| true),
            Self::Containers => Vec::new(),
            Self::Syscalls => about_calls(|_| true),
            Self::Paths => calls.rules_with(|kinds| kinds.contains(kinds::ASYNCEVENT)),
            Self::Connections => about_calls(Call::connects),
            Self::IoUring => about_calls(Call::has_operations),
        }
    }

    /// Returns the state of this feature's hooks if they cannot be attached to this kernel at all.
    fn state_without_support(self, btf: &Btf) -> Option<HookState> {
        // The programs for io_uring read the structures that requests have had since 5.19.
        if self != Self::IoUring || has_type(btf, "io_cqe", BtfKind::Struct) {
            None
        } else if has_type(btf, "io_ring_ctx", BtfKind::Struct) {
            Some(HookState::Unsupported(
                "requests of io_uring are not monitored on this kernel; update it to Linux 5.19 or later, or forbid \
                 io_uring with seccomp",
            ))
        } else {
            // A kernel without io_uring has no such requests to miss.
            Some(HookState::NotNeeded)
        }
    }
}

/// Returns the number and the first names of the matching system calls; `None` if there are none.
fn list(what: &str, calls: &RequiredSyscalls, matches: impl Fn(&Call) -> bool) -> Option<String> {
    let required = calls.numbers().filter_map(|number| call_of(number.into()));
    let names: Vec<&str> = required
        .filter(|call| matches(call))
        .map(|call| call.kind.name())
        .collect();
    if names.is_empty() {
        return None;
    }

    let (named, more) = names.split_at(names.len().min(NAMED_MAX));
    let dots = if more.is_empty() { "" } else { ", ..." };
    Some(format!(
        "{} {what} ({}{dots})",
        names.len(),
        named.join(", ")
    ))
}

/// A BPF program, in a typed and a raw variant, and the tracepoint that it is attached to.
#[derive(Debug)]
struct Program {
    typed: &'static str,
    raw: &'static str,
    tracepoint: &'static str,
    purpose: &'static str,
    need: Need,
}

impl Program {
    /// Returns whether an event can be lost if the kernel skips a run of this program. The other
    /// programs only add details to events, or run under a lock that keeps other tasks out.
    fn records_events(&self) -> bool {
        matches!(
            self.need,
            Need::Processes | Need::Syscalls | Need::Paths | Need::IoUring
        ) && self.typed != "on_ring_overflow"
    }

    fn needs_standbys(&self, preemptible: Preemptible) -> bool {
        let is_preemptible = if matches!(self.need, Need::Syscalls | Need::Paths) {
            preemptible.syscalls
        } else {
            preemptible.ordinary
        };
        is_preemptible && self.records_events()
    }

    /// Returns whether the program on a perf event should take the place of this one.
    fn prefers_perf_event(&self, preemptible: Preemptible) -> bool {
        self.need == Need::Syscalls && preemptible.syscalls
    }
}

/// Returns the names of the maps that must stay writable until standbys are loaded.
pub(super) fn standby_slots(preemptible: Preemptible) -> Vec<String> {
    PROGRAMS
        .iter()
        .filter(|program| program.needs_standbys(preemptible))
        .map(|program| standby::slot_of(program.typed))
        .collect()
}

/// All programs, in the order in which they are attached: the process table must be up to date
/// before system calls are captured.
const PROGRAMS: &[Program] = &[
    Program {
        typed: "on_fork",
        raw: "raw_fork",
        tracepoint: "sched_process_fork",
        purpose: "new processes and threads",
        need: Need::Processes,
    },
    Program {
        typed: "on_exit",
        raw: "raw_exit",
        tracepoint: "sched_process_exit",
        purpose: "exits of processes and threads",
        need: Need::Processes,
    },
    Program {
        typed: "on_exec",
        raw: "raw_exec",
        tracepoint: "sched_process_exec",
        purpose: "executed programs",
        need: Need::Processes,
    },
    Program {
        typed: "on_cgroup_mkdir",
        raw: "raw_cgroup_mkdir",
        tracepoint: "cgroup_mkdir",
        purpose: "new containers, before their first process",
        need: Need::Containers,
    },
    Program {
        typed: "on_cgroup_rmdir",
        raw: "raw_cgroup_rmdir",
        tracepoint: "cgroup_rmdir",
        purpose: "removed containers",
        need: Need::Containers,
    },
    Program {
        typed: "on_sys_enter",
        raw: "raw_sys_enter",
        tracepoint: "sys_enter",
        purpose: "paths changed during a system call",
        need: Need::Paths,
    },
    Program {
        typed: "on_socket_state",
        raw: "raw_socket_state",
        tracepoint: "inet_sock_set_state",
        purpose: "sockets of connect, even if the file descriptor is replaced",
        need: Need::Connections,
    },
    Program {
        typed: "on_sys_exit",
        raw: "raw_sys_exit",
        tracepoint: "sys_exit",
        purpose: "system calls, including 32-bit ones",
        need: Need::Syscalls,
    },
    Program {
        typed: "on_ring_complete",
        raw: "raw_ring_complete",
        tracepoint: "io_uring_complete",
        purpose: "completed io_uring requests",
        need: Need::IoUring,
    },
    Program {
        typed: "on_ring_overflow",
        raw: "raw_ring_overflow",
        tracepoint: "io_uring_cqe_overflow",
        purpose: "completed io_uring requests, if the completion queue is full",
        need: Need::IoUring,
    },
    Program {
        typed: "on_ring_submit",
        raw: "raw_ring_submit",
        tracepoint: "io_uring_submit_req",
        purpose: "submitted io_uring requests, including those of polled rings",
        need: Need::IoUring,
    },
];

/// Returns the name that a tracepoint had in older kernels, or its current name.
fn former_name(tracepoint: &'static str) -> &'static str {
    match tracepoint {
        // The tracepoint had this name up to Linux 6.2.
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
    /// As on the oldest kernels: raw tracepoints, and helper calls to read kernel memory.
    RawOnly,
}

/// Result of attaching a program.
#[derive(Debug)]
enum Link {
    Typed(BtfTracePointLinkId),
    Raw(RawTracePointLinkId),
    PerfEvent(TracePointLinkId),
    /// The program is not attached. The state of its hook says why.
    Missing(HookState),
}

impl Link {
    fn failed(reason: String) -> Self {
        Self::Missing(HookState::Failed(reason))
    }
}

/// A hook and its attachment.
#[derive(Debug)]
struct Slot {
    program: &'static Program,
    /// `None` while the hook is not needed.
    link: Option<Link>,
    standbys: Standbys,
    /// Why this hook does not use the perf event that it prefers.
    perf_event_error: Option<PerfEventError>,
    /// The program of this hook also calls the self-protection program, so the hook is needed even
    /// if no rule needs it.
    has_self_protection: bool,
}

impl Slot {
    /// Returns the reason for which the hook is needed; `None` if it is not.
    fn reason(&self, calls: &RequiredSyscalls) -> Option<String> {
        let for_self_protection = || {
            self.has_self_protection
                .then(|| "self-protection".to_owned())
        };
        self.program.need.reason(calls).or_else(for_self_protection)
    }

    /// Returns whether the hook is needed and has not been tried yet.
    fn is_pending(&self, calls: &RequiredSyscalls) -> bool {
        self.link.is_none() && self.reason(calls).is_some()
    }

    /// Attaches the program on the perf event; `None` if the host does not permit that.
    fn attach_perf_event(&mut self, object: &mut Ebpf) -> Option<Link> {
        self.perf_event_error = None;
        let attached = perf_event::attach(object).map(Link::PerfEvent);
        attached
            .map_err(|error| self.perf_event_error = Some(error))
            .ok()
    }

    /// Attaches the best main program that the kernel accepts, and the standbys that it needs.
    fn attach(
        &mut self,
        object: &mut Ebpf,
        attachment: Attachment,
        preemptible: Preemptible,
        btf: &Btf,
    ) {
        let program = self.program;

        // The standbys are loaded before the main program is attached, because loading takes time.
        // A run that the kernel skips before the standbys are attached is lost.
        let loaded_standbys = program
            .needs_standbys(preemptible)
            .then(|| standby::load(object, program.typed, program.tracepoint, btf));

        if program.prefers_perf_event(preemptible) {
            self.link = self.attach_perf_event(object);
        }
        let link = self
            .link
            .get_or_insert_with(|| attach(object, program, attachment, btf));

        // Without standbys the hook still works, and its skipped runs count as dropped events.
        let (Link::Typed(_) | Link::PerfEvent(_), Some(loaded)) = (link, loaded_standbys) else {
            return;
        };
        let added = loaded.and_then(|()| Ok(self.standbys.attach(object, program.typed)?));
        if let Err(error) = added {
            tracing::warn!(
                error = format!("{error:#}"),
                hook = program.tracepoint,
                "failed to attach standby programs"
            );
        }
    }

    /// Attaches the programs of this hook again if another process has detached any of them, and
    /// returns whether it has. `attached` has the IDs of the programs that still have a link.
    fn restore(&mut self, object: &mut Ebpf, attached: &BTreeSet<u32>) -> bool {
        let detached = self
            .link
            .take_if(|link| !is_attached(object, self.program, link, attached));
        if detached.is_none() && self.standbys.are_among(object, attached) {
            return false;
        }

        // The standbys must come after the main program, and in their order.
        let has_standbys = !self.standbys.is_empty();
        let mut result = self.standbys.detach(object, attached);
        if let Some(link) = detached {
            let link = self.reattach(object, link).unwrap_or_else(|error| {
                let reason = kernel_support::reason(&error);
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

    /// Attaches a program whose link was closed by another process. The file descriptor of the old
    /// link may already refer to another file, so it must not be closed here.
    fn reattach(&mut self, object: &mut Ebpf, link: Link) -> Result<Link, ProgramError> {
        let program = self.program;
        match link {
            Link::Typed(link) => {
                let typed = find::<BtfTracePoint>(object, program.typed)?;
                std::mem::forget(typed.take_link(link)?);
                typed.attach().map(Link::Typed)
            }
            Link::Raw(link) => {
                let raw = find::<RawTracePoint>(object, program.raw)?;
                std::mem::forget(raw.take_link(link)?);
                raw.attach(program.tracepoint).map(Link::Raw)
            }
            Link::PerfEvent(link) => {
                std::mem::forget(find::<TracePoint>(object, perf_event::PROGRAM)?.take_link(link)?);

                // The agent gives up capabilities after its start, and may no longer be permitted
                // to open a perf event. The hook then uses the typed tracepoint.
                match self.attach_perf_event(object) {
                    Some(link) => Ok(link),
                    None => find::<BtfTracePoint>(object, program.typed)?
                        .attach()
                        .map(Link::Typed),
                }
            }
            Link::Missing(state) => Ok(Link::Missing(state)),
        }
    }
}

/// The loaded object and its attachments. Dropping it detaches all programs.
pub(super) struct Hooks {
    object: Ebpf,
    attachment: Attachment,
    preemptible: Preemptible,
    slots: Vec<Slot>,
    /// The state of the programs for DNS; `None` unless they were requested.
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
            perf_event_error: None,
            has_self_protection: self_protection && program.need == Need::Syscalls,
        });
        Self {
            object,
            attachment,
            preemptible,
            slots: slots.collect(),
            dns: None,
            dns_links: Vec::new(),
        }
    }

    pub(super) fn preemptible(&self) -> Preemptible {
        self.preemptible
    }

    /// Takes the map with this name, through which the capture calls the self-protection program.
    /// Returns `None` if the hook uses a raw tracepoint, whose program cannot make that call.
    pub(super) fn take_self_protection_map(&mut self, name: &str) -> Option<Map> {
        let slot = self
            .slots
            .iter_mut()
            .find(|slot| slot.has_self_protection)?;
        slot.has_self_protection = matches!(slot.link, Some(Link::Typed(_) | Link::PerfEvent(_)));
        if !slot.has_self_protection {
            return None;
        }
        self.object.take_map(name)
    }

    /// Attaches the needed hooks that are not attached yet. A hook that failed is not tried again.
    pub(super) fn attach_needed(&mut self, calls: &RequiredSyscalls, btf: &Btf) {
        for slot in self.slots.iter_mut().filter(|slot| slot.is_pending(calls)) {
            slot.link = slot
                .program
                .need
                .state_without_support(btf)
                .map(Link::Missing);
        }
        if self.attachment == Attachment::Best {
            self.load_needed(calls, btf);
        }

        for slot in self.slots.iter_mut().filter(|slot| slot.is_pending(calls)) {
            slot.attach(&mut self.object, self.attachment, self.preemptible, btf);
        }
    }

    pub(super) fn dns_state(&self) -> Option<&HookState> {
        self.dns.as_ref()
    }

    /// Attaches the programs for DNS.
    pub(super) fn attach_dns(&mut self) {
        self.dns = Some(dns::attach(&mut self.object, &mut self.dns_links));
    }

    /// Loads the needed programs in parallel, because the kernel's verification takes time.
    /// Errors are ignored here: a program that failed is loaded again when it is attached.
    fn load_needed(&mut self, calls: &RequiredSyscalls, btf: &Btf) {
        let needed = self.slots.iter().filter(|slot| slot.is_pending(calls));
        let needed: Vec<&Program> = needed.map(|slot| slot.program).collect();
        let prefers_perf_event = |program: &&Program| program.prefers_perf_event(self.preemptible);
        let tries_perf_event = needed.iter().any(prefers_perf_event) && perf_event::has_tracefs();

        std::thread::scope(|scope| {
            for (name, code) in self.object.programs_mut() {
                if let Some(program) = needed.iter().find(|program| program.typed == name) {
                    let load =
                        move || <&mut BtfTracePoint>::try_from(code)?.load(program.tracepoint, btf);
                    drop(std::thread::Builder::new().spawn_scoped(scope, load));
                } else if tries_perf_event && name == perf_event::PROGRAM {
                    let load = move || <&mut TracePoint>::try_from(code)?.load();
                    drop(std::thread::Builder::new().spawn_scoped(scope, load));
                }
            }
        });
    }

    /// Returns whether a needed hook is not attached yet.
    pub(super) fn is_incomplete(&self, calls: &RequiredSyscalls) -> bool {
        self.slots.iter().any(|slot| slot.is_pending(calls))
    }

    /// Returns why the kernel rejected a program. Programs whose tracepoint does not exist in this
    /// kernel are ignored; of the others, the first failure is returned.
    pub(super) fn rejection(&self, btf: &Btf) -> Option<String> {
        self.slots.iter().find_map(|slot| {
            let Some(Link::Missing(HookState::Failed(reason))) = &slot.link else {
                return None;
            };
            let tracepoint = slot.program.tracepoint;
            (has_tracepoint(btf, tracepoint) || has_tracepoint(btf, former_name(tracepoint)))
                .then(|| format!("{tracepoint}: {reason}"))
        })
    }

    /// Detaches the hooks that these system calls do not need.
    pub(super) fn detach_unneeded(&mut self, calls: &RequiredSyscalls) {
        for slot in &mut self.slots {
            if slot.reason(calls).is_some() {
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

    /// Attaches hooks that another process has detached. The hook for DNS can only be marked as
    /// failed, because the agent has given up the capability for it.
    pub(super) fn restore(&mut self) -> io::Result<Vec<Repair>> {
        let attached = BpfObjects::read()?.attached;
        let mut repairs = Vec::new();
        for slot in &mut self.slots {
            if slot.restore(&mut self.object, &attached) {
                repairs.push(Repair::Hook(slot.program.tracepoint));
            }
        }

        if matches!(self.dns, Some(HookState::Attached(_)))
            && !dns::is_attached(&self.object, &attached)
        {
            let reason = "another process has detached the programs for DNS; restart the agent";
            self.dns = Some(HookState::Failed(reason.to_owned()));
            tracing::error!("{reason}");
        }
        Ok(repairs)
    }

    /// Returns how often the kernel has skipped the main programs that record events.
    pub(super) fn skipped_runs(&self) -> u64 {
        PROGRAMS
            .iter()
            .filter(|program| program.records_events())
            .flat_map(|program| [program.typed, program.raw])
            .chain([perf_event::PROGRAM])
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

    /// Returns the state of each hook and the reason for which it is needed.
    pub(super) fn matrix(&self, calls: &RequiredSyscalls) -> CapabilityMatrix {
        let hooks = self.slots.iter().map(|slot| Hook {
            name: slot.program.tracepoint,
            purpose: slot.program.purpose,
            needed_for: slot.reason(calls).unwrap_or_default(),
            is_essential: slot.program.need.is_essential(),
            rules: slot.program.need.rules(calls),
            state: match &slot.link {
                None => HookState::NotNeeded,
                Some(Link::Typed(_)) => HookState::Attached(BackEnd::Typed),
                Some(Link::Raw(_)) => HookState::Attached(BackEnd::Raw),
                Some(Link::PerfEvent(_)) => HookState::Attached(BackEnd::PerfEvent),
                Some(Link::Missing(state)) => state.clone(),
            },
        });
        let dns_hook = self.dns.clone().map(|state| dns::hook(state, calls));
        let bpf_programs_sha256 = self.bpf_programs_sha256();

        let mut notes = kernel_support::notes();
        let perf_event_errors = self
            .slots
            .iter()
            .filter_map(|slot| slot.perf_event_error.as_ref());
        notes.extend(perf_event_errors.map(|advice| {
            format!(
                "on this kernel, many busy processes can make the agent drop system calls, which it reports; \
                 to prevent that, {advice}"
            )
        }));

        CapabilityMatrix {
            hooks: hooks.chain(dns_hook).collect(),
            notes,
            sees_only_itself: tiercel_agent_host::host_files::is_agent_alone(),
            captures_syscalls: Need::Syscalls.reason(calls).is_some(),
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
            Err(error) => kernel_support::reason(&error),
        },
    };

    match attach_raw(object, program) {
        Ok(link) => {
            tracing::warn!(
                hook = program.tracepoint,
                tp_btf = typed_error,
                "attached as raw tracepoint, at a higher cost"
            );
            Link::Raw(link)
        }
        Err(error) => match kernel_support::reason(&error) {
            raw_error if raw_error == typed_error => Link::failed(raw_error),
            raw_error => Link::failed(format!("tp_btf: {typed_error}; raw_tp: {raw_error}")),
        },
    }
}

/// Returns whether the kernel still lists the link of a program.
fn is_attached(object: &Ebpf, program: &Program, link: &Link, attached: &BTreeSet<u32>) -> bool {
    let name = match link {
        Link::Typed(_) => program.typed,
        Link::Raw(_) => program.raw,
        Link::PerfEvent(_) => perf_event::PROGRAM,
        // The program was never attached, so there is nothing to restore.
        Link::Missing(_) => return true,
    };
    standby::is_among(object, name, attached)
}

fn attach_typed(
    object: &mut Ebpf,
    program: &Program,
    btf: &Btf,
) -> Result<BtfTracePointLinkId, ProgramError> {
    let tracepoint = find::<BtfTracePoint>(object, program.typed)?;
    if tracepoint.fd().is_err() {
        try_both_names(program.tracepoint, |name| tracepoint.load(name, btf))?;
    }
    tracepoint.attach()
}

fn attach_raw(object: &mut Ebpf, program: &Program) -> Result<RawTracePointLinkId, ProgramError> {
    let tracepoint = find::<RawTracePoint>(object, program.raw)?;
    if tracepoint.fd().is_err() {
        tracepoint.load()?;
    }
    try_both_names(program.tracepoint, |name| tracepoint.attach(name))
}

/// Runs `operation` with the current name of a tracepoint and, if that fails, with its name in
/// older kernels. If both fail, the error for the current name is returned.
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

/// Detaches the standbys of a hook, and then its main program, which has this link.
fn detach(object: &mut Ebpf, slot: &mut Slot, link: Link) -> Result<(), ProgramError> {
    if !slot.standbys.is_empty() {
        slot.standbys
            .detach(object, &BpfObjects::read()?.attached)?;
    }

    let program = slot.program;
    match link {
        Link::Typed(link) => find::<BtfTracePoint>(object, program.typed)?.detach(link),
        Link::Raw(link) => find::<RawTracePoint>(object, program.raw)?.detach(link),
        Link::PerfEvent(link) => find::<TracePoint>(object, perf_event::PROGRAM)?.detach(link),
        Link::Missing(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use tiercel_detection::event::{EventKind, kinds};

    use super::*;

    /// Checks which hooks rules about these event types need.
    #[track_caller]
    fn check(kinds: &[EventKind], expected: &[&str]) {
        let calls = RequiredSyscalls::for_kinds(&kinds.iter().copied().collect());
        let needed: Vec<&str> = PROGRAMS
            .iter()
            .filter(|program| program.need.reason(&calls).is_some())
            .map(|program| program.tracepoint)
            .collect();
        assert_eq!(needed, expected);
    }

    /// Hooks that are needed independent of the rules.
    const ALWAYS: [&str; 5] = [
        "sched_process_fork",
        "sched_process_exit",
        "sched_process_exec",
        "cgroup_mkdir",
        "cgroup_rmdir",
    ];

    #[test]
    fn process_rules_need_no_syscall_hook() {
        check(&[], &ALWAYS);
        check(
            &[
                kinds::CLONE,
                kinds::CLONE3,
                kinds::FORK,
                kinds::VFORK,
                kinds::PROCEXIT,
            ],
            &ALWAYS,
        );
    }

    #[test]
    fn syscall_rule_needs_sys_exit() {
        let all = [&ALWAYS[..], &["sys_exit"]].concat();
        check(&[kinds::PTRACE], &all);
        // A failed exec is captured only at the end of the system call.
        check(&[kinds::EXECVE], &all);
    }

    #[test]
    fn only_rules_about_changed_paths_need_sys_enter() {
        let needed = |kinds: &[EventKind]| {
            let calls = RequiredSyscalls::for_kinds(&kinds.iter().copied().collect());
            Need::Paths.reason(&calls).is_some()
        };
        assert!(!needed(&[kinds::UNLINKAT]));
        assert!(
            needed(&[kinds::ASYNCEVENT]),
            "the system calls are captured as well, for comparison"
        );
    }

    #[test]
    fn rules_about_io_uring_operations_need_its_hooks() {
        const RINGS: [&str; 3] = [
            "io_uring_complete",
            "io_uring_cqe_overflow",
            "io_uring_submit_req",
        ];
        check(
            &[kinds::OPENAT],
            &[&ALWAYS[..], &["sys_exit"], &RINGS].concat(),
        );
    }

    #[test]
    fn reason_lists_syscalls() {
        let calls = RequiredSyscalls::for_kinds(&[kinds::PTRACE].into_iter().collect());
        let reason = Need::Syscalls.reason(&calls).unwrap();
        assert!(
            reason.starts_with(&format!("{} system calls (", calls.numbers().count())),
            "{reason}"
        );
        assert_eq!(
            Need::Syscalls.reason(&RequiredSyscalls::for_kinds(&[].into_iter().collect())),
            None
        );
    }
}
