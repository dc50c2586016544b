//! End-to-end tests with a real agent: container and process capture, load, incidents, the journal,
//! redaction and response actions.

mod containers;
mod counted_load;
mod falco_alerts;
mod fleet;
mod idle;
mod incidents;
mod journal;
mod process_tree;
mod redaction;
mod response;
