//! Correlations: sequences and thresholds that span multiple events.
//!
//! A correlation consists of steps, each with its own condition. The engine evaluates these
//! conditions along with the rules and produces a [`Hit`] for each step that an event matches. A
//! [`Correlator`] receives the hits in event order and tracks partial matches.

mod correlator;
mod memory;

use std::fmt::Write as _;
use std::time::Duration;

pub use correlator::CorrelationCounters;
pub(crate) use correlator::{Correlator, Eviction, Match};
pub(crate) use memory::Summary;
use tiercel_alert::Text;

use crate::event::EventSource;
use crate::field::FieldRef;

/// Default memory limit across all correlations, enough for about 20,000 partial matches.
pub const MEMORY_BYTES: usize = 8 << 20;

/// Fields included in every correlation alert.
pub(crate) const COUNT_FIELD: &str = "correlation.count";
pub(crate) const DURATION_FIELD: &str = "correlation.duration";
pub(crate) const STEPS_FIELD: &str = "correlation.steps";

/// A correlation's steps and how their events are related. Partial matches survive a rule reload if
/// this definition is unchanged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Correlation {
    pub(crate) name: Text,
    pub(crate) source: EventSource,
    /// The maximum time between the first and last event, inclusive.
    pub(crate) within: Duration,
    pub(crate) is_ordered: bool,
    /// How many leading steps match alerts instead of events: all or none, unless the correlation is
    /// ordered. The first stored field of these steps is `alert.rule`.
    pub(crate) alert_steps: usize,
    pub(crate) steps: Vec<Step>,
}

/// A correlation step: which events it matches and what it stores about them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Step {
    /// The condition in canonical form, including exceptions, lists and macros.
    pub(crate) condition: String,
    /// The fields that make up an event's key. Events with the same key are correlated.
    pub(crate) by: Vec<FieldRef>,
    /// The number of events required, or the number of unique values if `distinct` is set.
    pub(crate) count: Option<usize>,
    pub(crate) distinct: Vec<FieldRef>,
    /// The fields to store for the alert, each with its name in the output (such as
    /// `step1.fd.name`).
    pub(crate) stored_fields: Vec<(Text, FieldRef)>,
}

/// A match of one step's condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hit {
    /// The index of the correlation in the rule set.
    pub(crate) rule_index: usize,
    pub(crate) step: usize,
    /// For a file event, which of the file's paths matched: 0 for the path that the process passed
    /// to the syscall, or higher for an alias such as a link target.
    pub(crate) path_index: usize,
    /// Whether the match rests on unknown data.
    pub(crate) is_uncertain: bool,
    /// If the step matched an alert, the index of the rule that raised it.
    pub(crate) alerting_rule: Option<usize>,
}

impl Correlation {
    /// Returns a human-readable description, given the condition text for each step.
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
            .expect("writing to a String cannot fail");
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
