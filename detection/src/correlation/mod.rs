//! Correlations: sequences and thresholds over several events.
//!
//! The engine tests the conditions of the steps together with the rules. A [`Correlator`] gets the hits in the order of their
//! events, and keeps the partial matches.

mod correlator;
mod memory;

use std::fmt::Write as _;
use std::time::Duration;

pub use correlator::CorrelationCounters;
pub(crate) use correlator::{Correlator, Eviction, Match};
use tiercel_alert::Text;

use crate::event::EventSource;
use crate::field::FieldRef;

/// Default limit for the state of all correlations: about 20,000 partial matches.
pub const MEMORY_BYTES: usize = 8 << 20;

/// The fields that every alert of a correlation has.
pub(crate) const COUNT: &str = "correlation.count";
pub(crate) const DURATION: &str = "correlation.duration";
pub(crate) const STEPS: &str = "correlation.steps";

/// How the events of a correlation belong together. State is kept across a reload if this stays equal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Correlation {
    pub(crate) name: Text,
    pub(crate) source: EventSource,
    /// The longest time from the first event to the last one, inclusive.
    pub(crate) within: Duration,
    pub(crate) is_ordered: bool,
    pub(crate) steps: Vec<Step>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Step {
    /// In canonical form, including exceptions, lists and macros.
    pub(crate) condition: String,
    /// The fields of its key.
    pub(crate) by: Vec<FieldRef>,
    /// How many events it needs, or how many values of `distinct`.
    pub(crate) count: Option<usize>,
    pub(crate) distinct: Vec<FieldRef>,
    /// The fields that the output takes from its event, with their names there (`step1.fd.name`).
    pub(crate) stored: Vec<(Text, FieldRef)>,
}

/// An event has matched the condition of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hit {
    /// Index in the rule set.
    pub(crate) rule: usize,
    pub(crate) step: usize,
    /// The name of the file that matched: 0 for the path that the program passed, then its aliases.
    pub(crate) name: usize,
}

impl Correlation {
    /// Describes the steps for people, with these texts as their conditions.
    pub(crate) fn describe<'a>(&self, conditions: impl Iterator<Item = &'a str>) -> String {
        let order = if self.is_ordered {
            ""
        } else {
            ", in any order"
        };
        let within = jiff::SignedDuration::try_from(self.within).unwrap_or_default();
        let mut text = format!("within {within:#}{order}");
        let list = |fields: &[FieldRef]| {
            fields
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(", ")
        };
        for ((number, step), condition) in (1..).zip(&self.steps).zip(conditions) {
            let count = match step.count {
                Some(count) if step.distinct.is_empty() => format!(", {count} events"),
                Some(count) => format!(", {count} distinct [{}]", list(&step.distinct)),
                None => String::new(),
            };
            write!(
                text,
                "\nstep {number} by [{}]{count}:\n  {condition}",
                list(&step.by)
            )
            .expect("writing to a string does not fail");
        }
        text
    }
}

#[cfg(test)]
mod tests;
