//! BPF programs that detect access to the agent, its BPF objects and its files.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};

use aya::maps::{Array, HashMap, Map, MapData, MapError, ProgramArray, RingBuf};
use aya::pin::PinError;
use aya::programs::{BtfTracePoint, ProgramError, TracePoint};
use aya::{Ebpf, EbpfError};
use tiercel_ebpf::self_protection::{
    Actor, OWN_LINK, OWN_MAP, OWN_PARENT, OWN_PROGRAM, OWN_THREAD, OwnObject, TamperEvent,
};
use tracing::debug;

use super::enforcement::{self, EnforcementError};
use super::freeze::{freeze_map, freeze_maps};
use super::hooks::Hooks;
use super::loader::{Loader, find};
use super::map_value::MapValue;
use super::standby::Preemptible;
use crate::BpfObjects;

/// The name of a BPF program, and the tracepoint that it is attached to.
type Program = (&'static str, &'static str);

/// The programs of every level of self-protection, in the order in which they are attached.
const PROGRAMS: [Program; 2] = [
    ("on_executed", "sched_process_exec"),
    ("on_signal", "signal_generate"),
];

/// The only program that adds cost to every system call.
const SYSCALL_PROGRAM: Program = ("on_call", "sys_exit");

/// The counterpart of [`SYSCALL_PROGRAM`] for a capture that uses a perf event.
const PERF_EVENT_PROGRAM: Program = ("on_perf_call", "raw_syscalls:sys_exit");

/// Map entry through which a `sys_exit` program of the capture calls a program of self-protection.
/// That call costs less than attaching a second program to the tracepoint.
#[derive(Debug)]
pub(super) struct SelfProtectionSlot {
    name: &'static str,
    map: Map,
    program: Program,
}

impl SelfProtectionSlot {
    /// Returns the name of each map in the object of the capture, and the program that belongs into
    /// it.
    fn contents(preemptible: Preemptible) -> impl Iterator<Item = (&'static str, Program)> {
        let perf_event = ("perf_self_protection", PERF_EVENT_PROGRAM);
        std::iter::once(("self_protection", SYSCALL_PROGRAM))
            .chain(preemptible.syscalls.then_some(perf_event))
    }

    /// Returns the names of the maps that must stay writable until self-protection has filled them.
    pub(super) fn names(preemptible: Preemptible) -> impl Iterator<Item = &'static str> {
        Self::contents(preemptible).map(|(name, _)| name)
    }

    /// Takes the slots from the capture. There are none if the programs of the capture cannot call
    /// the programs of self-protection.
    pub(super) fn take_all(hooks: &mut Hooks) -> Vec<Self> {
        let contents = Self::contents(hooks.preemptible());
        let slots = contents.filter_map(|(name, program)| {
            let map = hooks.take_self_protection_map(name)?;
            Some(Self { name, map, program })
        });
        slots.collect()
    }

    /// Writes the program into the map and freezes it, so that no process can remove the program.
    fn fill(&mut self, object: &Ebpf) -> Result<(), SelfProtectionError> {
        let program = object
            .program(self.program.0)
            .ok_or(ProgramError::NotLoaded);
        let descriptor = program
            .and_then(|program| program.fd())
            .map_err(attach_error(self.program))?;

        ProgramArray::try_from(&mut self.map)?.set(0, descriptor, 0)?;
        Ok(freeze_map(self.name, &self.map)?)
    }
}

/// The agent opens this file once, so that the BPF program can recognise files of this type.
const OWN_MEMORY: &str = "/proc/self/mem";

/// The only map of self-protection that the agent writes, and so the only one that is not frozen.
const OWN_MAP_NAME: &str = "own_objects";

/// Self-protection could not be started or queried.
#[derive(Debug, thiserror::Error)]
pub enum SelfProtectionError {
    /// The kernel or aya rejected the object file.
    #[error("failed to load the BPF programs of self-protection")]
    Load(#[from] EbpfError),
    /// The kernel rejected a program.
    #[error("failed to attach self-protection to the tracepoint {tracepoint}: {reason}")]
    Attach {
        tracepoint: &'static str,
        reason: String,
    },
    /// A BPF map is missing or cannot be accessed.
    #[error("failed to access the BPF maps of self-protection")]
    Map(#[from] MapError),
    /// The BPF objects of the agent cannot be listed, or a map cannot be frozen.
    #[error("failed to protect the BPF objects of the agent")]
    Objects(#[from] std::io::Error),
}

/// The attached programs. Dropping it detaches them.
pub struct SelfProtection {
    events: RingBuf<MapData>,
    unreported: Array<MapData, u64>,
    own: HashMap<MapData, MapValue<OwnObject>, u8>,
    executed: HashMap<MapData, u32, MapValue<Actor>>,
    last_signal: Map,
    /// Keeps the programs attached.
    object: Ebpf,
    protected_files: Vec<File>,
    /// Kept open, because the kernel removes the program from such a map when the map is closed.
    _slots: Vec<SelfProtectionSlot>,
}

impl std::fmt::Debug for SelfProtection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SelfProtection").finish_non_exhaustive()
    }
}

/// What self-protection watches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SelfProtectionLevel {
    Signals,
    /// Signals, and also debuggers, memory accesses and bpf(2). This level needs the `sys_exit`
    /// hook even if no rule does.
    Syscalls,
}

/// The programs, verified by the kernel but not attached yet.
#[derive(Debug)]
pub struct SelfProtectionPrograms {
    object: Ebpf,
    /// Empty if the program for system calls must be attached by itself.
    pub(super) slots: Vec<SelfProtectionSlot>,
}

impl SelfProtectionPrograms {
    pub(super) fn load(
        loader: &mut Loader<'_>,
        level: SelfProtectionLevel,
        enforce: bool,
        preemptible: Preemptible,
    ) -> Result<Self, SelfProtectionError> {
        let programs = if enforce {
            tiercel_ebpf::ENFORCEMENT
        } else {
            tiercel_ebpf::SELF_PROTECTION
        };
        let mut object = loader.load(programs)?;
        freeze_maps(&object, &[OWN_MAP_NAME])?;

        let syscalls = (level == SelfProtectionLevel::Syscalls).then_some(SYSCALL_PROGRAM);
        for program @ (name, tracepoint) in PROGRAMS.into_iter().chain(syscalls) {
            let found = find::<BtfTracePoint>(&mut object, name);
            found
                .and_then(|found| found.load(tracepoint, loader.btf))
                .map_err(attach_error(program))?;
        }

        if syscalls.is_some() && preemptible.syscalls {
            find::<TracePoint>(&mut object, PERF_EVENT_PROGRAM.0)
                .and_then(TracePoint::load)
                .map_err(attach_error(PERF_EVENT_PROGRAM))?;
        }
        Ok(Self {
            object,
            slots: Vec::new(),
        })
    }
}

impl SelfProtection {
    /// Attaches the programs.
    ///
    /// # Errors
    /// If the kernel rejects one of them.
    pub fn attach(programs: SelfProtectionPrograms) -> Result<Self, SelfProtectionError> {
        let SelfProtectionPrograms {
            mut object,
            mut slots,
        } = programs;

        for program in PROGRAMS {
            attach(&mut object, program)?;
        }

        // The program for system calls is loaded, and so has a file descriptor, only at the level
        // `Syscalls`.
        let (syscall_program_name, _) = SYSCALL_PROGRAM;
        let has_syscall_program = find::<BtfTracePoint>(&mut object, syscall_program_name)
            .is_ok_and(|program| program.fd().is_ok());
        if has_syscall_program {
            watch_syscalls(&mut object, &mut slots)?;
        }

        let mut protection = Self {
            events: RingBuf::try_from(take(&mut object, "tamper_events")?)?,
            unreported: Array::try_from(take(&mut object, "unreported_events")?)?,
            own: HashMap::try_from(take(&mut object, OWN_MAP_NAME)?)?,
            executed: HashMap::try_from(take(&mut object, "executed")?)?,
            last_signal: take(&mut object, "last_signal")?,
            object,
            protected_files: Vec::new(),
            _slots: slots,
        };
        protection.update_own_objects(&BpfObjects::read()?)?;
        Ok(protection)
    }

    /// Denies accesses to the agent, and changes of these files and directories. Only init and the
    /// agent's parent process are exempt.
    pub fn enforce(&mut self, paths: &[PathBuf]) -> Result<(), EnforcementError> {
        self.protected_files = enforcement::enforce(&mut self.object, paths)?;
        Ok(())
    }

    /// Pins the map with the last signal in the BPF file system, so that the next run of the agent
    /// can read it.
    pub fn pin_last_signal(&self, path: &Path) -> Result<(), PinError> {
        self.last_signal.pin(path)
    }

    /// Returns the next event, if there is one.
    pub fn next_event(&mut self) -> Option<TamperEvent> {
        self.events
            .next()
            .and_then(|record| TamperEvent::read(&record))
    }

    /// Returns how many events since the start were not reported for `reason`, which is one of the
    /// `UNREPORTED_*` constants.
    pub fn unreported(&self, reason: u32) -> Result<u64, SelfProtectionError> {
        Ok(self.unreported.get(&reason, 0)?)
    }

    /// Returns the process that last executed a program with this process ID, even if it has
    /// exited.
    pub fn executed(&self, pid: u32) -> Option<Actor> {
        self.executed.get(&pid, 0).ok().map(|executed| executed.0)
    }

    /// Updates the threads and BPF objects that the BPF programs treat as the agent's own.
    pub fn update_own_objects(&mut self, objects: &BpfObjects) -> Result<(), SelfProtectionError> {
        let threads =
            std::fs::read_dir(tiercel_agent_host::host_files::host_proc().join("self/task"))?;
        let thread_ids = threads.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());

        let mut current = BTreeSet::from([(OWN_PARENT, std::os::unix::process::parent_id())]);
        current.extend(thread_ids.map(|id| (OWN_THREAD, id)));
        current.extend(objects.programs.iter().map(|id| (OWN_PROGRAM, *id)));
        current.extend(objects.maps.iter().map(|id| (OWN_MAP, *id)));
        current.extend(objects.links.iter().map(|id| (OWN_LINK, *id)));

        // The map is read each time, because another process may have changed it.
        let mut stored = BTreeSet::new();
        for key in self.own.keys() {
            let MapValue(object) = key?;
            stored.insert((object.kind, object.id));
        }

        // The map is used as a set, so the inserted value 1 has no meaning. The 0 means no flags.
        for &(kind, id) in stored.difference(&current) {
            self.own.remove(&MapValue(OwnObject { kind, id }))?;
        }
        for &(kind, id) in current.difference(&stored) {
            self.own.insert(MapValue(OwnObject { kind, id }), 1, 0)?;
        }
        Ok(())
    }
}

impl AsFd for SelfProtection {
    /// Returns a descriptor that is readable when there are events.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.events.as_fd()
    }
}

/// Returns the last signal that was sent to the previous run of the agent, from the pinned map.
pub fn pinned_signal(path: &Path) -> Option<TamperEvent> {
    let data = MapData::from_pin(path).ok()?;
    let map = Array::<_, MapValue<TamperEvent>>::try_from(Map::Array(data)).ok()?;
    let MapValue(event) = map.get(&0, 0).ok()?;

    // The entry is all zero if no signal was sent.
    (event.action != 0).then_some(event)
}

fn take(object: &mut Ebpf, name: &'static str) -> Result<Map, MapError> {
    object.take_map(name).ok_or_else(|| MapError::InvalidName {
        name: name.to_owned(),
    })
}

/// Starts the programs for system calls: through the slots in the capture's `sys_exit` programs if
/// there are any, otherwise attached by itself.
fn watch_syscalls(
    object: &mut Ebpf,
    slots: &mut [SelfProtectionSlot],
) -> Result<(), SelfProtectionError> {
    if slots.is_empty() {
        attach(object, SYSCALL_PROGRAM)?;
    }
    for slot in slots {
        slot.fill(object)?;
    }

    if let Err(error) = File::open(OWN_MEMORY) {
        debug!(%error, "failed to open {OWN_MEMORY}; self-protection checks every open in full");
    }
    Ok(())
}

fn attach(object: &mut Ebpf, program: Program) -> Result<(), SelfProtectionError> {
    find(object, program.0)
        .and_then(BtfTracePoint::attach)
        .map_err(attach_error(program))?;
    Ok(())
}

fn attach_error((_, tracepoint): Program) -> impl FnOnce(ProgramError) -> SelfProtectionError {
    move |error| SelfProtectionError::Attach {
        tracepoint,
        reason: super::kernel_support::reason(&error),
    }
}
