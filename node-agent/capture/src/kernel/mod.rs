//! The live event source, which loads and attaches the BPF programs and reads their ring buffers.

mod bpf_maps;
mod bpf_objects;
mod cgroups;
mod dns;
mod enforcement;
mod error;
mod filter_maps;
mod freeze;
mod hooks;
pub(crate) mod isolation;
mod kernel_support;
mod link;
mod loader;
mod lossless;
mod map_value;
mod preemption;
mod process_iter;
pub(crate) mod self_protection;
mod standby;

use std::collections::BTreeSet;
use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

use aya::maps::Map;
use aya::{Btf, Ebpf, EbpfLoader};
use tiercel_agent_host::health::{Check, components};
use tiercel_health::LOSS_WARNING_DURATION;

pub use bpf_objects::BpfObjects;
pub use enforcement::EnforcementError;
pub use error::OpenError;
pub use hooks::Attachment;
pub use lossless::{LosslessError, PerfEvents};
pub use process_iter::{ProcessIter, ProcessIterError};
pub use self_protection::SelfProtectionLevel;

use self::bpf_maps::BpfMaps;
use self::freeze::freeze_maps;
use self::hooks::Hooks;
use self::loader::{Loader, ReadMode};
use self::preemption::Preemptible;
use self::self_protection::{SelfProtectionError, SelfProtectionPrograms, SelfProtectionSlot};
use self::standby::LostRuns;
use super::map_access::{self, BpfMapError};
use super::ring::{PollInterval, Ring, RingBuffers};
use super::scope::{Scope, cgroup_id, process_tree};
use super::{
    CapabilityMatrix, DropReport, KernelEvent, ReadResult, Repair, RequiredSyscalls, Source,
    SourceError,
};

/// Minimum ring buffer size in bytes, enough for a few maximum-size records.
const RING_BYTES_MIN: u32 = 128 * 1024;
/// Maximum ring buffer size in bytes.
const RING_BYTES_MAX: u32 = 1 << 30;
/// How many events a cgroup may burst above its rate limit, enough for a build step or a package
/// installation.
const CGROUP_BURST_EVENTS: u64 = 1_000;

/// How often to measure open connections. This is shorter than the time for which the process
/// table keeps an exited process, which may have left its connection to a child.
const CONNECTION_POLL_INTERVAL: Duration = Duration::from_millis(2_500);

/// Maps that the agent writes to at run time. All others are frozen, with the possible exception of
/// [`SCOPE_MAP`]. If another process modifies a writable map, [`Source::verify_hooks`] restores its
/// entries, except in `joined_host` and `joined_host_states`.
const WRITABLE_MAPS: [&str; 10] = [
    "calls",
    "socketcalls",
    "with_environment",
    "ring_operations",
    "value_filters",
    "path_trigrams",
    "named_files",
    "named_inodes",
    "joined_host",
    "joined_host_states",
];
/// The map of processes captured by [`Scope::ProcessTree`]. When that scope is selected, the map
/// isn't frozen, because the agent adds processes to it after attaching the programs.
const SCOPE_MAP: &str = "scope_tree";

/// Options for [`KernelSource`].
#[derive(Debug, Clone)]
pub struct KernelOptions {
    /// Size of the bulk ring buffer in bytes, rounded up to a power of two. The critical and normal
    /// ring buffers are each half this size.
    pub ring_buffer_size: u32,
    /// A ring buffer wakes its reader on the first record, and again when it holds this many bytes
    /// or is one-eighth full. 0 disables the second wakeup.
    pub wake_bytes: u32,
    /// Per-cgroup limit on events per second in each ring buffer, applied while that buffer is at
    /// least three-quarters full. 0 disables the limit.
    pub cgroup_rate_limit: u32,
    /// Syscalls to capture.
    pub syscalls: RequiredSyscalls,
    /// Whether the kernel filters out syscalls that no rule can match.
    pub kernel_filtering: bool,
    /// Processes to capture. The agent itself is always excluded.
    pub scope: Scope,
    /// Program types that may be used.
    pub attachment: Attachment,
    /// The self-protection programs to load alongside the capture programs.
    pub self_protection: Option<SelfProtectionLevel>,
    /// Whether self-protection includes the BPF LSM programs, which block other processes from
    /// tampering with the agent.
    pub enforce: bool,
}

impl KernelOptions {
    fn protects_syscalls(&self) -> bool {
        self.self_protection == Some(SelfProtectionLevel::Syscalls)
    }
}

/// The default [`KernelOptions::cgroup_rate_limit`]: well above one service's event rate, and well
/// below what one core can process.
pub const CGROUP_RATE_LIMIT_DEFAULT: u32 = 10_000;

impl Default for KernelOptions {
    fn default() -> Self {
        Self {
            ring_buffer_size: 8 << 20,
            wake_bytes: 1 << 20,
            cgroup_rate_limit: CGROUP_RATE_LIMIT_DEFAULT,
            syscalls: RequiredSyscalls::for_process_table(),
            kernel_filtering: true,
            scope: Scope::Host,
            attachment: Attachment::Best,
            self_protection: None,
            enforce: false,
        }
    }
}

type OpenPerfEvents<'a> = dyn Fn() -> Result<PerfEvents, LosslessError> + Sync + 'a;

/// Reads events from the running kernel. Nothing is pinned, so dropping the source detaches and
/// frees all BPF objects.
pub struct KernelSource {
    ring_buffers: RingBuffers,
    poll_interval: PollInterval,
    connections_polled_at: Instant,
    maps: BpfMaps,
    hooks: Hooks,
    lost_runs: LostRuns,
    drops: DropReport,
    capabilities: CapabilityMatrix,
    process_iter: Option<ProcessIter>,
    self_protection: Option<Result<SelfProtectionPrograms, SelfProtectionError>>,
    has_direct_reads: bool,
    /// The syscalls that the maps currently select.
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
    /// Fails if the host is unsupported or the maps cannot be created.
    pub fn open(options: &KernelOptions) -> Result<Self, OpenError> {
        Self::open_with_perf_events(options, &PerfEvents::open)
    }

    /// Like [`Self::open`], for a thread that has already dropped `CAP_SYS_ADMIN`. If the kernel
    /// needs perf events, `open_perf_events` must run [`PerfEvents::open`] on a thread that hasn't.
    ///
    /// # Errors
    /// Fails if the host is unsupported or the maps cannot be created.
    pub fn open_with_perf_events(
        options: &KernelOptions,
        open_perf_events: &OpenPerfEvents<'_>,
    ) -> Result<Self, OpenError> {
        if tiercel_agent_host::host_files::is_nested_namespace_hidden() {
            return Err(OpenError::HiddenPidNamespace);
        }
        tiercel_agent_host::memory::raise_locked_memory_limit();

        let scope_cgroup = match &options.scope {
            Scope::Cgroup(path) => Some(cgroup_id(path)?),
            Scope::Host | Scope::ProcessTree(_) => None,
        };

        // Try the faster direct-read programs first, and fall back to the portable programs if the
        // kernel rejects any of them.
        if options.attachment == Attachment::Best {
            match Self::open_with(options, scope_cgroup, ReadMode::Direct, open_perf_events) {
                Err(OpenError::DirectReads(error)) => {
                    tracing::warn!(
                        error,
                        "falling back to slower BPF helper calls for reading kernel memory"
                    );
                }
                result => return result,
            }
        }
        Self::open_with(options, scope_cgroup, ReadMode::Portable, open_perf_events)
    }

    /// Loads and attaches the program variant selected by `read_mode`. Kernels that don't support
    /// direct reads always get the portable variant.
    fn open_with(
        options: &KernelOptions,
        scope_cgroup: Option<u64>,
        read_mode: ReadMode,
        open_perf_events: &OpenPerfEvents<'_>,
    ) -> Result<Self, OpenError> {
        let btf = kernel_support::read_btf()?;

        // Only the direct-read variant has standby programs, so only it needs to know which hooks
        // are preemptible.
        let has_direct_reads =
            read_mode == ReadMode::Direct && ReadMode::best_for(&btf) == ReadMode::Direct;
        let (read_mode, preemptible) = if has_direct_reads {
            (ReadMode::Direct, Preemptible::detect(&btf))
        } else {
            (ReadMode::Portable, Preemptible::default())
        };

        let constants = Constants::new(options, scope_cgroup, preemptible);
        let mut loader = Loader::new(constants.apply_to(EbpfLoader::new()), &btf, read_mode);
        let locked_memory_hint =
            kernel_support::locked_memory_hint(&btf, constants.ring_bytes_total());
        let mut object =
            load_sensor(&mut loader, options, preemptible).map_err(|error| {
                match (error, &locked_memory_hint) {
                    (OpenError::NotAllowed, Some(hint)) => OpenError::LockedMemory(hint.clone()),
                    (error, _) => error,
                }
            })?;

        let mut maps = BpfMaps::take(&mut object)?;

        // Take the ring buffer maps now, but don't memory-map them until the end.
        let ring_maps = ["critical", "normal", "bulk"]
            .map(|name| (name, map_access::take(&mut object, name, Ok)));
        let syscalls = with_filtering(&options.syscalls, options.kernel_filtering);
        maps.write_syscalls(&syscalls)?;
        if let Scope::ProcessTree(root) = options.scope {
            maps.add_to_scope(&BTreeSet::from([root]))?;
        }

        // The verifier is slow, so attach the hooks on a second thread while this one loads the
        // process iterator and self-protection.
        let mut hooks = Hooks::new(
            object,
            options.attachment,
            preemptible,
            options.protects_syscalls(),
        );
        let (process_iter, mut self_protection) = std::thread::scope(|scope| {
            scope.spawn(|| hooks.start(&options.syscalls, &btf, open_perf_events));
            let process_iter = ProcessIter::load(&mut loader).inspect_err(|error| {
                tracing::warn!(%error, "BPF process iterator is not available, using /proc");
            });
            let load = |level| SelfProtectionPrograms::load(&mut loader, level, options.enforce);
            (process_iter, options.self_protection.map(load))
        });
        if hooks.is_lossless() && options.protects_syscalls() {
            self_protection = self_protection.map(|programs| programs?.with_lossless_program(&btf));
        }

        // With direct reads, any rejected program is an error, so that the caller falls back to the
        // portable variant.
        let rejection = hooks
            .first_rejection(&btf)
            .or_else(|| match &self_protection {
                Some(Err(error)) => Some(error.to_string()),
                Some(Ok(_)) | None => None,
            });
        if has_direct_reads && let Some(reason) = rejection {
            return Err(OpenError::DirectReads(reason));
        }

        // If the kernel rejected a program, a host setting may be the cause.
        let failure_hint = rejection
            .and_then(|reason| kernel_support::lockdown_hint(&reason).or(locked_memory_hint));
        let capabilities = CapabilityMatrix {
            failure_hint,
            ..hooks.capability_matrix(&options.syscalls)
        };

        if let Scope::ProcessTree(root) = options.scope {
            // Add the processes that were created before the fork program was attached.
            maps.add_to_scope(&process_tree(root))?;
        }

        // Free the BTF before the ring buffers are mapped, to keep the peak memory usage low.
        drop(btf);
        tiercel_agent_host::memory::trim_heap();

        Ok(Self {
            ring_buffers: map_ring_buffers(ring_maps)?,
            poll_interval: PollInterval::default(),
            connections_polled_at: Instant::now(),
            maps,
            hooks,
            lost_runs: LostRuns::default(),
            drops: DropReport::default(),
            capabilities,
            // The iterator sees only the agent's own PID namespace, so use it only if the agent
            // runs in the host's PID namespace.
            process_iter: process_iter
                .ok()
                .filter(|_| tiercel_agent_host::host_files::is_in_host_pid_namespace()),
            self_protection,
            has_direct_reads,
            syscalls,
            kernel_filtering: options.kernel_filtering,
        })
    }

    /// Enables DNS capture, which requires `CAP_NET_ADMIN` on this thread and cgroup v2. The result
    /// is reported as the `dns` hook in [`Source::capabilities`].
    pub fn capture_dns(&mut self) {
        self.hooks.attach_dns();
        self.update_capabilities();
    }

    /// Takes the BPF process iterator. Returns `None` if it failed to load or if the agent isn't in
    /// the host's PID namespace.
    pub fn take_process_iter(&mut self) -> Option<ProcessIter> {
        self.process_iter.take()
    }

    /// Returns the self-protection programs or their load error, or `None` if they weren't
    /// requested.
    pub fn take_self_protection(
        &mut self,
    ) -> Option<Result<SelfProtectionPrograms, SelfProtectionError>> {
        if let Some(Ok(programs)) = &mut self.self_protection {
            programs.slots = SelfProtectionSlot::take_all(&mut self.hooks);
        }
        self.self_protection.take()
    }

    /// Returns whether the programs read kernel memory with plain load instructions, which requires
    /// Linux 6.2.
    pub fn has_direct_reads(&self) -> bool {
        self.has_direct_reads
    }

    /// Marks processes that belong to a container but run in the host's namespaces, so that
    /// container rules apply to them. The BPF programs extend the mark to the descendants of these
    /// processes.
    ///
    /// # Errors
    /// Fails if the map cannot be written.
    pub fn add_container_processes(&mut self, processes: &[u32]) -> Result<(), BpfMapError> {
        self.maps.filters.add_container_processes(processes)
    }

    fn update_capabilities(&mut self) {
        self.capabilities = CapabilityMatrix {
            failure_hint: self.capabilities.failure_hint.take(),
            ..self.hooks.capability_matrix(&self.syscalls)
        };
    }

    /// Updates `self.drops`. Counts that can't be read keep their previous values.
    fn update_drops(&mut self) -> anyhow::Result<()> {
        self.drops = DropReport {
            skipped: self.drops.skipped,
            ..self.maps.drops()?
        };

        let skipped_runs = self.hooks.skipped_runs()?;
        let reruns = self.maps.reruns()?;
        if self.hooks.detect_mode_change(skipped_runs) {
            self.update_capabilities();
        }
        self.drops.skipped = self.lost_runs.update(skipped_runs, reruns);
        Ok(())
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

    fn needs_polling(&self) -> bool {
        self.ring_buffers.needs_polling()
    }

    fn has_unsettled_events(&self) -> bool {
        self.ring_buffers.has_unsettled_events()
    }

    fn set_syscalls(&mut self, syscalls: &RequiredSyscalls) -> Result<(), SourceError> {
        if self.hooks.has_pending(syscalls) {
            let btf = Btf::from_sys_fs().map_err(SourceError::Btf)?;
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
            tracing::error!(%error, "failed to refresh the BPF map of files referenced by rules");
        }

        if self.connections_polled_at.elapsed() >= CONNECTION_POLL_INTERVAL {
            self.connections_polled_at = Instant::now();
            if let Err(error) = self.hooks.poll_connections() {
                let reason = format!("failed to measure open connections: {error}");
                components().warn(Check::Capture, &reason, LOSS_WARNING_DURATION);
            }
        }
    }

    fn drops(&mut self) -> DropReport {
        if let Err(error) = self.update_drops() {
            let reason = format!("failed to count dropped events: {error:#}");
            tracing::error!("{reason}");
            components().warn(Check::Capture, &reason, LOSS_WARNING_DURATION);
        }
        DropReport {
            malformed: self.ring_buffers.malformed(),
            ..self.drops.clone()
        }
    }

    fn send_probe(&mut self) {
        if let Err(error) = crate::probe::send_probe() {
            tracing::warn!(%error, "failed to start the capture probe thread");
        }
    }

    fn capabilities(&self) -> &CapabilityMatrix {
        &self.capabilities
    }
}

/// Returns a copy of `syscalls`, without the filters if kernel filtering is disabled.
fn with_filtering(syscalls: &RequiredSyscalls, enabled: bool) -> RequiredSyscalls {
    if enabled {
        syscalls.clone()
    } else {
        syscalls.clone().unfiltered()
    }
}

/// Load-time constants and ring buffer sizes, keyed by their names in `maps.h`.
struct Constants {
    values_32_bit: [(&'static str, u32); 8],
    trace_event_ids: [(&'static str, u32); 3],
    values_64_bit: [(&'static str, u64); 3],
    ring_bytes: [(&'static str, u32); 3],
    has_standbys: bool,
}

impl Constants {
    fn new(options: &KernelOptions, scope_cgroup: Option<u64>, preemptible: Preemptible) -> Self {
        // The bulk ring gets the configured size, and the other two get half as much each.
        let bulk_bytes = options
            .ring_buffer_size
            .clamp(RING_BYTES_MIN, RING_BYTES_MAX)
            .next_power_of_two();
        let other_bytes = (bulk_bytes / 2).max(RING_BYTES_MIN);

        // The per-cgroup rate limit is expressed as the interval between events, and the burst as
        // a multiple of that interval. An interval of 0 disables the limit.
        let rate_limit_interval_ns = 1_000_000_000_u64
            .checked_div(options.cgroup_rate_limit.into())
            .unwrap_or(0);
        let rate_limit_burst_ns = CGROUP_BURST_EVENTS * rate_limit_interval_ns;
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
                // Wake the reader by the time the bulk ring is one-eighth full.
                ("config_wake_bytes", options.wake_bytes.min(bulk_bytes / 8)),
                ("config_host_mounts", kernel_support::host_mount_namespace()),
                // Process events may fill half a ring. The per-cgroup rate limit applies once a
                // ring is three-quarters full.
                ("config_process_bytes", other_bytes / 2),
                ("config_fair_bytes", bulk_bytes / 4 * 3),
                ("config_scope_tree", is_tree_scope.into()),
            ],
            trace_event_ids: lossless::constants(),
            values_64_bit: [
                ("config_fair_interval_ns", rate_limit_interval_ns),
                ("config_fair_burst_ns", rate_limit_burst_ns),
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

    /// Configures `loader` to set these values in every object that defines them.
    fn apply_to<'a>(&'a self, mut loader: EbpfLoader<'a>) -> EbpfLoader<'a> {
        for (name, value) in self.values_32_bit.iter().chain(&self.trace_event_ids) {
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

/// Loads the main BPF object, `SENSOR`, and freezes the maps that the agent doesn't write to.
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
    // The self-protection module freezes its own maps after storing its programs in them.
    let self_protection_slots =
        SelfProtectionSlot::names(preemptible).filter(|_| options.protects_syscalls());
    let standby_slot_maps = hooks::standby_slot_maps(preemptible);

    let mut writable: Vec<&str> = WRITABLE_MAPS
        .into_iter()
        .chain(scope_map)
        .chain(self_protection_slots)
        .collect();
    writable.extend(standby_slot_maps.iter().map(String::as_str));
    freeze_maps(&object, &writable).map_err(OpenError::Freeze)?;
    Ok(object)
}

fn map_ring_buffers(
    maps: [(&'static str, Result<Map, BpfMapError>); 3],
) -> Result<RingBuffers, BpfMapError> {
    let [critical, normal, bulk] =
        maps.map(|(name, map)| Ring::new(map?).map_err(map_access::map_error(name)));
    Ok(RingBuffers::new(critical?, normal?, bulk?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The loader ignores unknown names because not every BPF object defines every constant, so
    /// only this test catches a misspelled name.
    #[test]
    fn constants_exist_in_the_object() {
        let constants = Constants::new(&KernelOptions::default(), None, Preemptible::default());
        let globals_32_bit = constants
            .values_32_bit
            .into_iter()
            .chain(constants.trace_event_ids)
            .map(|(name, _)| (name, ([0; 4].as_slice(), true)));
        let globals_64_bit = constants
            .values_64_bit
            .map(|(name, _)| (name, ([0; 8].as_slice(), true)));
        let mut object =
            aya_obj::Object::parse(&tiercel_ebpf::link(tiercel_ebpf::SENSOR.direct(), |_| None))
                .unwrap();
        object
            .patch_map_data(globals_32_bit.chain(globals_64_bit).collect())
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
