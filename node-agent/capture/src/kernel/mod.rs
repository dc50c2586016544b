//! The event source of a live host: loads and attaches the BPF programs and reads their ring
//! buffers.

mod bpf_maps;
mod bpf_objects;
mod cgroup_link;
mod cgroups;
mod dns;
mod enforcement;
mod error;
mod filter_maps;
mod freeze;
mod hooks;
pub(crate) mod isolation;
mod kernel_support;
mod loader;
mod map_value;
mod perf_event;
mod process_iter;
pub(crate) mod self_protection;
mod standby;

use std::collections::BTreeSet;
use std::os::fd::BorrowedFd;
use std::time::Duration;

use aya::maps::{Map, RingBuf};
use aya::{Btf, Ebpf, EbpfLoader};

pub use bpf_objects::BpfObjects;
pub use enforcement::EnforcementError;
pub use error::OpenError;
pub use hooks::Attachment;
pub use process_iter::{ProcessIter, ProcessIterError};
pub use self_protection::SelfProtectionLevel;

use self::bpf_maps::BpfMaps;
use self::freeze::freeze_maps;
use self::hooks::Hooks;
use self::loader::{Loader, Reads};
use self::self_protection::{SelfProtectionError, SelfProtectionPrograms, SelfProtectionSlot};
use self::standby::{LostRuns, Preemptible};
use super::map_access::{self, BpfMapError};
use super::ring::{PollInterval, RingBuffers};
use super::scope::{Scope, cgroup_id, descendants_of};
use super::{
    CapabilityMatrix, DropReport, KernelEvent, ReadResult, Repair, RequiredSyscalls, Source,
    SourceError,
};

/// Minimum ring buffer size in bytes: a few of the longest records.
const RING_BYTES_MIN: u32 = 128 * 1024;
/// Maximum ring buffer size in bytes.
const RING_BYTES_MAX: u32 = 1 << 30;
/// Events that a cgroup may write above its rate limit: one burst of a build step or a package
/// installation.
const CGROUP_BURST_EVENTS: u64 = 1_000;

/// Maps that the agent writes while the programs run; all other maps are frozen.
/// [`Source::verify_hooks`] restores entries of these maps that another process has modified,
/// except in `joined_host` and `joined_host_states`.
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
/// The map with the captured processes of [`Scope::ProcessTree`]. With that scope it is not frozen,
/// because the agent writes it once more after the programs are attached.
const SCOPE_MAP: &str = "scope_tree";

/// Options of [`KernelSource`].
#[derive(Debug, Clone)]
pub struct KernelOptions {
    /// Size of the ring buffer for bulk events in bytes, rounded up to a power of two. The ring
    /// buffers for critical and normal events have half that size each.
    pub ring_buffer_size: u32,
    /// A ring buffer wakes its reader for its first record, and when it contains this many bytes or
    /// an eighth of its size; 0 disables wake-ups, so that only the timer reads it.
    pub wake_bytes: u32,
    /// Bulk events per second of each cgroup while the bulk ring buffer is three quarters full; 0
    /// disables the limit.
    pub cgroup_rate_limit: u32,
    /// System calls to capture.
    pub syscalls: RequiredSyscalls,
    /// Filter system calls in the kernel that no rule can match.
    pub kernel_filtering: bool,
    /// Processes to capture. The agent itself is always excluded.
    pub scope: Scope,
    /// Program types that may be used.
    pub attachment: Attachment,
    /// The programs of self-protection to load together with the programs of the capture.
    pub self_protection: Option<SelfProtectionLevel>,
    /// Whether self-protection includes the BPF LSM programs, which deny access to the agent.
    pub enforce: bool,
}

impl KernelOptions {
    fn protects_syscalls(&self) -> bool {
        self.self_protection == Some(SelfProtectionLevel::Syscalls)
    }
}

/// Default of [`KernelOptions::cgroup_rate_limit`]: far above the rate of one service, far below
/// the capacity of one core.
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
            self_protection: None,
            enforce: false,
        }
    }
}

/// Reads events of the running kernel. Dropping it detaches and frees all BPF objects: nothing is
/// pinned.
pub struct KernelSource {
    ring_buffers: RingBuffers,
    poll_interval: PollInterval,
    maps: BpfMaps,
    hooks: Hooks,
    lost_runs: LostRuns,
    capabilities: CapabilityMatrix,
    process_iter: Option<ProcessIter>,
    self_protection: Option<Result<SelfProtectionPrograms, SelfProtectionError>>,
    has_direct_reads: bool,
    /// The system calls that the maps currently select.
    syscalls: RequiredSyscalls,
    kernel_filtering: bool,
}

impl std::fmt::Debug for KernelSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KernelSource")
            .field("capabilities", &self.capabilities)
            .finish_non_exhaustive()
    }
}

impl KernelSource {
    /// Loads and attaches the BPF programs. Hooks that cannot be attached are reported by
    /// [`Source::capabilities`].
    ///
    /// # Errors
    /// If this host is not supported, or the maps cannot be created.
    pub fn open(options: &KernelOptions) -> Result<Self, OpenError> {
        if tiercel_agent_host::host_files::is_nested_namespace_hidden() {
            return Err(OpenError::HiddenPidNamespace);
        }
        tiercel_agent_host::memory::raise_locked_memory_limit();

        let scope_cgroup = match &options.scope {
            Scope::Cgroup(path) => Some(cgroup_id(path)?),
            Scope::Host | Scope::ProcessTree(_) => None,
        };

        // Try the faster variant first, and fall back if the kernel rejects it.
        if options.attachment == Attachment::Best {
            match Self::open_with(options, scope_cgroup, Reads::Direct) {
                Err(OpenError::DirectReads(error)) => {
                    tracing::warn!(
                        error,
                        "BPF programs read kernel memory by helper calls, at a higher cost"
                    );
                }
                result => return result,
            }
        }
        Self::open_with(options, scope_cgroup, Reads::Portable)
    }

    /// Loads and attaches one variant of the programs. `reads` selects it, but a kernel without
    /// direct reads always gets the portable variant.
    fn open_with(
        options: &KernelOptions,
        scope_cgroup: Option<u64>,
        reads: Reads,
    ) -> Result<Self, OpenError> {
        let aya = loader_without_btf();
        let btf = kernel_support::read_btf()?;

        // Only the variant with direct reads has standbys.
        let has_direct_reads = reads == Reads::Direct && Reads::best_for(&btf) == Reads::Direct;
        let (reads, preemptible) = if has_direct_reads {
            (Reads::Direct, Preemptible::of(&btf))
        } else {
            (Reads::Portable, Preemptible::default())
        };

        let constants = Constants::new(options, scope_cgroup, preemptible);
        let mut loader = Loader::new(constants.add_to(aya), &btf, reads);
        let locked_memory_limit =
            kernel_support::locked_memory_limit(&btf, constants.ring_bytes_total());
        let mut object =
            load_sensor(&mut loader, options, preemptible).map_err(|error| {
                match (error, &locked_memory_limit) {
                    (OpenError::NotAllowed, Some(advice)) => {
                        OpenError::LockedMemory(advice.clone())
                    }
                    (error, _) => error,
                }
            })?;

        let mut maps = BpfMaps::take(&mut object)?;

        // The maps of the ring buffers are only taken here, without a conversion (`Ok`). They are
        // mapped into memory last.
        let ring_maps = ["critical", "normal", "bulk"]
            .map(|name| (name, map_access::take(&mut object, name, Ok)));
        let syscalls = with_filtering(&options.syscalls, options.kernel_filtering);
        maps.write_syscalls(&syscalls)?;
        if let Scope::ProcessTree(root) = options.scope {
            maps.add_to_scope(&BTreeSet::from([root]))?;
        }

        // Verification by the kernel is slow. So a second thread attaches the hooks, while this
        // thread loads the process iterator and self-protection.
        let mut hooks = Hooks::new(
            object,
            options.attachment,
            preemptible,
            options.protects_syscalls(),
        );
        let (process_iter, self_protection) = std::thread::scope(|scope| {
            scope.spawn(|| hooks.attach_needed(&options.syscalls, &btf));
            let process_iter = ProcessIter::load(&mut loader).inspect_err(|error| {
                tracing::warn!(%error, "BPF process iterator is not available, using /proc");
            });
            let load = |level| {
                SelfProtectionPrograms::load(&mut loader, level, options.enforce, preemptible)
            };
            (process_iter, options.self_protection.map(load))
        });

        // With direct reads, any rejected program is an error, so that the caller falls back to the
        // portable variant.
        let rejection = hooks.rejection(&btf).or_else(|| match &self_protection {
            Some(Err(error)) => Some(error.to_string()),
            Some(Ok(_)) | None => None,
        });
        if has_direct_reads && let Some(reason) = rejection {
            return Err(OpenError::DirectReads(reason));
        }

        // If the kernel has rejected a program, a setting of the host may be the cause.
        let obstacle =
            rejection.and_then(|reason| kernel_support::lockdown(&reason).or(locked_memory_limit));
        let capabilities = CapabilityMatrix {
            obstacle,
            ..hooks.matrix(&options.syscalls)
        };

        if let Scope::ProcessTree(root) = options.scope {
            // Add the processes that were created before the fork program was attached.
            maps.add_to_scope(&descendants_of(root))?;
        }

        // Free the BTF before the ring buffers are mapped, to keep the peak memory usage low.
        drop(btf);
        tiercel_agent_host::memory::release_free();

        Ok(Self {
            ring_buffers: map_ring_buffers(ring_maps)?,
            poll_interval: PollInterval::default(),
            maps,
            hooks,
            lost_runs: LostRuns::default(),
            capabilities,
            // The iterator sees only the agent's own PID namespace, so it is used only if that is
            // the host's.
            process_iter: process_iter
                .ok()
                .filter(|_| tiercel_agent_host::host_files::has_host_pids()),
            self_protection,
            has_direct_reads,
            syscalls,
            kernel_filtering: options.kernel_filtering,
        })
    }

    /// Captures DNS too, if this thread has `CAP_NET_ADMIN` and the node has cgroup v2. The hook
    /// `dns` in [`Source::capabilities`] has the result.
    pub fn capture_dns(&mut self) {
        self.hooks.attach_dns();
        self.update_capabilities();
    }

    /// Returns the iterator over all processes; `None` if this kernel does not support it.
    pub fn take_process_iter(&mut self) -> Option<ProcessIter> {
        self.process_iter.take()
    }

    /// Returns the programs of self-protection, or why they could not be loaded; `None` if they
    /// were not requested.
    pub fn take_self_protection(
        &mut self,
    ) -> Option<Result<SelfProtectionPrograms, SelfProtectionError>> {
        if let Some(Ok(programs)) = &mut self.self_protection {
            programs.slots = SelfProtectionSlot::take_all(&mut self.hooks);
        }
        self.self_protection.take()
    }

    /// Returns whether the programs read kernel memory by plain loads, which needs Linux 6.2.
    pub fn has_direct_reads(&self) -> bool {
        self.has_direct_reads
    }

    /// Marks processes that belong to a container although they have the namespaces of the host, so
    /// that rules about containers apply to them. The BPF programs mark their descendants.
    ///
    /// # Errors
    /// If the map cannot be written.
    pub fn add_container_processes(&mut self, processes: &[u32]) -> Result<(), BpfMapError> {
        self.maps.filters.add_container_processes(processes)
    }

    fn update_capabilities(&mut self) {
        self.capabilities = CapabilityMatrix {
            obstacle: self.capabilities.obstacle.take(),
            ..self.hooks.matrix(&self.syscalls)
        };
    }

    fn read_drops(&mut self) -> Result<DropReport, BpfMapError> {
        let skipped_runs = self.hooks.skipped_runs();
        let reruns = self.maps.reruns()?;
        Ok(DropReport {
            skipped: self.lost_runs.update(skipped_runs, reruns),
            ..self.maps.drops()?
        })
    }
}

impl Source for KernelSource {
    fn next_batch(&mut self, batch: &mut Vec<KernelEvent>) -> Result<ReadResult, SourceError> {
        let read = self.ring_buffers.drain(batch);
        self.poll_interval
            .update(read.events + usize::from(self.has_unsettled_events()));
        Ok(read)
    }

    fn buffer_critical_events(&mut self) {
        self.ring_buffers.buffer_critical_events();
    }

    fn poll_interval(&self) -> Duration {
        self.poll_interval.get()
    }

    fn wake_descriptors(&self) -> Vec<BorrowedFd<'_>> {
        self.ring_buffers.descriptors()
    }

    fn has_unsettled_events(&self) -> bool {
        self.ring_buffers.has_unsettled_events()
    }

    fn set_syscalls(&mut self, syscalls: &RequiredSyscalls) -> Result<(), SourceError> {
        if self.hooks.is_incomplete(syscalls) {
            let btf = Btf::from_sys_fs().map_err(SourceError::Types)?;
            self.hooks.attach_needed(syscalls, &btf);
        }

        self.syscalls = with_filtering(syscalls, self.kernel_filtering);
        self.maps
            .write_syscalls(&self.syscalls)
            .map_err(SourceError::Configure)?;

        self.hooks.detach_unneeded(syscalls);
        self.update_capabilities();
        Ok(())
    }

    fn verify_hooks(&mut self) -> Result<Vec<Repair>, SourceError> {
        let dns_before = self.hooks.dns_state().cloned();
        let mut repairs = self.hooks.restore().map_err(SourceError::BpfObjects)?;
        if !repairs.is_empty() || self.hooks.dns_state() != dns_before.as_ref() {
            self.update_capabilities();
        }

        let entries = self
            .maps
            .restore_syscalls(&self.syscalls)
            .map_err(SourceError::Configure)?;
        if entries > 0 {
            repairs.push(Repair::Maps(entries));
        }
        Ok(repairs)
    }

    fn refresh(&mut self) {
        if let Err(error) = self.maps.filters.refresh() {
            tracing::error!(%error, "failed to update the files that rules refer to in the BPF maps");
        }
    }

    fn drops(&mut self) -> DropReport {
        let counted = self.read_drops().unwrap_or_else(|error| {
            tracing::error!(%error, "failed to read the event counters of the BPF programs");
            DropReport::default()
        });
        DropReport {
            malformed: self.ring_buffers.malformed(),
            ..counted
        }
    }

    fn send_probe(&mut self) {
        if let Err(error) = crate::probe::send_probe() {
            tracing::warn!(%error, "failed to start the thread that tests capture");
        }
    }

    fn capabilities(&self) -> &CapabilityMatrix {
        &self.capabilities
    }
}

/// Removes the filters of the system calls if kernel filtering is disabled.
fn with_filtering(syscalls: &RequiredSyscalls, enabled: bool) -> RequiredSyscalls {
    if enabled {
        syscalls.clone()
    } else {
        syscalls.clone().unfiltered()
    }
}

/// Values that are set before the programs are loaded, by their names in `maps.h`: constants of 32
/// and of 64 bits, and the sizes of the ring buffers.
struct Constants {
    values_32_bit: [(&'static str, u32); 8],
    values_64_bit: [(&'static str, u64); 3],
    ring_bytes: [(&'static str, u32); 3],
    has_standbys: bool,
}

impl Constants {
    /// Computes the sizes of the ring buffers and the constants of the BPF programs.
    fn new(options: &KernelOptions, scope_cgroup: Option<u64>, preemptible: Preemptible) -> Self {
        // There are three ring buffers. The `bulk` ring gets the configured size, and each of the
        // other two gets half of it.
        let bulk_bytes = options
            .ring_buffer_size
            .clamp(RING_BYTES_MIN, RING_BYTES_MAX)
            .next_power_of_two();
        let other_bytes = (bulk_bytes / 2).max(RING_BYTES_MIN);

        // The rate limit per cgroup is expressed as the time between two bulk events, and a burst
        // as the time of that many events. An interval of 0 disables the limit.
        let fair_interval_ns = 1_000_000_000_u64
            .checked_div(options.cgroup_rate_limit.into())
            .unwrap_or(0);
        let fair_burst_ns = CGROUP_BURST_EVENTS * fair_interval_ns;
        let is_tree_scope = matches!(options.scope, Scope::ProcessTree(_));

        Self {
            values_32_bit: [
                (
                    "config_own_pid",
                    tiercel_agent_host::host_files::own_host_pid(),
                ),
                (
                    "config_node_pid_namespace",
                    tiercel_agent_host::host_files::nested_pid_namespace().unwrap_or(0),
                ),
                ("config_preemptible", preemptible.bits()),
                // The reader is woken at the latest when an eighth of the bulk ring is full.
                ("config_wake_bytes", options.wake_bytes.min(bulk_bytes / 8)),
                ("config_host_mounts", kernel_support::mount_namespace()),
                // Process events may fill half of a ring. The rate limit per cgroup applies once
                // the bulk ring is three quarters full.
                ("config_process_bytes", other_bytes / 2),
                ("config_fair_bytes", bulk_bytes / 4 * 3),
                ("config_scope_tree", is_tree_scope.into()),
            ],
            values_64_bit: [
                ("config_fair_interval_ns", fair_interval_ns),
                ("config_fair_burst_ns", fair_burst_ns),
                ("config_scope_cgroup", scope_cgroup.unwrap_or(0)),
            ],
            ring_bytes: [
                ("critical", other_bytes),
                ("normal", other_bytes),
                ("bulk", bulk_bytes),
            ],
            has_standbys: preemptible != Preemptible::default(),
        }
    }

    fn ring_bytes_total(&self) -> u64 {
        self.ring_bytes
            .iter()
            .map(|(_, bytes)| u64::from(*bytes))
            .sum()
    }

    /// Makes a loader set these values in each object that has them.
    fn add_to<'a>(&'a self, mut loader: EbpfLoader<'a>) -> EbpfLoader<'a> {
        for (name, value) in &self.values_32_bit {
            loader.override_global(name, value, false);
        }
        for (name, value) in &self.values_64_bit {
            loader.override_global(name, value, false);
        }
        for (name, bytes) in self.ring_bytes {
            loader.map_max_entries(name, bytes);
        }
        if !self.has_standbys {
            loader.map_max_entries("turns", 1);
        }
        loader
    }
}

/// Returns a loader that has freed aya's private copy of the BTF, about 25 MB. Call this before our
/// own copy is parsed.
fn loader_without_btf<'a>() -> EbpfLoader<'a> {
    let mut loader = EbpfLoader::new();
    loader.btf(None);
    loader
}

/// Loads the object of the capture, and freezes the maps that the agent does not write.
fn load_sensor(
    loader: &mut Loader<'_>,
    options: &KernelOptions,
    preemptible: Preemptible,
) -> Result<Ebpf, OpenError> {
    let object = loader.load(tiercel_ebpf::SENSOR).map_err(|error| {
        if kernel_support::is_permission_error(&error) {
            OpenError::NotAllowed
        } else {
            OpenError::Load(error)
        }
    })?;

    let scope_map = matches!(options.scope, Scope::ProcessTree(_)).then_some(SCOPE_MAP);
    // The self-protection module freezes its maps after it has written its programs into them.
    let self_protection_slots =
        SelfProtectionSlot::names(preemptible).filter(|_| options.protects_syscalls());
    let standby_slots = hooks::standby_slots(preemptible);

    let mut writable: Vec<&str> = WRITABLE_MAPS
        .into_iter()
        .chain(scope_map)
        .chain(self_protection_slots)
        .collect();
    writable.extend(standby_slots.iter().map(String::as_str));
    freeze_maps(&object, &writable).map_err(OpenError::Freeze)?;
    Ok(object)
}

fn map_ring_buffers(
    maps: [(&'static str, Result<Map, BpfMapError>); 3],
) -> Result<RingBuffers, BpfMapError> {
    let [critical, normal, bulk] =
        maps.map(|(name, map)| RingBuf::try_from(map?).map_err(map_access::failed(name)));
    Ok(RingBuffers::new(critical?, normal?, bulk?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The loader ignores unknown names, because not every BPF object has every constant. So only
    /// this test notices a misspelt name.
    #[test]
    fn constants_exist_in_the_object() {
        let constants = Constants::new(&KernelOptions::default(), None, Preemptible::default());
        let short = constants
            .values_32_bit
            .map(|(name, _)| (name, ([0; 4].as_slice(), true)));
        let long = constants
            .values_64_bit
            .map(|(name, _)| (name, ([0; 8].as_slice(), true)));
        let mut object =
            aya_obj::Object::parse(&tiercel_ebpf::link(tiercel_ebpf::SENSOR.direct(), |_| None))
                .unwrap();
        object
            .patch_map_data(short.into_iter().chain(long).collect())
            .unwrap();
        assert!(
            constants
                .ring_bytes
                .iter()
                .all(|(name, _)| object.maps.contains_key(*name))
        );
        assert!(object.maps.contains_key("turns"));
    }
}
