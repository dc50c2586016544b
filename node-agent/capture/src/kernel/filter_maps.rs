//! The BPF maps that hold the kernel filters.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use aya::Ebpf;
use aya::maps::{Array, HashMap, MapData};
use tiercel_agent_host::helper::NAMED_FILES;
use tiercel_agent_host::host_files::{NAMED_PATHS_MAX, NamedFilesQuery};
use tiercel_ebpf::abi::{FileIdentity, PathTrigrams, TRIGRAMS_MAX, VALUE_FILTERS_MAX, ValueFilter};

use super::map_value::MapValue;
use crate::kernel_event::Text;
use crate::map_access::{BpfMapError, map_error, take};
use crate::syscall::kernel_filter::SyscallFilters;

/// How often the paths in rules are re-resolved to files. The `enrich` crate uses the same
/// interval.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Must match `NAMED_INODE_BUCKETS` in `path_filter.h`.
const NAMED_INODE_BUCKETS: usize = 8192;

/// The syscall filter maps.
///
/// `filters` and `trigrams` are double-buffered, so active filters are never modified. New filters
/// go into the unused half, and each syscall switches over when its entry in the `calls` map is
/// written. As a result, a reload never loses a syscall that both the old and the new rules can
/// match.
pub(super) struct FilterMaps {
    filters: Array<MapData, MapValue<ValueFilter>>,
    trigrams: Array<MapData, MapValue<PathTrigrams>>,
    named_files: HashMap<MapData, MapValue<FileIdentity>, u8>,
    named_inodes: Array<MapData, [u8; NAMED_INODE_BUCKETS]>,
    container_processes: HashMap<MapData, u32, u8>,
    container_processes_state: Array<MapData, [u32; 2]>,
    uses_second_half: bool,
    /// The contents of `named_files`, as (device, inode) pairs.
    files: BTreeSet<(u64, u64)>,
    /// The paths mentioned in rules, from which `files` was resolved.
    rule_paths: Vec<Text>,
    refreshed_at: Instant,
}

impl FilterMaps {
    pub(super) fn take(object: &mut Ebpf) -> Result<Self, BpfMapError> {
        Ok(Self {
            filters: take(object, "value_filters", Array::try_from)?,
            trigrams: take(object, "path_trigrams", Array::try_from)?,
            named_files: take(object, "named_files", HashMap::try_from)?,
            named_inodes: take(object, "named_inodes", Array::try_from)?,
            container_processes: take(object, "joined_host", HashMap::try_from)?,
            container_processes_state: take(object, "joined_host_states", Array::try_from)?,
            uses_second_half: false,
            files: BTreeSet::new(),
            rule_paths: Vec::new(),
            refreshed_at: Instant::now(),
        })
    }

    /// Writes the filters into the unused half of the maps; returns the index of the first filter.
    pub(super) fn write(&mut self, filters: &SyscallFilters) -> Result<u16, BpfMapError> {
        self.uses_second_half = !self.uses_second_half;
        let [first_filter, first_trigrams] = self.first_indices();
        self.set_rule_paths(filters)?;

        for (index, trigrams) in (first_trigrams..).zip(filters.trigram_tables()) {
            self.trigrams
                .set(index, &MapValue(**trigrams), 0)
                .map_err(map_error("path_trigrams"))?;
        }
        for (index, filter) in (first_filter..).zip(filters.filters(index_to_u16(first_trigrams))) {
            self.filters
                .set(index, &MapValue(filter), 0)
                .map_err(map_error("value_filters"))?;
        }
        Ok(index_to_u16(first_filter))
    }

    /// Restores entries that another process modified since `filters` were written, and returns how
    /// many there were.
    pub(super) fn restore(&mut self, filters: &SyscallFilters) -> Result<usize, BpfMapError> {
        let mut restored = 0;

        let [first_filter, first_trigrams] = self.first_indices();

        for (index, trigrams) in (first_trigrams..).zip(filters.trigram_tables()) {
            let stored = self
                .trigrams
                .get(&index, 0)
                .map_err(map_error("path_trigrams"))?;
            if stored.0 != **trigrams {
                self.trigrams
                    .set(index, &MapValue(**trigrams), 0)
                    .map_err(map_error("path_trigrams"))?;
                restored += 1;
            }
        }

        for (index, filter) in (first_filter..).zip(filters.filters(index_to_u16(first_trigrams))) {
            let stored = self
                .filters
                .get(&index, 0)
                .map_err(map_error("value_filters"))?;
            if stored.0 != filter {
                self.filters
                    .set(index, &MapValue(filter), 0)
                    .map_err(map_error("value_filters"))?;
                restored += 1;
            }
        }

        // `named_files` is used as a set, so the value is irrelevant.
        for identity in &self.files {
            if self.named_files.get(&file_key(*identity), 0).is_err() {
                self.named_files
                    .insert(&file_key(*identity), &1, 0)
                    .map_err(map_error("named_files"))?;
                restored += 1;
            }
        }

        let stored = self
            .named_inodes
            .get(&0, 0)
            .map_err(map_error("named_inodes"))?;
        if stored != self.inode_buckets() {
            self.write_inode_buckets()?;
            restored += 1;
        }

        Ok(restored)
    }

    fn inode_buckets(&self) -> [u8; NAMED_INODE_BUCKETS] {
        let mut buckets = [0; NAMED_INODE_BUCKETS];
        // Device 0 marks a path hash.
        for (_, inode) in self.files.iter().filter(|(device, _)| *device != 0) {
            buckets[usize::try_from(*inode).expect("usize has 64 bits") % NAMED_INODE_BUCKETS] = 1;
        }
        buckets
    }

    fn write_inode_buckets(&mut self) -> Result<(), BpfMapError> {
        self.named_inodes
            .set(0, &self.inode_buckets(), 0)
            .map_err(map_error("named_inodes"))
    }

    /// Returns the start index of the active half in the filter map and in the trigram map.
    fn first_indices(&self) -> [u32; 2] {
        [VALUE_FILTERS_MAX, TRIGRAMS_MAX]
            .map(|size| if self.uses_second_half { size / 2 } else { 0 })
    }

    /// Re-resolves the rule paths, at most once per [`REFRESH_INTERVAL`].
    pub(super) fn refresh(&mut self) -> Result<(), BpfMapError> {
        if self.rule_paths.is_empty() || self.refreshed_at.elapsed() < REFRESH_INTERVAL {
            return Ok(());
        }

        let resolved = self.resolve_rule_paths();
        if resolved == self.files {
            return Ok(());
        }
        self.add_files(&resolved)?;
        for removed in self.files.difference(&resolved) {
            self.named_files
                .remove(&file_key(*removed))
                .map_err(map_error("named_files"))?;
        }
        self.files = resolved;
        self.write_inode_buckets()
    }

    /// Marks processes that belong to a container but run in the host's namespaces.
    pub(super) fn add_container_processes(&mut self, processes: &[u32]) -> Result<(), BpfMapError> {
        if processes.is_empty() {
            return Ok(());
        }

        processes
            .iter()
            .try_for_each(|pid| self.container_processes.insert(pid, &1, 0))
            .map_err(map_error("joined_host"))?;

        // Signal to the BPF programs that the map is nonempty and complete.
        let (is_nonempty, is_incomplete) = (1, 0);
        self.container_processes_state
            .set(0, &[is_nonempty, is_incomplete], 0)
            .map_err(map_error("joined_host_states"))
    }

    /// Adds the files referenced by new rules. The previous rules' files remain in the map until
    /// the next refresh.
    fn set_rule_paths(&mut self, filters: &SyscallFilters) -> Result<(), BpfMapError> {
        // The `enrich` crate applies the same limit to the paths that it resolves.
        self.rule_paths = filters
            .literal_paths()
            .iter()
            .take(NAMED_PATHS_MAX)
            .cloned()
            .collect();

        let resolved = self.resolve_rule_paths();
        self.add_files(&resolved)?;
        self.files.extend(resolved);
        self.write_inode_buckets()
    }

    /// Returns the desired contents of `named_files`: the file at each rule path, plus a hash of
    /// each path. Keeps the previous files if the lookup times out.
    fn resolve_rule_paths(&mut self) -> BTreeSet<(u64, u64)> {
        self.refreshed_at = Instant::now();
        if self.rule_paths.is_empty() {
            return BTreeSet::new();
        }

        let query = NamedFilesQuery {
            paths: self.rule_paths.clone(),
            include_subvolumes: false,
            created_before: None,
        };
        let mut files = match NAMED_FILES.call(0, query) {
            Some(found) => found.iter().map(|file| (file.device, file.inode)).collect(),
            None => self.files.clone(),
        };
        files.extend(self.rule_paths.iter().map(|path| path_identity(path)));
        files
    }

    fn add_files(&mut self, resolved: &BTreeSet<(u64, u64)>) -> Result<(), BpfMapError> {
        let mut new = resolved.difference(&self.files);
        new.try_for_each(|identity| self.named_files.insert(&file_key(*identity), &1, 0))
            .map_err(map_error("named_files"))
    }
}

/// Returns the `named_files` key for a path: device 0, with a hash in place of the inode number.
/// Like `is_named_path` in the BPF programs, it hashes the path components from leaf to root.
fn path_identity(path: &str) -> (u64, u64) {
    const FNV_PRIME: u64 = 0x100_0000_01b3;

    let bytes = path
        .rsplit('/')
        .filter(|name| !name.is_empty())
        .flat_map(|name| name.bytes().chain([0]));
    let hash = bytes.fold(0, |hash: u64, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME)
    });
    (0, hash)
}

fn file_key((device, inode): (u64, u64)) -> MapValue<FileIdentity> {
    MapValue(FileIdentity { device, inode })
}

fn index_to_u16(index: u32) -> u16 {
    u16::try_from(index).expect("the maps have fewer than 65536 entries")
}
