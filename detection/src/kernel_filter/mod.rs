//! Kernel filters: cheap tests, one set per event kind, that let the BPF programs discard events
//! that no rule can match.
//!
//! A filter accepts a superset of the matching events. Anything the kernel can't test (process
//! names, container metadata, ancestors) is assumed to match, as are unknown values. Capture
//! backends skip tests that they don't support. See [`PathSubject`] for when it is safe to filter
//! by path.

mod kernel_test;
mod patterns;
mod ranges;
mod terms;

pub use kernel_test::{DESCRIPTOR_KINDS, KernelTest, PROTOCOLS, PathSubject, Quantity};
pub use patterns::PathPatterns;
pub use ranges::Ranges;
pub use terms::Term;
pub(crate) use terms::Terms;

use crate::event::{Event, EventKind};

/// The filter for one event kind, as a list of alternatives ([`Term`]s). An event passes the filter
/// if it passes every test in at least one term.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KindFilter {
    terms: Vec<Term>,
}

impl KindFilter {
    pub(crate) fn new(terms: Terms) -> Self {
        let terms = if terms.0.len() > terms::TERMS_MAX {
            Terms::all()
        } else {
            terms
        };
        Self { terms: terms.0 }
    }

    /// Returns whether any rule could match the event.
    pub fn passes(&self, event: &Event) -> bool {
        self.terms
            .iter()
            .any(|term| !term.tests().iter().any(|test| test.rejects(event)))
    }

    /// Returns whether the filter accepts every event.
    pub fn passes_all(&self) -> bool {
        self.terms.iter().any(|term| term.tests().is_empty())
    }

    /// Returns whether the filter rejects every event because no rule uses this kind.
    pub fn passes_none(&self) -> bool {
        self.terms.is_empty()
    }

    pub fn terms(&self) -> &[Term] {
        &self.terms
    }
}

/// The kernel filters on event values, such as arguments and results. There is one filter per event
/// kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValueFilters(pub(crate) Vec<KindFilter>);

impl ValueFilters {
    pub fn for_kind(&self, kind: EventKind) -> &KindFilter {
        &self.0[kind.index()]
    }

    /// Returns whether any rule could match the event.
    pub fn passes(&self, event: &Event) -> bool {
        self.for_kind(event.kind).passes(event)
    }
}

#[cfg(test)]
mod tests;
