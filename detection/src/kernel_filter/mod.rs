//! Kernel filters: for each kind of event, tests of a few values that the BPF programs can perform
//! cheaply. They reject only events that no rule can match.
//!
//! A filter accepts a superset of the matching events. Parts of conditions about other values
//! (process names, containers, ancestors) and tests of unknown values count as true. A back end
//! that does not support a test omits it. See [`PathSubject`] for the conditions under which events
//! may be filtered by path.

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

/// The filter for one kind of event: one of its terms must be true.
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

    /// Returns whether a rule may match the event.
    pub fn passes(&self, event: &Event) -> bool {
        self.terms
            .iter()
            .any(|term| !term.tests().iter().any(|test| test.rejects(event)))
    }

    /// Returns whether the filter accepts every event.
    pub fn passes_all(&self) -> bool {
        self.terms.iter().any(|term| term.tests().is_empty())
    }

    /// Returns whether the filter accepts no event, because no rule uses this kind.
    pub fn passes_none(&self) -> bool {
        self.terms.is_empty()
    }

    pub fn terms(&self) -> &[Term] {
        &self.terms
    }
}

/// The filter for each kind of event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValueFilters(pub(crate) Vec<KindFilter>);

impl ValueFilters {
    pub fn of(&self, kind: EventKind) -> &KindFilter {
        &self.0[kind.index()]
    }

    /// Returns whether a rule may match the event.
    pub fn passes(&self, event: &Event) -> bool {
        self.of(event.kind).passes(event)
    }
}

#[cfg(test)]
mod tests;
