//! Kernel filters: they exclude system calls that no rule can match, before an event is captured.
//!
//! Detection derives filters of event types from the rules ([`tiercel_detection::kernel_filter`]).
//! This module converts them into lookup tables for the BPF programs (`value_filter.h`,
//! `path_filter.h`): one entry for each value of a system call, with bits for each alternative of
//! the condition. A system call is excluded only if it cannot match any rule and does not change
//! state that the agent tracks.

mod compile;
mod trigrams;

use tiercel_alert::Text;
use tiercel_detection::RuleSet;
use tiercel_detection::field::FieldId;
use tiercel_ebpf::abi::{PathTrigrams, TRIGRAMS_MAX, VALUE_FILTERS_MAX, ValueFilter};

use super::call::Call;

/// Filters of the captured system calls, by index.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SyscallFilters {
    /// The system call numbers, in the same order as `filters`.
    numbers: Vec<u16>,
    filters: Vec<ValueFilter>,
    /// The distinct tables of trigrams. Related system calls usually share one table.
    trigrams: Vec<Box<PathTrigrams>>,
    /// Paths in rules whose files must be recognised under any name.
    paths: Vec<Text>,
}

impl SyscallFilters {
    /// Builds the filters of the given system calls. If the maps are full, a system call has no
    /// filter.
    pub(crate) fn new<'a>(calls: impl Iterator<Item = &'a Call>, rules: &RuleSet) -> Self {
        let of_kinds = rules.value_filters();
        let calls: Vec<&Call> = calls.collect();

        // The event of `connect` depends on earlier calls on the socket if a rule tests whether its
        // name has changed.
        let tracks_sockets = calls.iter().any(|call| compile::uses_socket_state(call))
            || rules.reads(|field| field == FieldId::FdNameChanged);

        let mut all = Self {
            paths: rules.literal_paths().into_iter().collect(),
            ..Self::default()
        };
        for call in calls {
            if let Some((filter, trigrams)) =
                compile::compile(call, of_kinds.of(call.kind), tracks_sockets)
            {
                all.add(call.number, filter, trigrams);
            }
        }
        all
    }

    /// Returns a copy with the paths but without filters. The paths are needed even without
    /// filtering, because events about their files have reserved space in the ring buffers.
    pub(crate) fn only_paths(&self) -> Self {
        Self {
            paths: self.paths.clone(),
            ..Self::default()
        }
    }

    fn add(&mut self, number: u16, mut filter: ValueFilter, trigrams: Option<Box<PathTrigrams>>) {
        if let Some(trigrams) = trigrams {
            let known = self.trigrams.iter().position(|known| *known == trigrams);
            let index = known.unwrap_or_else(|| {
                self.trigrams.push(trigrams);
                self.trigrams.len() - 1
            });
            filter.trigrams = u16::try_from(index + 1).unwrap_or_default();
        }

        // The filters must fit into half of each BPF map. The other half is for the next reload.
        if self.filters.len() < VALUE_FILTERS_MAX as usize / 2
            && self.trigrams.len() <= TRIGRAMS_MAX as usize / 2
        {
            self.numbers.push(number);
            self.filters.push(filter);
        }
    }

    /// Returns the index of the filter of a system call.
    pub(crate) fn index_of(&self, number: u16) -> Option<u16> {
        self.numbers
            .iter()
            .position(|known| *known == number)
            .and_then(|index| u16::try_from(index).ok())
    }

    /// Returns the filters; the indices of their trigrams start at `first_trigrams`.
    pub(crate) fn filters(&self, first_trigrams: u16) -> impl Iterator<Item = ValueFilter> {
        self.filters.iter().copied().map(move |mut filter| {
            // 0 means that the filter has no trigrams.
            if filter.trigrams != 0 {
                filter.trigrams += first_trigrams;
            }
            filter
        })
    }

    pub(crate) fn trigrams(&self) -> &[Box<PathTrigrams>] {
        &self.trigrams
    }

    /// Returns the paths whose files must be recognised under any name.
    pub(crate) fn paths(&self) -> &[Text] {
        &self.paths
    }
}
