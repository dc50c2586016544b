//! Runs attacks against the built-in rules, Falco's rules and the agent itself.

mod aliases;
mod builtin_rules;
mod capture_limits;
mod correlations;
mod known_attacks;
mod lab;
#[path = "../../node-agent/tests/kernel/preemption.rs"]
mod preemption;
mod provenance;
mod self_protection;
