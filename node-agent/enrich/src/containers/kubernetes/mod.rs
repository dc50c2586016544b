//! Metadata from the Kubernetes API server: up-to-date pod labels and owners, plus a fallback for
//! containers whose runtime is inaccessible.

mod owners;
mod pods;
mod probes;
mod server;
#[cfg(test)]
mod tests;
mod types;
mod watcher;

pub(super) use owners::track_owners;
pub(super) use pods::SharedPods;
pub use server::ApiServer;
pub use watcher::node_labels;
pub(super) use watcher::watch;
