//! BPF programs that detect access to the agent, its BPF objects and its files.
//!
//! They are loaded separately from the sensor, the BPF object that captures events.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};

use aya::maps::{Array, HashMap, Map, MapData, MapError, ProgramArray, RingBuf};
use aya::pin::PinError;
use aya::programs::{BtfTracePoint, FEntry, ProgramError};
use aya::{Btf, Ebpf, EbpfError};
use tiercel_ebpf::self_protection::{
    Actor, OWN_LINK, OWN_MAP, OWN_PARENT, OWN_PROGRAM, OWN_THREAD, OwnObject, TamperEvent,
};
use tracing::debug;

use super::enforcement::{self, EnforcementError};
use super::freeze::{freeze_map, freeze_maps};
use super::hooks::Hooks;
use super::loader::{Loader, find_program};
use super::lossless;
use super::map_value::MapValue;
use super::preemption::Preemptible;
use crate::BpfObjects;

/// A BPF program name and its tracepoint.
type Program = (&'static str, &'static str);

/// The programs used at every self-protection level, in attach order.
const PROGRAMS: [Program; 2] = [
    ("on_process_exec", "sched_process_exec"),
    ("on_signal", "signal_generate"),
];

/// The only program that adds overhead to every syscall.
const SYSCALL_PROGRAM: Program = ("on_call", "sys_exit");

/// The equivalent of [`SYSCALL_PROGRAM`] when the sensor uses the lossless hook.
const LOSSLESS_PROGRAM: Program = ("on_perf_call", "raw_syscalls:sys_exit");

/// A map entry through which the sensor's `sys_exit` program tail-calls a self-protection program.
/// This is cheaper than attaching a second program to the tracepoint.
#[derive(Debug)]
pub(super) struct SelfProtectionSlot {
    name: &'static str,
    map: Map,
    /// `None` if the sensor program that would make the call isn't in use.
    program: Option<Program>,
}

impl SelfProtectionSlot {
    /// Returns each slot's map name in the sensor object, and the program to store in it.
    fn contents(preemptible: Preemptible) -> impl Iterator<Item = (&'static str, Program)> {
        let lossless = ("perf_self_protection", LOSSLESS_PROGRAM);
        std::iter::once(("self_protection", SYSCALL_PROGRAM))
            .chain(preemptible.syscall_tracepoints.then_some(lossless))
    }

    /// Returns the names of the maps that must stay writable until self-protection has filled them.
    pub(super) fn names(preemptible: Preemptible) -> impl Iterator<Item = &'static str> {
        Self::contents(preemptible).map(|(name, _)| name)
    }

    /// Takes the slots from the sensor. The result is empty if the sensor's programs can't call the
    /// self-protection programs.
    pub(super) fn take_all(hooks: &mut Hooks) -> Vec<Self> {
        let contents = Self::contents(hooks.preemptible());
        let slots = contents.filter_map(|(name, program)| {
            let map = hooks.take_self_protection_map(name)?;
            let program = (program != LOSSLESS_PROGRAM || hooks.is_lossless()).then_some(program);
            Some(Self { name, map, program })
        });
        slots.collect()
    }

    /// Stores the program in the map and then freezes the map, so that no process can remove the
    /// program.
    fn fill(&mut self, object: &Ebpf) -> Result<(), SelfProtectionError> {
        if let Some(program @ (name, _)) = self.program {
            let descriptor = object
                .program(name)
                .ok_or(ProgramError::NotLoaded)
                .and_then(|program| program.fd())
                .map_err(attach_error(program))?;
            ProgramArray::try_from(&mut self.map)?.set(0, descriptor, 0)?;
        }
        Ok(freeze_map(self.name, &self.map)?)
    }
}

/// The agent opens this file once so that the BPF program can recognize other `/proc/PID/mem`
/// files.
const OWN_MEMORY: &str = "/proc/self/mem";

/// The only self-protection map that the agent writes, and therefore the only one that isn't
/// frozen.
const OWN_OBJECTS_MAP: &str = "own_objects";

/// Self-protection could not be started or queried.
#[derive(Debug, thiserror::Error)]
pub enum SelfProtectionError {
    /// The kernel or aya rejected the object file.
    #[error("failed to load the self-protection BPF programs")]
    Load(#[from] EbpfError),
    /// The kernel rejected a program.
    #[error("failed to attach self-protection to the {tracepoint} tracepoint: {reason}")]
    Attach {
        tracepoint: &'static str,
        reason: String,
    },
    /// A BPF map is missing or cannot be accessed.
    #[error("failed to access the self-protection BPF maps")]
    Map(#[from] MapError),
    /// The agent's BPF objects could not be listed, or a map could not be frozen.
    #[error("failed to protect the agent's BPF objects")]
    Objects(#[from] std::io::Error),
}

/// The attached programs, which are detached on drop.
pub struct SelfProtection {
    events: RingBuf<MapData>,
    unreported: Array<MapData, u64>,
    own_objects: HashMap<MapData, MapValue<OwnObject>, u8>,
    /// The kinds and IDs that the agent last wrote to `own_objects`.
    expected_objects: BTreeSet<(u32, u32)>,
    recent_execs: HashMap<MapData, u32, MapValue<Actor>>,
    last_signal: Map,
    /// Keeps the programs attached.
    object: Ebpf,
    protected_files: Vec<File>,
    /// Kept open because the kernel clears a program array when it is closed.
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
    /// Signals, plus debuggers, memory access and bpf(2). This level needs the `sys_exit` hook even
    /// if no rule does.
    Syscalls,
}

/// The programs, verified by the kernel but not attached yet.
#[derive(Debug)]
pub struct SelfProtectionPrograms {
    object: Ebpf,
    /// Empty if the syscall program must be attached directly.
    pub(super) slots: Vec<SelfProtectionSlot>,
}

impl SelfProtectionPrograms {
    pub(super) fn load(
        loader: &mut Loader<'_>,
        level: SelfProtectionLevel,
        enforce: bool,
    ) -> Result<Self, SelfProtectionError> {
        let programs = if enforce {
            tiercel_ebpf::ENFORCEMENT
        } else {
            tiercel_ebpf::SELF_PROTECTION
        };
        let mut object = loader.load(programs)?;
        freeze_maps(&object, &[OWN_OBJECTS_MAP])?;

        let syscall_program = (level == SelfProtectionLevel::Syscalls).then_some(SYSCALL_PROGRAM);
        for program @ (name, tracepoint) in PROGRAMS.into_iter().chain(syscall_program) {
            let found = find_program::<BtfTracePoint>(&mut object, name);
            found
                .and_then(|found| found.load(tracepoint, loader.btf))
                .map_err(attach_error(program))?;
        }

        Ok(Self {
            object,
            slots: Vec::new(),
        })
    }

    /// Also loads the program that the lossless hook calls.
    pub(super) fn with_lossless_program(mut self, btf: &Btf) -> Result<Self, SelfProtectionError> {
        find_program::<FEntry>(&mut self.object, LOSSLESS_PROGRAM.0)
            .and_then(|program| program.load(lossless::FUNCTION, btf))
            .map_err(attach_error(LOSSLESS_PROGRAM))?;
        Ok(self)
    }
}

impl SelfProtection {
    /// Attaches the programs.
    ///
    /// # Errors
    /// Fails if the kernel rejects any of them.
    pub fn attach(programs: SelfProtectionPrograms) -> Result<Self, SelfProtectionError> {
        let SelfProtectionPrograms {
            mut object,
            mut slots,
        } = programs;

        for program in PROGRAMS {
            attach(&mut object, program)?;
        }

        // The syscall program is loaded, and so has a file descriptor, only at the `Syscalls`
        // level.
        let (syscall_program_name, _) = SYSCALL_PROGRAM;
        let has_syscall_program = find_program::<BtfTracePoint>(&mut object, syscall_program_name)
            .is_ok_and(|program| program.fd().is_ok());
        if has_syscall_program {
            watch_syscalls(&mut object, &mut slots)?;
        }

        let mut protection = Self {
            events: RingBuf::try_from(take_map(&mut object, "tamper_events")?)?,
            unreported: Array::try_from(take_map(&mut object, "unreported_events")?)?,
            own_objects: HashMap::try_from(take_map(&mut object, OWN_OBJECTS_MAP)?)?,
            expected_objects: BTreeSet::new(),
            recent_execs: HashMap::try_from(take_map(&mut object, "recent_execs")?)?,
            last_signal: take_map(&mut object, "last_signal")?,
            object,
            protected_files: Vec::new(),
            _slots: slots,
        };
        protection.update_own_objects(&BpfObjects::read()?)?;
        Ok(protection)
    }

    /// Blocks access to the agent and changes to `paths`. Only init and the agent's parent process
    /// are exempt.
    pub fn enforce(&mut self, paths: &[PathBuf]) -> Result<(), EnforcementError> {
        self.protected_files = enforcement::enforce(&mut self.object, paths)?;
        Ok(())
    }

    /// Tests whether access to the agent is being blocked.
    pub fn is_enforced(&self) -> bool {
        enforcement::is_active()
    }

    /// Pins the `last_signal` map in the BPF filesystem, so that after a restart the agent can read
    /// the last signal that it was sent.
    pub fn pin_last_signal(&self, path: &Path) -> Result<(), PinError> {
        self.last_signal.pin(path)
    }

    /// Returns the next event, if there is one.
    pub fn next_event(&mut self) -> Option<TamperEvent> {
        self.events
            .next()
            .and_then(|record| TamperEvent::read(&record))
    }

    /// Returns how many events have gone unreported since startup for `reason`, one of the
    /// `UNREPORTED_*` constants.
    pub fn unreported(&self, reason: u32) -> Result<u64, SelfProtectionError> {
        Ok(self.unreported.get(&reason, 0)?)
    }

    /// Returns the last process to exec with this PID, even if it has exited.
    pub fn last_exec(&self, pid: u32) -> Option<Actor> {
        self.recent_execs.get(&pid, 0).ok().map(|actor| actor.0)
    }

    /// Updates the threads and BPF objects that the BPF programs treat as the agent's own.
    /// Returns the number of entries that another process had added or removed.
    pub fn update_own_objects(
        &mut self,
        objects: &BpfObjects,
    ) -> Result<usize, SelfProtectionError> {
        let threads =
            std::fs::read_dir(tiercel_agent_host::host_files::host_proc().join("self/task"))?;
        let thread_ids = threads.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());

        let mut current = BTreeSet::from([(OWN_PARENT, std::os::unix::process::parent_id())]);
        current.extend(thread_ids.map(|id| (OWN_THREAD, id)));
        current.extend(objects.programs.iter().map(|id| (OWN_PROGRAM, *id)));
        current.extend(objects.maps.iter().map(|id| (OWN_MAP, *id)));
        current.extend(objects.links.iter().map(|id| (OWN_LINK, *id)));

        // Reread the map each time, because another process may have changed it.
        let mut stored = BTreeSet::new();
        for key in self.own_objects.keys() {
            let MapValue(object) = key?;
            stored.insert((object.kind, object.id));
        }

        // The map is used as a set, so the value is irrelevant.
        for &(kind, id) in stored.difference(&current) {
            self.own_objects.remove(&MapValue(OwnObject { kind, id }))?;
        }
        for &(kind, id) in current.difference(&stored) {
            self.own_objects
                .insert(&MapValue(OwnObject { kind, id }), &1, 0)?;
        }

        let restored = stored.symmetric_difference(&self.expected_objects).count();
        self.expected_objects = current;
        Ok(restored)
    }
}

impl AsFd for SelfProtection {
    /// Returns a descriptor that is readable when there are events.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.events.as_fd()
    }
}

/// Reads the last signal sent to the agent's previous run from the pinned map.
pub fn pinned_signal(path: &Path) -> Option<TamperEvent> {
    let data = MapData::from_pin(path).ok()?;
    let map = Array::<_, MapValue<TamperEvent>>::try_from(Map::Array(data)).ok()?;
    let MapValue(event) = map.get(&0, 0).ok()?;

    // The entry is zeroed if no signal was sent.
    (event.action != 0).then_some(event)
}

fn take_map(object: &mut Ebpf, name: &'static str) -> Result<Map, MapError> {
    object.take_map(name).ok_or_else(|| MapError::InvalidName {
        name: name.to_owned(),
    })
}

/// Stores the syscall programs in the sensor's `sys_exit` slots. If there are no slots, attaches
/// [`SYSCALL_PROGRAM`] to the tracepoint directly.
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
        debug!(%error, "failed to open {OWN_MEMORY}; self-protection will run the full check on every file \
             open");
    }
    Ok(())
}

fn attach(object: &mut Ebpf, program: Program) -> Result<(), SelfProtectionError> {
    find_program(object, program.0)
        .and_then(BtfTracePoint::attach)
        .map_err(attach_error(program))?;
    Ok(())
}

fn attach_error((_, tracepoint): Program) -> impl FnOnce(ProgramError) -> SelfProtectionError {
    move |error| SelfProtectionError::Attach {
        tracepoint,
        reason: super::kernel_support::summarize_error(&error),
    }
}
