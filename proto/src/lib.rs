//! Protocols between agents and aggregators: messages, alert IDs, rule bundles and error codes.
//! Also Falco's gRPC API.
//!
//! No other crate encodes these messages.
//!
//! [`v1`] and [`falco`] are generated from the `.proto` files, which document the messages. Start
//! with [`envelope`], which explains how an [`AlertId`] makes each alert count exactly once.
//! [`convert`] turns messages into alerts and back, and [`view`] reads them without copying.
//! [`bundle`] signs rules, [`journal`] explains the entries of an agent's journal, and [`error`] has
//! the codes of all failures on the wire.

pub mod bundle;
pub mod convert;
pub mod envelope;
pub mod error;
pub mod journal;
pub mod response;
mod truncate;
pub mod view;

pub use convert::ConvertError;
pub use envelope::{AlertId, Envelope, Generation, Lane, Sequence, SpoolId};
pub use error::{ErrorCode, WireError};
pub use truncate::{ALERT_BYTES_MAX, NAME_BYTES_MAX, TRUNCATED_FIELD};

/// Size limit for the description of a rule set. Every cluster member stores several descriptions.
/// The description of the default rules has 45 KiB.
pub const RULES_BYTES_MAX: usize = 256 << 10;

/// Returns the digest by which heartbeats name a description of rules.
pub fn description_sha256(description: &[u8]) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, description))
}

/// Messages and services of Tiercel's own protocols, version 1.
#[expect(
    clippy::allow_attributes_without_reason,
    reason = "generated code; the .proto files hold the documentation"
)]
pub mod v1 {
    tonic::include_proto!("tiercel.v1");
}

/// Falco's gRPC API, which agents serve for its clients.
#[expect(
    non_camel_case_types,
    clippy::allow_attributes_without_reason,
    reason = "generated code; the .proto files hold the documentation"
)]
pub mod falco {
    pub mod outputs {
        tonic::include_proto!("falco.outputs");
    }
    pub mod schema {
        tonic::include_proto!("falco.schema");
    }
    pub mod version {
        tonic::include_proto!("falco.version");
    }
}
