//! Reads Kubernetes audit events from an API server's webhook backend or log file.

mod file;
mod input;
mod metrics;
mod parse;
mod split;
mod tail;
#[cfg(test)]
mod tests;
mod webhook;

pub use file::{AuditFile, is_audit_log};
pub use input::{AuditBatch, start};
pub use parse::{BODY_BYTES_MAX, ParseError, ParsedEvents, parse};
pub use tail::tail;
pub use webhook::{AuditSink, Overloaded, SinkFuture, Webhook, serve};
