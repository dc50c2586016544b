//! Maps shared between the agent and its BPF programs.

use std::collections::BTreeSet;

use aya::Ebpf;
use aya::maps::{Array, HashMap, MapData, MapError, PerCpuArray};
use tiercel_ebpf::abi::{CallRow, CgroupAccount, ClassCounters, NETWORK_COUNTERS_INDEX};

use super::cgroups::CgroupPaths;
use super::filter_maps::FilterMaps;
use super::map_value::MapValue;
use crate::bpf_commands::read_array;
use crate::map_access::{BpfMapError, map_error, take};
use crate::{CgroupDrops, Class, ClassDrops, DropReport, FilteredSyscalls, RequiredSyscalls};

/// The counter maps, and the maps that select which syscalls and processes to capture.
pub(super) struct BpfMaps {
    calls: Array<MapData, MapValue<CallRow>>,
    /// The index at which the active filters start in [`FilterMaps`].
    first_filter_index: u16,
    socketcalls: Array<MapData, u16>,
    with_environment: Array<MapData, u16>,
    ring_operations: Array<MapData, u16>,
    scope_tree: HashMap<MapData, u32, u8>,
    counters: PerCpuArray<MapData, MapValue<ClassCounters>>,
    cgroup_counters: HashMap<MapData, u64, MapValue<CgroupAccount>>,
    pub(super) filters: FilterMaps,
    cgroup_paths: CgroupPaths,
    /// The latest report. Its per-cgroup counts are reused until the total number of undelivered
    /// events changes.
    last_report: DropReport,
}

impl BpfMaps {
    pub(super) fn take(object: &mut Ebpf) -> Result<Self, BpfMapError> {
        Ok(Self {
            calls: take(object, "calls", Array::try_from)?,
            first_filter_index: 0,
            socketcalls: take(object, "socketcalls", Array::try_from)?,
            with_environment: take(object, "with_environment", Array::try_from)?,
            ring_operations: take(object, "ring_operations", Array::try_from)?,
            scope_tree: take(object, "scope_tree", HashMap::try_from)?,
            counters: take(object, "counters", PerCpuArray::try_from)?,
            cgroup_counters: take(object, "cgroup_accounts", HashMap::try_from)?,
            filters: FilterMaps::take(object)?,
            cgroup_paths: CgroupPaths::new(),
            last_report: DropReport::default(),
        })
    }

    /// Selects the syscalls to capture, skipping unchanged entries.
    pub(super) fn write_syscalls(
        &mut self,
        required: &RequiredSyscalls,
    ) -> Result<(), BpfMapError> {
        self.first_filter_index = self.filters.write(required.filters())?;
        self.write_entries(required).map(drop)
    }

    /// Restores entries modified by another process and returns how many there were.
    pub(super) fn restore_syscalls(
        &mut self,
        required: &RequiredSyscalls,
    ) -> Result<usize, BpfMapError> {
        let restored_filters = self.filters.restore(required.filters())?;
        let restored_entries = self.write_entries(required)?;
        Ok(restored_filters + restored_entries)
    }

    /// Writes the map entries that differ from `required`; returns how many were written.
    fn write_entries(&mut self, required: &RequiredSyscalls) -> Result<usize, BpfMapError> {
        let mut changed = 0;
        let stored = read_array(&self.calls).map_err(map_error("calls"))?;
        for (index, row) in (0_u32..).zip(required.rows(self.first_filter_index)) {
            if stored
                .get(index as usize)
                .is_none_or(|stored| stored.0 != row)
            {
                self.calls
                    .set(index, &MapValue(row), 0)
                    .map_err(map_error("calls"))?;
                changed += 1;
            }
        }

        changed += write_numbers(&mut self.socketcalls, required.socketcalls())
            .map_err(map_error("socketcalls"))?;
        changed += write_numbers(&mut self.ring_operations, required.ring_operations())
            .map_err(map_error("ring_operations"))?;
        let with_environment = [u16::from(required.has_environment())];
        changed += write_numbers(&mut self.with_environment, with_environment)
            .map_err(map_error("with_environment"))?;

        Ok(changed)
    }

    /// Adds processes to the captured process tree.
    pub(super) fn add_to_scope(&mut self, processes: &BTreeSet<u32>) -> Result<(), BpfMapError> {
        processes
            .iter()
            .try_for_each(|pid| self.scope_tree.insert(pid, &1, 0))
            .map_err(map_error("scope_tree"))
    }

    /// Returns how many times a standby program reran a program that the kernel had skipped.
    pub(super) fn reruns(&self) -> Result<u64, BpfMapError> {
        let cpus = self.counters.get(&0, 0).map_err(map_error("counters"))?;
        Ok(cpus.iter().map(|counters| counters.0.reruns).sum())
    }

    /// Reads the per-CPU counters and the counters for cgroups with drops.
    pub(super) fn drops(&mut self) -> Result<DropReport, BpfMapError> {
        let cpus = self.counters.get(&0, 0).map_err(map_error("counters"))?;
        let network_counters = self
            .counters
            .get(&NETWORK_COUNTERS_INDEX, 0)
            .map_err(map_error("counters"))?;
        let classes: Vec<_> = (0..)
            .zip(cpus.iter().zip(network_counters.iter()))
            .flat_map(|(cpu, (counters, network_counters))| {
                class_drops(cpu, &counters.0, &network_counters.0)
            })
            .collect();
        let untracked = cpus.iter().map(|counters| counters.0.untracked).sum();
        // `filtered` is indexed by the BPF programs' `FILTERED_*` constants.
        let filtered = FilteredSyscalls {
            values: cpus.iter().map(|counters| counters.0.filtered[0]).sum(),
            path: cpus.iter().map(|counters| counters.0.filtered[1]).sum(),
        };
        let mut report = DropReport {
            classes,
            untracked,
            unmeasured_connections: network_counters
                .iter()
                .map(|counters| counters.0.unmeasured_connections)
                .sum(),
            filtered,
            ..DropReport::default()
        };

        let has_new_drops = report.undelivered() != self.last_report.undelivered();
        report.cgroups = if has_new_drops {
            self.cgroup_drops()
        } else {
            std::mem::take(&mut self.last_report.cgroups)
        };
        self.last_report = report.clone();
        Ok(report)
    }

    /// Returns the cgroups with dropped events, including their paths. Skips any cgroup that the
    /// kernel evicts from the map during iteration.
    fn cgroup_drops(&mut self) -> Vec<CgroupDrops> {
        let entries = self.cgroup_counters.iter().filter_map(Result::ok);
        let mut drops: Vec<_> = entries
            .map(|(id, MapValue(counters))| CgroupDrops {
                id,
                path: None,
                dropped: counters.dropped.iter().sum(),
                rate_limited: counters.rate_limited,
            })
            .filter(|cgroup| cgroup.undelivered() > 0)
            .collect();

        self.cgroup_paths
            .resolve(drops.iter().map(|cgroup| cgroup.id));
        for cgroup in &mut drops {
            cgroup.path = self.cgroup_paths.get(cgroup.id);
        }
        drops
    }
}

/// Writes `numbers` to `map`, skipping unchanged entries, and returns how many were written.
fn write_numbers(
    map: &mut Array<MapData, u16>,
    numbers: impl IntoIterator<Item = u16>,
) -> Result<usize, MapError> {
    let mut changed = 0;
    let stored = read_array(map)?;
    for (index, number) in (0_u32..).zip(numbers) {
        if stored.get(index as usize) != Some(&number) {
            map.set(index, &number, 0)?;
            changed += 1;
        }
    }
    Ok(changed)
}

fn class_drops(
    cpu: u16,
    counters: &ClassCounters,
    network_counters: &ClassCounters,
) -> [ClassDrops; 3] {
    // Same order as the `CLASS_*` constants that index the counter arrays.
    let classes = [Class::Critical, Class::Normal, Class::Bulk];
    std::array::from_fn(|index| ClassDrops {
        class: classes[index],
        cpu,
        captured: counters.captured[index] + network_counters.captured[index],
        dropped: counters.dropped[index] + network_counters.dropped[index],
        rate_limited: if classes[index] == Class::Bulk {
            counters.rate_limited + network_counters.rate_limited
        } else {
            0
        },
    })
}
