//! Scripted state machine tests, and end-to-end uplink tests against a fake aggregator.

mod addresses;
mod delivery;
mod fake_aggregator;
mod state_machine;
mod worker;
