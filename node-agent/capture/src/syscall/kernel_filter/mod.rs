//! Kernel filters, which discard syscalls that no rule can match before an event is captured.
//!
//! Detection derives a filter for each event type from the rules
//! ([`tiercel_detection::kernel_filter`]). This module compiles those filters into lookup tables
//! for the BPF programs (`value_filter.h`, `path_filter.h`). The tables have one entry per argument
//! or result value, with bits for each alternative in the condition. A syscall is discarded only if
//! it can't match any rule and doesn't change state that the agent tracks.

mod compile;
mod trigrams;

use tiercel_alert::Text;
use tiercel_detection::RuleSet;
use tiercel_detection::field::FieldId;
use tiercel_ebpf::abi::{PathTrigrams, TRIGRAMS_MAX, VALUE_FILTERS_MAX, ValueFilter};

use super::call::Call;

/// The filters for the captured syscalls.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SyscallFilters {
    /// The system call numbers, in the same order as `filters`.
    numbers: Vec<u16>,
    filters: Vec<ValueFilter>,
    /// Deduplicated trigram tables. Related syscalls usually share one.
    trigrams: Vec<Box<PathTrigrams>>,
    /// Literal paths from the rules. The files at these paths must be recognized even when accessed
    /// under another name.
    paths: Vec<Text>,
}

impl SyscallFilters {
    /// Builds filters for the given syscalls. Once the maps are full, the remaining syscalls are
    /// left unfiltered.
    pub(crate) fn new<'a>(calls: impl Iterator<Item = &'a Call>, rules: &RuleSet) -> Self {
        let kind_filters = rules.value_filters();
        let calls: Vec<&Call> = calls.collect();

        // If a rule tests whether a socket's name changed, `connect` events depend on earlier calls
        // on that socket.
        let tracks_sockets = calls.iter().any(|call| compile::uses_socket_state(call))
            || rules.uses_field(|field| field == FieldId::FdNameChanged);

        let mut result = Self {
            paths: rules.literal_paths().into_iter().collect(),
            ..Self::default()
        };
        for call in calls {
            if let Some((filter, trigrams)) =
                compile::compile(call, kind_filters.for_kind(call.kind), tracks_sockets)
            {
                result.add(call.number, filter, trigrams);
            }
        }
        result
    }

    /// Returns a copy with only the paths. They are needed even without filtering, because events
    /// for their files get reserved ring buffer space.
    pub(crate) fn only_paths(&self) -> Self {
        Self {
            paths: self.paths.clone(),
            ..Self::default()
        }
    }

    fn add(&mut self, number: u16, mut filter: ValueFilter, trigrams: Option<Box<PathTrigrams>>) {
        if let Some(trigrams) = trigrams {
            let existing = self.trigrams.iter().position(|known| *known == trigrams);
            let index = existing.unwrap_or_else(|| {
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

    /// Returns the index of a syscall's filter.
    pub(crate) fn index_of(&self, number: u16) -> Option<u16> {
        self.numbers
            .iter()
            .position(|candidate| *candidate == number)
            .and_then(|index| u16::try_from(index).ok())
    }

    /// Returns the filters with `trigram_offset` added to their trigram table indices.
    pub(crate) fn filters(&self, trigram_offset: u16) -> impl Iterator<Item = ValueFilter> {
        self.filters.iter().copied().map(move |mut filter| {
            // 0 means that the filter has no trigrams.
            if filter.trigrams != 0 {
                filter.trigrams += trigram_offset;
            }
            filter
        })
    }

    pub(crate) fn trigrams(&self) -> &[Box<PathTrigrams>] {
        &self.trigrams
    }

    /// Returns the literal paths from the rules.
    pub(crate) fn paths(&self) -> &[Text] {
        &self.paths
    }
}
