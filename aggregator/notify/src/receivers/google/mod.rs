//! Google Cloud receivers, built on the HTTP APIs.

mod client;
mod id_token;
mod pubsub;
mod storage;
#[cfg(test)]
mod tests;

pub(crate) use id_token::{IdTokenOptions, IdTokenSource};
pub(crate) use pubsub::PubSubConfig;
pub(crate) use storage::StorageConfig;
