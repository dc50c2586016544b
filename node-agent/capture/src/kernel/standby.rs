//! Standby programs, which make up for the runs of a main program that the kernel skips.
//!
//! `preemption.h` of the BPF programs explains why the kernel skips runs, and how standbys work.
//! This module attaches them, and counts the events that are lost in spite of them.

use std::collections::BTreeSet;

use anyhow::Context as _;
use aya::maps::ProgramArray;
use aya::programs::tp_btf::BtfTracePointLinkId;
use aya::programs::{BtfTracePoint, ProgramError};
use aya::{Btf, Ebpf};
use aya_obj::btf::BtfKind;

use super::freeze::freeze_map;
use super::kernel_support::has_type;
use super::loader::find;

/// `STANDBYS` of `preemption.h`.
const STANDBYS: usize = 3;

/// The kinds of tracepoints whose programs a kernel can preempt.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Preemptible {
    pub(super) ordinary: bool,
    pub(super) syscalls: bool,
}

impl Preemptible {
    /// Finds out which programs this kernel can preempt, by looking in its BTF for names that Linux
    /// 7.0 and 7.2 have added. If a preemptible kernel is not recognised, the runs that it skips
    /// still count as dropped events.
    pub(super) fn of(btf: &Btf) -> Self {
        // Since 7.0, tracepoints are protected by SRCU. Kernels up to 6.12 have the same variable
        // for another use, but they lack the function `bpf_local_irq_save`.
        let uses_srcu = has_type(btf, "tracepoint_srcu_srcu_data", BtfKind::Var)
            && has_type(btf, "bpf_local_irq_save", BtfKind::Func);
        // Since 7.2, programs on the tracepoints of system calls may sleep.
        let syscalls = has_type(btf, "trace_call_bpf_faultable", BtfKind::Func);

        Self {
            ordinary: uses_srcu || syscalls,
            syscalls,
        }
    }

    /// Returns the value of `config_preemptible` in `preemption.h`.
    pub(super) fn bits(self) -> u32 {
        u32::from(self.ordinary) | u32::from(self.syscalls) << 1
    }
}

/// Returns the name of the map through which standbys call this main program.
pub(super) fn slot_of(main: &str) -> String {
    format!("{main}_slot")
}

/// Returns the names of the standbys of a main program, in the order in which they must run.
fn names(main: &str) -> impl Iterator<Item = String> {
    (1..=STANDBYS).map(move |number| format!("{main}_{number}"))
}

/// Loads the standbys of a loaded main program, unless they are loaded already.
pub(super) fn load(
    object: &mut Ebpf,
    main: &str,
    tracepoint: &str,
    btf: &Btf,
) -> anyhow::Result<()> {
    let mut missing = Vec::new();
    for name in names(main) {
        if find::<BtfTracePoint>(object, &name)?.fd().is_err() {
            missing.push(name);
        }
    }
    if missing.is_empty() {
        return Ok(());
    }

    // The slot is frozen, so that no other process can remove or replace the main program.
    let program = find::<BtfTracePoint>(object, main)?.fd()?.try_clone()?;
    let slot_name = slot_of(main);
    let slot = object.map_mut(&slot_name).context("the slot is missing")?;
    ProgramArray::try_from(&mut *slot)?.set(0, &program, 0)?;
    freeze_map(&slot_name, slot)?;

    for name in missing {
        find::<BtfTracePoint>(object, &name)?.load(tracepoint, btf)?;
    }
    Ok(())
}

/// The attached standbys of one hook, each with the name of its program.
///
/// The kernel runs the programs of a tracepoint in the order in which they were attached. So the
/// standbys must be attached after their main program, and again whenever that is attached again.
/// Otherwise events would be recorded twice.
#[derive(Debug, Default)]
pub(super) struct Standbys(Vec<(String, BtfTracePointLinkId)>);

impl Standbys {
    /// Attaches the loaded standbys of a main program.
    pub(super) fn attach(&mut self, object: &mut Ebpf, main: &str) -> Result<(), ProgramError> {
        for name in names(main) {
            let link = find::<BtfTracePoint>(object, &name)?.attach()?;
            self.0.push((name, link));
        }
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether all standbys are among the programs with these IDs.
    pub(super) fn are_among(&self, object: &Ebpf, attached: &BTreeSet<u32>) -> bool {
        self.0
            .iter()
            .all(|(name, _)| is_among(object, name, attached))
    }

    /// Detaches the standbys. `attached` has the IDs of the programs that still have a link. The
    /// link of any other standby was closed by another process, and its file descriptor may
    /// already refer to another file, so it must not be closed again.
    pub(super) fn detach(
        &mut self,
        object: &mut Ebpf,
        attached: &BTreeSet<u32>,
    ) -> Result<(), ProgramError> {
        while let Some((name, link)) = self.0.pop() {
            let is_open = is_among(object, &name, attached);
            let link = find::<BtfTracePoint>(object, &name)?.take_link(link)?;
            if !is_open {
                std::mem::forget(link);
            }
        }
        Ok(())
    }
}

/// Returns whether the program with this name is among the programs with these IDs.
pub(super) fn is_among(object: &Ebpf, name: &str, ids: &BTreeSet<u32>) -> bool {
    let info = object.program(name).and_then(|program| program.info().ok());
    info.is_some_and(|info| ids.contains(&info.id()))
}

/// The number of readings in a row that must show a loss before it counts.
const READINGS: usize = 3;

/// Counts the runs of main programs that the kernel has skipped and no standby has made up for.
///
/// A task can be preempted after its main program was skipped and before a standby runs. Its event
/// is then only late. So a difference between the two counts is a loss only if it lasts.
#[derive(Debug, Default)]
pub(super) struct LostRuns {
    latest_differences: [u64; READINGS],
    total: u64,
}

impl LostRuns {
    /// Takes the totals of skipped runs and of reruns, and returns the total of lost runs. `skipped`
    /// must have been read first, so that runs between the two readings do not look lost.
    pub(super) fn update(&mut self, skipped: u64, reruns: u64) -> u64 {
        self.latest_differences.rotate_left(1);
        self.latest_differences[READINGS - 1] = skipped.saturating_sub(reruns);

        let lasting = self.latest_differences.into_iter().min().unwrap_or(0);
        self.total = self.total.max(lasting);
        self.total
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the lost runs after each reading of skipped runs and reruns.
    fn lost<const N: usize>(readings: [(u64, u64); N]) -> [u64; N] {
        let mut runs = LostRuns::default();
        readings.map(|(skipped, reruns)| runs.update(skipped, reruns))
    }

    #[test]
    fn late_reruns_are_no_loss() {
        assert_eq!(lost([(5, 4), (9, 8), (9, 9), (12, 13)]), [0; 4]);
    }

    #[test]
    fn lasting_difference_is_a_loss_that_never_shrinks() {
        assert_eq!(lost([(5, 3), (9, 6), (9, 7), (20, 19)]), [0, 0, 2, 2]);
    }
}
