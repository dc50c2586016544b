//! The event source of a live host: loads and attaches the BPF programs and reads their ring buffers.

use std::collections::BTreeSet;
use std::os::fd::BorrowedFd;
use std::time::Duration;

use aya::maps::RingBuf;
use aya::{Btf, Ebpf, EbpfError, EbpfLoader};

use super::bpf_maps::{self, BpfMapError, BpfMaps};
use super::hooks::{Attachment, Hooks};
use super::poll_interval::PollInterval;
use super::process_iter::ProcessIter;
use super::ring::RingBuffers;
use super::scope::{CgroupScope, Scope, ScopeError, descendants_of};
use super::self_protection::SelfProtectionSlot;
use super::{
    CapabilityMatrix, DropReport, KernelEvent, ReadResult, Repair, RequiredSyscalls, Source, SourceError, freeze_maps,
    kernel_support,
};

/// Minimum ring buffer size in bytes: a few of the longest records.
const RING_BYTES_MIN: u32 = 128 * 1024;
/// Maximum ring buffer size in bytes.
const RING_BYTES_MAX: u32 = 1 << 30;
/// Events that a cgroup may write above its rate limit: one burst of a build step or a package installation.
const CGROUP_BURST_EVENTS: u64 = 1_000;

/// Maps that the agent writes while the programs run; all others are frozen. They depend on the rules, and
/// [`Source::verify_hooks`] compares them with the values that the agent has written.
const WRITABLE_MAPS: [&str; 9] = [
    "calls",
    "socketcalls",
    "with_environment",
    "ring_operations",
    "value_filters",
    "path_trigrams",
    "named_files",
    "joined_host",
    "joined_host_states",
];
/// Written once more after the programs are attached, and only for this scope.
const SCOPE_MAP: &str = "scope_tree";

/// Options of [`KernelSource`].
#[derive(Debug, Clone)]
pub struct KernelOptions {
    /// Size of the ring buffer for bulk events in bytes, rounded up to a power of two; each of the other two has half
    /// of it.
    pub ring_buffer_size: u32,
    /// A ring buffer wakes its reader when it contains this many bytes, or an eighth of its size if that is less; 0
    /// disables wake-ups, so that only the timer reads it.
    pub wake_bytes: u32,
    /// Bulk events per second of each cgroup while the bulk ring buffer is three quarters full; 0 disables the limit.
    pub cgroup_rate_limit: u32,
    /// System calls to capture.
    pub syscalls: RequiredSyscalls,
    /// Filter system calls in the kernel that no rule can match.
    pub kernel_filtering: bool,
    /// Processes to capture. The agent itself is always excluded.
    pub scope: Scope,
    /// Program types that may be used.
    pub attachment: Attachment,
    /// Attach the `sys_exit` hook even if no rule needs it, so that the self-protection program can use it.
    pub self_protection: bool,
}

/// Default of [`KernelOptions::cgroup_rate_limit`]: far above the rate of one service, far below the capacity of one
/// core.
pub const CGROUP_RATE_LIMIT_DEFAULT: u32 = 10_000;

impl Default for KernelOptions {
    fn default() -> Self {
        Self {
            ring_buffer_size: 8 << 20,
            wake_bytes: 1 << 20,
            cgroup_rate_limit: CGROUP_RATE_LIMIT_DEFAULT,
            syscalls: RequiredSyscalls::state(),
            kernel_filtering: true,
            scope: Scope::Host,
            attachment: Attachment::Best,
            self_protection: false,
        }
    }
}

/// [`KernelSource::open`] failed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The system call numbers are those of x86-64.
    #[error("failed to start capture: architecture {0} is not supported, only x86_64 is")]
    Architecture(&'static str),
    /// The kernel lacks ring buffers or CLOCK_BOOTTIME for BPF programs.
    #[error("failed to start capture: kernel {0} is too old; update it to 5.8 or later")]
    KernelTooOld(String),
    /// The kernel has no BTF.
    #[error(
        "failed to start capture: the kernel has no BTF (/sys/kernel/btf/vmlinux is missing); use a kernel built with \
         CONFIG_DEBUG_INFO_BTF=y, as all current distributions do; in a container, mount /sys"
    )]
    NoBtf,
    /// The BTF of the kernel cannot be read.
    #[error("failed to read the BTF of the kernel")]
    Btf(#[source] aya::BtfError),
    /// The agent lacks the privileges to load BPF programs.
    #[error(
        "failed to start capture: not permitted to load BPF programs; run as root, or with the capabilities CAP_BPF, \
         CAP_PERFMON and CAP_SYS_RESOURCE"
    )]
    NotAllowed,
    /// The kernel or aya rejected the object file.
    #[error("failed to load the BPF programs")]
    Load(#[source] EbpfError),
    /// A BPF map could not be accessed.
    #[error(transparent)]
    Map(#[from] BpfMapError),
    /// A BPF map could not be frozen.
    #[error(transparent)]
    Freeze(std::io::Error),
    /// The cgroup to capture was not found.
    #[error("failed to set the capture scope")]
    Scope(#[from] ScopeError),
    /// The kernel rejected every program.
    #[error("failed to attach any BPF program: {0}")]
    NothingAttached(String),
}

/// Reads events of the running kernel. Dropping it detaches and frees all BPF objects: nothing is pinned.
pub struct KernelSource {
    ring_buffers: RingBuffers,
    poll_interval: PollInterval,
    maps: BpfMaps,
    hooks: Hooks,
    capabilities: CapabilityMatrix,
    process_iter: Option<ProcessIter>,
    /// The system calls that the maps currently select.
    syscalls: RequiredSyscalls,
    kernel_filtering: bool,
}

impl std::fmt::Debug for KernelSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KernelSource").field("capabilities", &self.capabilities).finish_non_exhaustive()
    }
}

impl KernelSource {
    /// Loads and attaches the BPF programs. Hooks that cannot be attached are reported by [`Source::capabilities`].
    ///
    /// # Errors
    /// If this host is not supported, or no hook can be attached.
    pub fn open(options: &KernelOptions) -> Result<Self, OpenError> {
        kernel_support::check()?;
        kernel_support::raise_locked_memory_limit();
        let cgroup = match &options.scope {
            Scope::Cgroup(path) => CgroupScope::find(path)?,
            Scope::Host | Scope::ProcessTree(_) => CgroupScope::default(),
        };
        let btf = Btf::from_sys_fs().map_err(OpenError::Btf)?;
        let mut object = load(options, cgroup, &btf)?;
        let scope_map = matches!(options.scope, Scope::ProcessTree(_)).then_some(SCOPE_MAP);
        // The self-protection module freezes its map after it has written its program into it.
        let self_protection_map = options.self_protection.then_some(SelfProtectionSlot::MAP);
        let writable: Vec<&str> = WRITABLE_MAPS.into_iter().chain(scope_map).chain(self_protection_map).collect();
        freeze_maps(&object, &writable).map_err(OpenError::Freeze)?;
        let mut maps = BpfMaps::take(&mut object)?;
        let ring_buffers = take_ring_buffers(&mut object)?;
        let syscalls = with_filtering(&options.syscalls, options.kernel_filtering);
        maps.write_syscalls(&syscalls)?;
        if let Scope::ProcessTree(root) = options.scope {
            maps.add_to_scope(&BTreeSet::from([root]))?;
        }
        let mut hooks = Hooks::new(object, options.attachment, options.self_protection);
        hooks.attach_needed(&options.syscalls, &btf);
        let capabilities = hooks.matrix(&options.syscalls);
        if capabilities.attached() == 0 {
            return Err(OpenError::NothingAttached(reasons(&capabilities)));
        }
        if let Scope::ProcessTree(root) = options.scope {
            // Processes that were created before the fork program was attached.
            maps.add_to_scope(&descendants_of(root))?;
        }
        let process_iter = ProcessIter::load(&btf)
            .inspect_err(|error| tracing::warn!(%error, "BPF process iterator is not available, using /proc"));
        Ok(Self {
            ring_buffers,
            poll_interval: PollInterval::default(),
            maps,
            hooks,
            capabilities,
            // The iterator lists only the PID namespace of its reader.
            process_iter: process_iter.ok().filter(|_| super::has_host_pids()),
            syscalls,
            kernel_filtering: options.kernel_filtering,
        })
    }

    /// Returns the iterator over all processes; `None` if this kernel does not support it.
    pub fn take_process_iter(&mut self) -> Option<ProcessIter> {
        self.process_iter.take()
    }

    /// Returns the slot for the self-protection program; `None` if it was not requested or this kernel does not support
    /// calling one program from another.
    pub(crate) fn take_self_protection_slot(&mut self) -> Option<SelfProtectionSlot> {
        self.hooks.take_self_protection_map(SelfProtectionSlot::MAP).map(SelfProtectionSlot::new)
    }

    /// Marks processes that belong to a container although they have the namespaces of the host, so that rules about
    /// containers apply to them. The BPF programs mark their descendants.
    ///
    /// # Errors
    /// If the map cannot be written.
    pub fn add_container_processes(&mut self, processes: &[u32]) -> Result<(), BpfMapError> {
        self.maps.filters.add_container_processes(processes)
    }
}

impl Source for KernelSource {
    fn next_batch(&mut self, batch: &mut Vec<KernelEvent>) -> Result<ReadResult, SourceError> {
        let read = self.ring_buffers.drain(batch);
        self.poll_interval.update(read.events);
        Ok(read)
    }

    fn poll_interval(&self) -> Duration {
        self.poll_interval.get()
    }

    fn wake_descriptors(&self) -> Vec<BorrowedFd<'_>> {
        self.ring_buffers.descriptors()
    }

    fn set_syscalls(&mut self, syscalls: &RequiredSyscalls) -> Result<(), SourceError> {
        if self.hooks.is_incomplete(syscalls) {
            let btf = Btf::from_sys_fs().map_err(SourceError::Types)?;
            self.hooks.attach_needed(syscalls, &btf);
        }
        self.syscalls = with_filtering(syscalls, self.kernel_filtering);
        self.maps.write_syscalls(&self.syscalls).map_err(SourceError::Configure)?;
        self.hooks.detach_unneeded(syscalls);
        self.capabilities = self.hooks.matrix(syscalls);
        Ok(())
    }

    fn verify_hooks(&mut self) -> Result<Vec<Repair>, SourceError> {
        let mut repairs = self.hooks.restore().map_err(SourceError::BpfObjects)?;
        if !repairs.is_empty() {
            self.capabilities = self.hooks.matrix(&self.syscalls);
        }
        let entries = self.maps.restore_syscalls(&self.syscalls).map_err(SourceError::Configure)?;
        repairs.extend((entries > 0).then_some(Repair::Maps(entries)));
        Ok(repairs)
    }

    fn refresh(&mut self) {
        if let Err(error) = self.maps.filters.refresh() {
            tracing::error!(%error, "failed to update the files that rules refer to in the BPF maps");
        }
    }

    fn drops(&mut self) -> DropReport {
        let counted = self.maps.drops().unwrap_or_else(|error| {
            tracing::error!(%error, "failed to read the event counters of the BPF programs");
            DropReport::default()
        });
        DropReport { malformed: self.ring_buffers.malformed(), ..counted }
    }

    fn capabilities(&self) -> &CapabilityMatrix {
        &self.capabilities
    }
}

/// Removes the filters of the system calls if kernel filtering is disabled.
fn with_filtering(syscalls: &RequiredSyscalls, enabled: bool) -> RequiredSyscalls {
    if enabled { syscalls.clone() } else { syscalls.clone().unfiltered() }
}

fn load(options: &KernelOptions, cgroup: CgroupScope, btf: &Btf) -> Result<Ebpf, OpenError> {
    let bulk_bytes = options.ring_buffer_size.clamp(RING_BYTES_MIN, RING_BYTES_MAX).next_power_of_two();
    let own_pid = super::own_host_pid();
    let tree = u32::from(matches!(options.scope, Scope::ProcessTree(_)));
    let other_bytes = (bulk_bytes / 2).max(RING_BYTES_MIN);
    let wake_bytes = options.wake_bytes.min(bulk_bytes / 8);
    let process_bytes = other_bytes / 2;
    let fair_bytes = bulk_bytes / 4 * 3;
    let fair_interval_ns = 1_000_000_000_u64.checked_div(options.cgroup_rate_limit.into()).unwrap_or(0);
    let host_mounts = kernel_support::mount_namespace();
    let fair_burst_ns = CGROUP_BURST_EVENTS * fair_interval_ns;
    EbpfLoader::new()
        .btf(Some(btf))
        .override_global("config_own_pid", &own_pid, true)
        .override_global("config_wake_bytes", &wake_bytes, true)
        .override_global("config_host_mounts", &host_mounts, true)
        .override_global("config_process_bytes", &process_bytes, true)
        .override_global("config_fair_bytes", &fair_bytes, true)
        .override_global("config_fair_interval_ns", &fair_interval_ns, true)
        .override_global("config_fair_burst_ns", &fair_burst_ns, true)
        .override_global("config_scope_cgroup", &cgroup.id, true)
        .override_global("config_scope_level", &cgroup.level, true)
        .override_global("config_scope_tree", &tree, true)
        .map_max_entries("critical", other_bytes)
        .map_max_entries("normal", other_bytes)
        .map_max_entries("bulk", bulk_bytes)
        .load(tiercel_ebpf::sensor_object())
        .map_err(|error| {
            if kernel_support::is_permission_error(&error) { OpenError::NotAllowed } else { OpenError::Load(error) }
        })
}

fn take_ring_buffers(object: &mut Ebpf) -> Result<RingBuffers, BpfMapError> {
    let mut ring_buffer = |name| bpf_maps::take(object, name, RingBuf::try_from);
    Ok(RingBuffers::new(ring_buffer("critical")?, ring_buffer("normal")?, ring_buffer("bulk")?))
}

fn reasons(capabilities: &CapabilityMatrix) -> String {
    let reasons: Vec<String> = capabilities.hooks.iter().map(|hook| format!("{}: {}", hook.name, hook.state)).collect();
    reasons.join("; ")
}
