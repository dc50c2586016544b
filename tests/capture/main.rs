//! What the agent sees of containers, processes and load.

mod containers;
mod counted_load;
mod falco_alerts;
mod fleet;
mod incidents;
mod journal;
mod process_tree;
mod redaction;
mod response;
