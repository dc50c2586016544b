//! Alert ingestion: authenticates agents, parses their batches, combines the batches into
//! proposals, and returns acks.

mod activity;
mod actor;
mod admission;
mod batcher;
mod bundles;
mod earlier_run;
mod heartbeats;
mod memory_spool;
mod metrics;
mod parse;
mod parse_queue;
mod proposer;
mod rules;
mod service;
mod session;
mod settings;
mod shared_certificates;
mod submit;
#[cfg(test)]
mod tests;
mod windows;

pub use earlier_run::EarlierBatch;
pub use heartbeats::HeartbeatBuffer;
pub use memory_spool::MemorySpool;
pub use parse::Parser;
pub use service::serve;
pub use submit::{AlertSubmitter, start, start_in};
