//! The rule engine: events and rules in, alerts out.
//!
//! The crate does no IO, reads no clock and uses no randomness; time zone, host name and rule texts
//! are arguments. A replayed capture file therefore always produces the same alerts.
//!
//! [`RuleSet::load`] turns rule files, in the format of Falco or of Sigma, into a [`RuleSet`] and a
//! [`LoadReport`] with the errors and warnings. An [`Engine`] evaluates each [`Event`] against the
//! rule set and returns alerts. Evaluation runs for every event that the agent captures, so as much
//! work as possible is done while the rules are loaded.
//!
//! Start reading at [`Engine::evaluate`] to follow an event, or at [`RuleSet::load`] to follow a
//! rule. The modules, from the data to the alert:
//!
//! - [`event`] defines events, and [`field`] reads fields such as `proc.name` from them.
//! - [`condition`] parses, analyses and compiles conditions, and [`output`] renders alert texts.
//! - [`rule`] reads and merges rule files. [`sigma`] translates Sigma's detections into conditions.
//! - [`engine`] evaluates the rules, and [`correlation`] keeps the state of sequences and
//!   thresholds over several events.
//! - [`kernel_filter`] describes the events that the kernel need not capture because no rule can
//!   match them.
//! - [`indicators`] looks up events in large lists of addresses, domains and hashes.
//! - [`search`] applies the language of conditions to alerts instead of events.

pub mod condition;
pub mod correlation;
pub mod engine;
pub mod event;
pub mod example;
pub mod field;
pub mod indicators;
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
