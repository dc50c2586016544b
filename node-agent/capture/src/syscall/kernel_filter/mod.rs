//! Kernel filters, which discard syscalls that no rule can match before an event is captured.
//!
//! [`tiercel_detection::kernel_filter`] derives a filter for each event type from the rules. This
//! module compiles those filters into lookup tables, in which the BPF programs (`value_filter.h`,
//! `path_filter.h`) look up a syscall's arguments and result. Paths are looked up by their trigrams
//! (three-byte substrings). See the `compile` module for the table format.
//!
//! A syscall is discarded only if it can't match any rule and doesn't change state that the agent
//! tracks.

mod compile;
mod trigrams;

use tiercel_alert::Text;
use tiercel_detection::RuleSet;
use tiercel_detection::event::KindSet;
use tiercel_detection::field::FieldId;
use tiercel_ebpf::abi::{PathTrigrams, TRIGRAMS_MAX, VALUE_FILTERS_MAX, ValueFilter};

use super::call::Call;

/// The filters for the captured syscalls.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SyscallFilters {
    /// The syscall that each entry in `filters` applies to.
    syscall_numbers: Vec<u16>,
    filters: Vec<ValueFilter>,
    /// Deduplicated trigram tables. Related syscalls usually share one.
    trigram_tables: Vec<Box<PathTrigrams>>,
    /// Literal paths from the rules. The files at these paths must be recognized even when accessed
    /// under another name.
    literal_paths: Vec<Text>,
}

impl SyscallFilters {
    /// Builds filters for the given syscalls. If the filters don't all fit in the BPF maps, the
    /// remaining syscalls are left unfiltered. The open calls in `writes` always pass if they open a
    /// file for writing.
    pub(crate) fn new<'a>(
        calls: impl Iterator<Item = &'a Call>,
        rules: &RuleSet,
        writes: KindSet,
    ) -> Self {
        let kind_filters = rules.value_filters();
        let calls: Vec<&Call> = calls.collect();

        // The agent must track socket state if any of these syscalls' events depend on it, or if a
        // rule uses `fd.name_changed`, which makes `connect` events depend on it too.
        let tracks_sockets = calls.iter().any(|call| compile::uses_socket_state(call))
            || rules.uses_field(|field| field == FieldId::FdNameChanged);

        let mut result = Self {
            literal_paths: rules.literal_paths().into_iter().collect(),
            ..Self::default()
        };
        for call in calls {
            if let Some((filter, trigrams)) = compile::compile(
                call,
                kind_filters.for_kind(call.kind),
                writes.contains(call.kind),
                tracks_sockets,
            ) {
                result.add(call.number, filter, trigrams);
            }
        }
        result
    }

    /// Returns a copy that keeps the literal paths but has no filters. The paths are needed even
    /// without filtering, because ring buffer space is reserved for events on those files.
    pub(crate) fn without_filters(&self) -> Self {
        Self {
            literal_paths: self.literal_paths.clone(),
            ..Self::default()
        }
    }

    fn add(&mut self, number: u16, mut filter: ValueFilter, trigrams: Option<Box<PathTrigrams>>) {
        if let Some(trigrams) = trigrams {
            let existing = self
                .trigram_tables
                .iter()
                .position(|known| *known == trigrams);
            let index = existing.unwrap_or_else(|| {
                self.trigram_tables.push(trigrams);
                self.trigram_tables.len() - 1
            });
            filter.trigrams = u16::try_from(index + 1).unwrap_or_default();
        }

        // The filters must fit into half of each BPF map. The other half is for the next reload.
        if self.filters.len() < VALUE_FILTERS_MAX as usize / 2
            && self.trigram_tables.len() <= TRIGRAMS_MAX as usize / 2
        {
            self.syscall_numbers.push(number);
            self.filters.push(filter);
        }
    }

    /// Returns the index of a syscall's filter.
    pub(crate) fn index_of(&self, number: u16) -> Option<u16> {
        self.syscall_numbers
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

    pub(crate) fn trigram_tables(&self) -> &[Box<PathTrigrams>] {
        &self.trigram_tables
    }

    /// Returns the literal paths from the rules.
    pub(crate) fn literal_paths(&self) -> &[Text] {
        &self.literal_paths
    }
}
