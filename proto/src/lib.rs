//! The wire protocols between agents and aggregators (messages, alert IDs, rule bundles and error
//! codes), plus Falco's gRPC API.
//!
//! No other crate encodes these messages.
//!
//! [`v1`] and [`falco`] are generated from the `.proto` files, which document the messages. Start
//! with [`envelope`], which explains how an [`AlertId`] ensures that each alert is counted exactly
//! once. [`convert`] converts between messages and alerts, and [`view`] provides zero-copy access
//! to messages. [`bundle`] signs rule bundles, [`journal`] interprets agent journal entries, and
//! [`error`] defines the wire error codes.

pub mod bundle;
pub mod capability;
pub mod convert;
pub mod envelope;
pub mod error;
pub mod journal;
pub mod journal_search;
pub mod response;
mod truncate;
pub mod view;
mod window;

pub use convert::ConvertError;
pub use envelope::{AlertId, Envelope, Generation, Lane, Sequence, SpoolId};
pub use error::{ErrorCode, WireError};
pub use truncate::{ALERT_BYTES_MAX, NAME_BYTES_MAX, TRUNCATED_FIELD};
pub use window::SendWindow;

/// Size limit for the rule set description that an agent sends to the cluster. The limit is needed
/// because every cluster member stores several descriptions. A typical description is about 45 KiB.
pub const RULES_BYTES_MAX: usize = 256 << 10;

/// Maximum number of watches in a cluster, and therefore on a node.
pub const WATCHES_MAX: usize = 512;

/// Returns the digest that identifies a rule set description in heartbeats.
pub fn description_sha256(description: &[u8]) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, description))
}

/// Messages and services for version 1 of Tiercel's own protocols.
#[expect(
    clippy::allow_attributes_without_reason,
    reason = "generated code; the .proto files hold the documentation"
)]
pub mod v1 {
    tonic::include_proto!("tiercel.v1");
}

/// Falco's gRPC API, which agents serve to Falco clients.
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
