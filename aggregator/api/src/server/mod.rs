//! HTTP plumbing: route descriptions, parameter parsing, limits, readiness and static files.

pub(crate) mod assets;
pub(crate) mod body;
pub(crate) mod consistency;
pub(crate) mod endpoint;
pub(crate) mod extract;
pub(crate) mod openapi;
pub(crate) mod query;
pub mod readiness;
pub(crate) mod stream_permits;
