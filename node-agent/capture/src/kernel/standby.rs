//! Standby programs, which rerun a hook's main BPF program when the kernel skips it.
//!
//! See `preemption.h` for why the kernel skips runs and how standbys work. This module attaches the
//! standbys and counts the events that are still lost.

use std::collections::BTreeSet;

use anyhow::Context as _;
use aya::maps::ProgramArray;
use aya::programs::tp_btf::BtfTracePointLinkId;
use aya::programs::{BtfTracePoint, ProgramError};
use aya::{Btf, Ebpf};

use super::freeze::freeze_map;
use super::loader::find_program;

/// The number of standbys per main program. Must match `STANDBYS` in `preemption.h`.
const STANDBYS: usize = 3;

/// Returns the name of the map through which standbys call `main`.
pub(super) fn slot_map_name(main: &str) -> String {
    format!("{main}_slot")
}

/// Returns the names of a main program's standbys, in the order they must run.
fn names(main: &str) -> impl Iterator<Item = String> {
    (1..=STANDBYS).map(move |number| format!("{main}_{number}"))
}

/// Loads any missing standbys for a main program that is already loaded.
pub(super) fn load(
    object: &mut Ebpf,
    main: &str,
    tracepoint: &str,
    btf: &Btf,
) -> anyhow::Result<()> {
    let mut missing = Vec::new();
    for name in names(main) {
        if find_program::<BtfTracePoint>(object, &name)?.fd().is_err() {
            missing.push(name);
        }
    }
    if missing.is_empty() {
        return Ok(());
    }

    // Store the main program in its slot map, then freeze the map so that no other process can
    // remove or replace the program.
    let program = find_program::<BtfTracePoint>(object, main)?
        .fd()?
        .try_clone()?;
    let slot_name = slot_map_name(main);
    let slot = object
        .map_mut(&slot_name)
        .context("the standby slot map is missing")?;
    ProgramArray::try_from(&mut *slot)?.set(0, &program, 0)?;
    freeze_map(&slot_name, slot)?;

    for name in missing {
        find_program::<BtfTracePoint>(object, &name)?.load(tracepoint, btf)?;
    }
    Ok(())
}

/// One hook's attached standbys, with their program names.
///
/// The kernel runs a tracepoint's programs in attach order, and a standby that ran before its main
/// program would record events twice. Standbys must therefore be attached after their main program,
/// and reattached whenever the main program is reattached.
#[derive(Debug, Default)]
pub(super) struct Standbys(Vec<(String, BtfTracePointLinkId)>);

impl Standbys {
    /// Attaches a main program's standbys, which must already be loaded.
    pub(super) fn attach(&mut self, object: &mut Ebpf, main: &str) -> Result<(), ProgramError> {
        for name in names(main) {
            let link = find_program::<BtfTracePoint>(object, &name)?.attach()?;
            self.0.push((name, link));
        }
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether every standby's program ID is in `attached`.
    pub(super) fn all_attached(&self, object: &Ebpf, attached: &BTreeSet<u32>) -> bool {
        self.0
            .iter()
            .all(|(name, _)| is_program_attached(object, name, attached))
    }

    /// Detaches the standbys. `attached` holds the IDs of the programs that still have a link. Any
    /// other standby's link was closed by another process and must not be closed again, because its
    /// file descriptor may have been reused.
    pub(super) fn detach(
        &mut self,
        object: &mut Ebpf,
        attached: &BTreeSet<u32>,
    ) -> Result<(), ProgramError> {
        while let Some((name, link)) = self.0.pop() {
            let is_open = is_program_attached(object, &name, attached);
            let link = find_program::<BtfTracePoint>(object, &name)?.take_link(link)?;
            if !is_open {
                std::mem::forget(link);
            }
        }
        Ok(())
    }
}

/// Returns whether the named program's ID is in `attached_ids`.
pub(super) fn is_program_attached(object: &Ebpf, name: &str, attached_ids: &BTreeSet<u32>) -> bool {
    let info = object.program(name).and_then(|program| program.info().ok());
    info.is_some_and(|info| attached_ids.contains(&info.id()))
}

/// How many consecutive counter readings must show a loss before it is counted.
const READINGS_TO_CONFIRM: usize = 3;

/// Counts main program runs that the kernel skipped and no standby recovered.
///
/// A task can be preempted between the skipped run and the standby, in which case its event is
/// merely late. A gap between the skip count and the rerun count is therefore a loss only if it
/// persists.
#[derive(Debug, Default)]
pub(super) struct LostRuns {
    recent_gaps: [u64; READINGS_TO_CONFIRM],
    total: u64,
}

impl LostRuns {
    /// Takes the cumulative skip and rerun counts and returns the total number of lost runs.
    /// Callers must read `skipped` before `reruns`, so that a run skipped between the two reads
    /// doesn't appear lost.
    pub(super) fn update(&mut self, skipped: u64, reruns: u64) -> u64 {
        self.recent_gaps.rotate_left(1);
        self.recent_gaps[READINGS_TO_CONFIRM - 1] = skipped.saturating_sub(reruns);

        let persistent_gap = self.recent_gaps.into_iter().min().unwrap_or(0);
        self.total = self.total.max(persistent_gap);
        self.total
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the lost run count after each `(skipped, reruns)` reading.
    fn lost_counts<const N: usize>(readings: [(u64, u64); N]) -> [u64; N] {
        let mut runs = LostRuns::default();
        readings.map(|(skipped, reruns)| runs.update(skipped, reruns))
    }

    #[test]
    fn late_reruns_are_not_lost() {
        assert_eq!(lost_counts([(5, 4), (9, 8), (9, 9), (12, 13)]), [0; 4]);
    }

    #[test]
    fn persistent_gap_counts_as_permanent_loss() {
        assert_eq!(
            lost_counts([(5, 3), (9, 6), (9, 7), (20, 19)]),
            [0, 0, 2, 2]
        );
    }
}
