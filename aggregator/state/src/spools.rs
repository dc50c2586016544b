//! The spool IDs that belong to the cluster itself.

use tiercel_proto::SpoolId;

/// Spool ID of alerts without sequence numbers.
pub const DIRECT_SPOOL: SpoolId = SpoolId([0; 16]);

/// Returns the spool ID of a member, for alerts of senders without a spool. Node IDs start at 1.
pub fn member_spool(node: u64) -> SpoolId {
    SpoolId(u128::from(node).to_be_bytes())
}

/// Whether the spool ID belongs to the cluster itself. The spool IDs of agents are random.
pub fn is_reserved(spool: SpoolId) -> bool {
    spool.0.starts_with(&[0; 8])
}
