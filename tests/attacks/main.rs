//! Attacks under the default rules and under those of Falco, and on the agent itself.

mod aliases;
mod correlations;
mod default_rules;
mod known_attacks;
mod lab;
mod self_protection;
