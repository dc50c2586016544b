//! Runs attacks against the default rules, Falco's rules and the agent itself.

mod aliases;
mod correlations;
mod default_rules;
mod known_attacks;
mod lab;
mod self_protection;
