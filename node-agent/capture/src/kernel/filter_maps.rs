//! BPF maps with the kernel filters.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use aya::Ebpf;
use aya::maps::{Array, HashMap, MapData};
use tiercel_agent_host::helper::NAMED_FILES;
use tiercel_agent_host::host_files::{NAMED_PATHS_MAX, NamedFilesQuery};
use tiercel_ebpf::abi::{FileIdentity, PathTrigrams, TRIGRAMS_MAX, VALUE_FILTERS_MAX, ValueFilter};

use super::map_value::MapValue;
use crate::kernel_event::Text;
use crate::map_access::{BpfMapError, failed, take};
use crate::syscall::kernel_filter::SyscallFilters;

/// How often the paths in rules are resolved to files again. `enrich` uses the same interval.
const REFRESH: Duration = Duration::from_secs(10);

/// Maps with the filters of the system calls.
///
/// Filters in use are never modified. The filters of new rules are written into the other half of
/// the maps, and each system call switches to its new filter when its own entry is written. So a
/// reload never loses a system call that both the old and the new rules can match.
pub(super) struct FilterMaps {
    filters: Array<MapData, MapValue<ValueFilter>>,
    trigrams: Array<MapData, MapValue<PathTrigrams>>,
    named_files: HashMap<MapData, MapValue<FileIdentity>, u8>,
    container_processes: HashMap<MapData, u32, u8>,
    container_processes_state: Array<MapData, [u32; 2]>,
    uses_second_half: bool,
    /// The content of the map `named_files`, as pairs of device and inode number.
    files: BTreeSet<(u64, u64)>,
    /// The paths in rules from which `files` was determined.
    paths: Vec<Text>,
    refreshed_at: Instant,
}

impl FilterMaps {
    pub(super) fn take(programs: &mut Ebpf) -> Result<Self, BpfMapError> {
        Ok(Self {
            filters: take(programs, "value_filters", Array::try_from)?,
            trigrams: take(programs, "path_trigrams", Array::try_from)?,
            named_files: take(programs, "named_files", HashMap::try_from)?,
            container_processes: take(programs, "joined_host", HashMap::try_from)?,
            container_processes_state: take(programs, "joined_host_states", Array::try_from)?,
            uses_second_half: false,
            files: BTreeSet::new(),
            paths: Vec::new(),
            refreshed_at: Instant::now(),
        })
    }

    /// Writes the filters into the unused half of the maps; returns the index of the first filter.
    pub(super) fn write(&mut self, filters: &SyscallFilters) -> Result<u16, BpfMapError> {
        self.uses_second_half = !self.uses_second_half;
        let [first, first_trigrams] = self.first_indices();
        self.set_paths(filters)?;

        for (index, trigrams) in (first_trigrams..).zip(filters.trigrams()) {
            self.trigrams
                .set(index, MapValue(**trigrams), 0)
                .map_err(failed("path_trigrams"))?;
        }
        for (index, filter) in (first..).zip(filters.filters(narrow(first_trigrams))) {
            self.filters
                .set(index, MapValue(filter), 0)
                .map_err(failed("value_filters"))?;
        }
        Ok(narrow(first))
    }

    /// Restores entries that another process has modified since `filters` were written; returns
    /// their number.
    pub(super) fn restore(&mut self, filters: &SyscallFilters) -> Result<usize, BpfMapError> {
        let mut restored = 0;

        // Only one half of the first two maps is in use, and it starts at these indices. The last
        // argument of each access to a map, 0, means no flags.
        let [first_filter, first_trigrams] = self.first_indices();

        for (index, trigrams) in (first_trigrams..).zip(filters.trigrams()) {
            let stored = self
                .trigrams
                .get(&index, 0)
                .map_err(failed("path_trigrams"))?;
            if stored.0 != **trigrams {
                self.trigrams
                    .set(index, MapValue(**trigrams), 0)
                    .map_err(failed("path_trigrams"))?;
                restored += 1;
            }
        }

        for (index, filter) in (first_filter..).zip(filters.filters(narrow(first_trigrams))) {
            let stored = self
                .filters
                .get(&index, 0)
                .map_err(failed("value_filters"))?;
            if stored.0 != filter {
                self.filters
                    .set(index, MapValue(filter), 0)
                    .map_err(failed("value_filters"))?;
                restored += 1;
            }
        }

        // `named_files` is the set of the files that rules name, so its value 1 has no meaning.
        for identity in &self.files {
            if self.named_files.get(&file(*identity), 0).is_err() {
                self.named_files
                    .insert(file(*identity), 1, 0)
                    .map_err(failed("named_files"))?;
                restored += 1;
            }
        }

        Ok(restored)
    }

    /// Returns where the half in use starts in the map of filters, and in the map of trigrams.
    fn first_indices(&self) -> [u32; 2] {
        [VALUE_FILTERS_MAX, TRIGRAMS_MAX]
            .map(|size| if self.uses_second_half { size / 2 } else { 0 })
    }

    /// Updates the files behind the paths in rules, at most once per [`REFRESH`].
    pub(super) fn refresh(&mut self) -> Result<(), BpfMapError> {
        if self.paths.is_empty() || self.refreshed_at.elapsed() < REFRESH {
            return Ok(());
        }

        let found = self.find_files();
        self.add_files(&found)?;
        for removed in self.files.difference(&found) {
            self.named_files
                .remove(&file(*removed))
                .map_err(failed("named_files"))?;
        }
        self.files = found;
        Ok(())
    }

    /// Marks processes that belong to a container although they have the namespaces of the host.
    pub(super) fn add_container_processes(&mut self, processes: &[u32]) -> Result<(), BpfMapError> {
        if processes.is_empty() {
            return Ok(());
        }

        processes
            .iter()
            .try_for_each(|pid| self.container_processes.insert(pid, 1, 0))
            .map_err(failed("joined_host"))?;

        // Tell the BPF programs that such processes exist, and that the map contains all of them.
        let (any, unsure) = (1, 0);
        self.container_processes_state
            .set(0, [any, unsure], 0)
            .map_err(failed("joined_host_states"))
    }

    /// Adds the files behind the paths in new rules. The files of the previous rules remain in the
    /// map until the next refresh.
    fn set_paths(&mut self, filters: &SyscallFilters) -> Result<(), BpfMapError> {
        // `enrich` applies the same limit to the paths that it resolves.
        self.paths = filters
            .paths()
            .iter()
            .take(NAMED_PATHS_MAX)
            .cloned()
            .collect();

        let found = self.find_files();
        self.add_files(&found)?;
        self.files.extend(found);
        Ok(())
    }

    /// Returns the entries that the map `named_files` should have: the files at the paths in rules,
    /// and a hash of each path. If the lookup times out, the previous files are kept.
    fn find_files(&mut self) -> BTreeSet<(u64, u64)> {
        self.refreshed_at = Instant::now();
        if self.paths.is_empty() {
            return BTreeSet::new();
        }

        let query = NamedFilesQuery {
            paths: self.paths.clone(),
            with_volumes: false,
            until: None,
        };
        let mut files = match NAMED_FILES.call(0, query) {
            Some(found) => found.iter().map(|file| (file.device, file.inode)).collect(),
            None => self.files.clone(),
        };
        files.extend(self.paths.iter().map(|path| path_identity(path)));
        files
    }

    fn add_files(&mut self, found: &BTreeSet<(u64, u64)>) -> Result<(), BpfMapError> {
        let mut new = found.difference(&self.files);
        new.try_for_each(|identity| self.named_files.insert(file(*identity), 1, 0))
            .map_err(failed("named_files"))
    }
}

/// Returns the entry of `named_files` that stands for a path: device 0, and a hash in place of the
/// inode number. Like `is_named_path` in the BPF programs, it hashes the names of the path from the
/// leaf to the root.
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

fn file((device, inode): (u64, u64)) -> MapValue<FileIdentity> {
    MapValue(FileIdentity { device, inode })
}

fn narrow(index: u32) -> u16 {
    u16::try_from(index).expect("the maps have fewer than 65536 entries")
}
