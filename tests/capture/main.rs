//! Tests how the agent captures container and process activity, including under load.

mod containers;
mod counted_load;
mod falco_alerts;
mod fleet;
mod incidents;
mod journal;
mod process_tree;
mod redaction;
mod response;
