//! Tests of the state machine with scripts, and of the whole uplink with a fake aggregator.

mod delivery;
mod fake_aggregator;
mod state_machine;
