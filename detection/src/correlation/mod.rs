//! Correlations: sequences and thresholds over several events.
//!
//! The engine tests the conditions of the steps together with the rules. A [`Correlator`] gets the
//! hits in the order of their events, and keeps the partial matches.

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

/// The names of the fields that every alert of a correlation has.
pub(crate) const COUNT: &str = "correlation.count";
pub(crate) const DURATION: &str = "correlation.duration";
pub(crate) const STEPS: &str = "correlation.steps";

/// The definition of a correlation: its steps, and how their events belong together. The partial
/// matches of a correlation survive a reload of the rules if this definition stays equal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Correlation {
    pub(crate) name: Text,
    pub(crate) source: EventSource,
    /// The longest time from the first event to the last one, inclusive.
    pub(crate) within: Duration,
    pub(crate) is_ordered: bool,
    pub(crate) steps: Vec<Step>,
}

/// One step of a correlation: the events that it matches, and what is kept of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Step {
    /// The condition in canonical form, including exceptions, lists and macros.
    pub(crate) condition: String,
    /// The fields whose values are the key of an event. Events with equal keys belong together.
    pub(crate) by: Vec<FieldRef>,
    /// How many events the step needs. With `distinct`, how many different values it needs.
    pub(crate) count: Option<usize>,
    pub(crate) distinct: Vec<FieldRef>,
    /// The fields that the alert takes from the event of this step, each with its name in the
    /// output (`step1.fd.name`).
    pub(crate) stored: Vec<(Text, FieldRef)>,
}

/// An event has matched the condition of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hit {
    /// The index of the correlation in the rule set.
    pub(crate) rule: usize,
    pub(crate) step: usize,
    /// Which name of the event's file matched. 0 is the path that the program passed. Higher
    /// numbers are other names of the same file, such as the target of a link.
    pub(crate) name: usize,
}

impl Correlation {
    /// Describes the steps for people. `conditions` has the text to show for each step.
    pub(crate) fn describe<'a>(&self, conditions: impl Iterator<Item = &'a str>) -> String {
        let order = if self.is_ordered {
            ""
        } else {
            ", in any order"
        };
        let within = jiff::SignedDuration::try_from(self.within).unwrap_or_default();
        let mut text = format!("within {within:#}{order}");

        for ((number, step), condition) in (1..).zip(&self.steps).zip(conditions) {
            let count = match step.count {
                Some(count) if step.distinct.is_empty() => format!(", {count} events"),
                Some(count) => format!(", {count} distinct [{}]", join_fields(&step.distinct)),
                None => String::new(),
            };
            write!(
                text,
                "\nstep {number} by [{}]{count}:\n  {condition}",
                join_fields(&step.by)
            )
            .expect("writing to a string does not fail");
        }
        text
    }
}

fn join_fields(fields: &[FieldRef]) -> String {
    let names: Vec<_> = fields.iter().map(ToString::to_string).collect();
    names.join(", ")
}

#[cfg(test)]
mod tests;
