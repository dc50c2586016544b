//! Black-box tests that feed kernel events to the enricher and check the resulting events and
//! state.

mod dns;
mod downloads;
mod events;
mod exec_sessions;
mod origins;
mod privileges;
mod resync;
mod state;
mod test_host;
