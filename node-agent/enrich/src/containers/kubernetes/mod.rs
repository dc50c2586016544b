//! Metadata from the Kubernetes API server: current labels and owners of pods, and containers whose
//! runtime is not accessible.

mod documents;
mod owners;
mod pods;
mod server;
#[cfg(test)]
mod tests;
mod watcher;

pub(super) use owners::follow_owners;
pub(super) use pods::SharedPods;
pub use server::ApiServer;
pub use watcher::node_labels;
pub(super) use watcher::watch;
