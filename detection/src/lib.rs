//! The rule engine: events and rules in, alerts out.
//!
//! This crate is deterministic. It doesn't perform I/O, read the clock or use randomness, and the
//! caller supplies the time zone, hostname and rule files. Replaying a capture file always produces
//! the same alerts.
//!
//! [`RuleSet::load`] turns Falco or Sigma rule files into a [`RuleSet`] and a [`LoadReport`] of
//! errors and warnings. An [`Engine`] evaluates each [`Event`] against the rule set and returns
//! alerts. Evaluation runs for every captured event, so as much work as possible is done at load
//! time.
//!
//! The engine selects candidate rules by event type and field values, and a test that several rules
//! share runs only once per event. It also evaluates correlation steps and reports each match as a
//! *hit*. Engines can run in parallel, but their hits must reach a single correlator in event
//! order, because the correlator holds the partial matches.
//!
//! Start reading at [`Engine::evaluate`] to follow an event, or at [`RuleSet::load`] to follow a
//! rule. The main modules are:
//!
//! - [`event`] defines events, and [`field`] extracts fields such as `proc.name` from them.
//! - [`condition`] parses, analyzes and compiles conditions, and [`output`] renders alert messages.
//! - [`rule`] reads and merges rule files. [`sigma`] translates Sigma detections into conditions.
//! - [`engine`] evaluates the rules, and [`correlation`] tracks sequences and thresholds across
//!   events.
//! - [`kernel_filter`] describes the events that the kernel can discard because no rule can match
//!   them.
//! - [`indicators`] matches events against large lists of addresses, domains and hashes.
//! - [`search`] applies the condition language to alerts instead of events.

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
