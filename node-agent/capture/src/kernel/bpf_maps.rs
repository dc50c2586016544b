//! BPF maps that the agent and the BPF programs share.

use std::collections::BTreeSet;

use aya::Ebpf;
use aya::maps::{Array, HashMap, MapData, MapError, PerCpuArray};
use tiercel_ebpf::abi::{COUNTERS_OF_DNS, CallRow, CgroupAccount, ClassCounters};

use super::cgroups::CgroupNames;
use super::filter_maps::FilterMaps;
use super::map_value::MapValue;
use crate::map_access::{BpfMapError, failed, take};
use crate::{CgroupDrops, Class, ClassDrops, DropReport, FilteredSyscalls, RequiredSyscalls};

/// Maps that select the captured system calls and processes, and the counters.
pub(super) struct BpfMaps {
    calls: Array<MapData, MapValue<CallRow>>,
    /// Index of the first filter in [`FilterMaps`].
    first_filter: u16,
    socketcalls: Array<MapData, u16>,
    with_environment: Array<MapData, u16>,
    ring_operations: Array<MapData, u16>,
    scope_tree: HashMap<MapData, u32, u8>,
    counters: PerCpuArray<MapData, MapValue<ClassCounters>>,
    cgroup_counters: HashMap<MapData, u64, MapValue<CgroupAccount>>,
    pub(super) filters: FilterMaps,
    cgroup_names: CgroupNames,
    /// The latest report. The counters of the cgroups are read only if the totals have changed.
    last: DropReport,
}

impl BpfMaps {
    pub(super) fn take(programs: &mut Ebpf) -> Result<Self, BpfMapError> {
        Ok(Self {
            calls: take(programs, "calls", Array::try_from)?,
            first_filter: 0,
            socketcalls: take(programs, "socketcalls", Array::try_from)?,
            with_environment: take(programs, "with_environment", Array::try_from)?,
            ring_operations: take(programs, "ring_operations", Array::try_from)?,
            scope_tree: take(programs, "scope_tree", HashMap::try_from)?,
            counters: take(programs, "counters", PerCpuArray::try_from)?,
            cgroup_counters: take(programs, "cgroup_accounts", HashMap::try_from)?,
            filters: FilterMaps::take(programs)?,
            cgroup_names: CgroupNames::new(),
            last: DropReport::default(),
        })
    }

    /// Selects the system calls to capture. Entries that stay the same are not written.
    pub(super) fn write_syscalls(
        &mut self,
        required: &RequiredSyscalls,
    ) -> Result<(), BpfMapError> {
        self.first_filter = self.filters.write(required.filters())?;
        self.write_entries(required).map(drop)
    }

    /// Restores entries that another process has modified; returns their number.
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
        for (index, row) in (0..).zip(required.rows(self.first_filter)) {
            let present = self.calls.get(&index, 0).map_err(failed("calls"))?;
            if present.0 != row {
                self.calls
                    .set(index, MapValue(row), 0)
                    .map_err(failed("calls"))?;
                changed += 1;
            }
        }

        changed += write_numbers(&mut self.socketcalls, required.socketcalls())
            .map_err(failed("socketcalls"))?;
        changed += write_numbers(&mut self.ring_operations, required.ring_operations())
            .map_err(failed("ring_operations"))?;
        let with_environment = [u16::from(required.has_environment())];
        changed += write_numbers(&mut self.with_environment, with_environment)
            .map_err(failed("with_environment"))?;

        Ok(changed)
    }

    /// Adds processes to the captured process tree.
    pub(super) fn add_to_scope(&mut self, processes: &BTreeSet<u32>) -> Result<(), BpfMapError> {
        processes
            .iter()
            .try_for_each(|pid| self.scope_tree.insert(pid, 1, 0))
            .map_err(failed("scope_tree"))
    }

    /// Returns how many skipped runs the standbys have made up for.
    pub(super) fn reruns(&self) -> Result<u64, BpfMapError> {
        let cpus = self.counters.get(&0, 0).map_err(failed("counters"))?;
        Ok(cpus.iter().map(|counters| counters.0.reruns).sum())
    }

    /// Reads the counters of all CPUs, and of the cgroups that caused drops.
    pub(super) fn drops(&mut self) -> Result<DropReport, BpfMapError> {
        // Each entry of the map has a value for each CPU. The second 0 means no flags.
        let cpus = self.counters.get(&0, 0).map_err(failed("counters"))?;
        let of_dns = self
            .counters
            .get(&COUNTERS_OF_DNS, 0)
            .map_err(failed("counters"))?;
        let classes: Vec<_> = (0..)
            .zip(cpus.iter().zip(of_dns.iter()))
            .flat_map(|(cpu, (counters, of_dns))| class_drops(cpu, &counters.0, &of_dns.0))
            .collect();
        let untracked = cpus.iter().map(|counters| counters.0.untracked).sum();
        // The array `filtered` is indexed by the `FILTERED_*` constants of the BPF programs.
        let filtered = FilteredSyscalls {
            values: cpus.iter().map(|counters| counters.0.filtered[0]).sum(),
            path: cpus.iter().map(|counters| counters.0.filtered[1]).sum(),
        };
        let mut report = DropReport {
            classes,
            untracked,
            filtered,
            ..DropReport::default()
        };

        // The counters of the cgroups are read again only if there are new drops.
        let has_new_drops = report.undelivered() != self.last.undelivered();
        report.cgroups = if has_new_drops {
            self.cgroup_drops()
        } else {
            std::mem::take(&mut self.last.cgroups)
        };
        self.last = report.clone();
        Ok(report)
    }

    /// Returns the cgroups that have dropped events, with their paths. A cgroup that the kernel
    /// evicts from the map while the map is being read is left out.
    fn cgroup_drops(&mut self) -> Vec<CgroupDrops> {
        let accounts = self.cgroup_counters.iter().filter_map(Result::ok);
        let mut drops: Vec<_> = accounts
            .map(|(id, MapValue(account))| CgroupDrops {
                id,
                path: None,
                dropped: account.dropped.iter().sum(),
                rate_limited: account.rate_limited,
            })
            .filter(|row| row.undelivered() > 0)
            .collect();

        self.cgroup_names.look_up(drops.iter().map(|row| row.id));
        for row in &mut drops {
            row.path = self.cgroup_names.path_of(row.id);
        }
        drops
    }
}

/// Writes the numbers that differ from the entries of `map`; returns how many were written.
fn write_numbers(
    map: &mut Array<MapData, u16>,
    numbers: impl IntoIterator<Item = u16>,
) -> Result<usize, MapError> {
    let mut changed = 0;
    for (index, number) in (0..).zip(numbers) {
        if map.get(&index, 0)? != number {
            map.set(index, number, 0)?;
            changed += 1;
        }
    }
    Ok(changed)
}

fn class_drops(cpu: u16, counters: &ClassCounters, of_dns: &ClassCounters) -> [ClassDrops; 3] {
    // The arrays of counters are indexed by the `CLASS_*` constants, which have this order.
    let classes = [Class::Critical, Class::Normal, Class::Bulk];
    std::array::from_fn(|index| ClassDrops {
        class: classes[index],
        cpu,
        captured: counters.captured[index] + of_dns.captured[index],
        dropped: counters.dropped[index] + of_dns.dropped[index],
        rate_limited: if classes[index] == Class::Bulk {
            counters.rate_limited + of_dns.rate_limited
        } else {
            0
        },
    })
}
