//! Reads Kubernetes audit events from an API server or a log shipper, over HTTP or from a file.
//!
//! `split` cuts the input into JSON documents, `parse` finds the records in each document, and
//! `intake` counts the records and passes their events to detection.

mod cut_lists;
mod file;
mod gke;
mod health;
mod input;
mod intake;
mod metrics;
mod parse;
mod raw_json;
mod split;
mod tail;
#[cfg(test)]
mod tests;
mod webhook;

pub use file::{AuditFile, is_audit_log};
pub use input::{AuditBatch, AuditInputs};
