//! The rule engine: events and rules in, alerts out.
//!
//! The crate does no IO, reads no clock and uses no randomness; time zone, host name and rule texts are arguments. A
//! replayed capture file therefore always produces the same alerts.

pub mod condition;
pub mod correlation;
pub mod engine;
pub mod event;
pub mod example;
pub mod field;
pub mod kernel_filter;
pub mod output;
mod output_context;
pub mod rule;
pub mod search;
pub mod sigma;
#[cfg(test)]
mod test_data;
mod wildcard;

pub use engine::{Engine, RuleCounter};
pub use event::{Event, EventKind, KindSet};
pub use example::FieldMap;
pub use output_context::{OutputContext, TimeFormat};
pub use rule::{LoadOptions, LoadReport, Matching, Rule, RuleFile, RuleSet};
pub use search::matcher::Matcher;
