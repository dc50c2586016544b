//! Spool IDs reserved for the cluster itself.

use tiercel_proto::SpoolId;

/// The spool ID for alerts that are submitted directly, without a spool to assign their sequence
/// numbers.
pub const DIRECT_SPOOL: SpoolId = SpoolId([0; 16]);

/// Returns the spool ID that a member uses on behalf of senders without a spool. Member IDs start
/// at 1, so the result never collides with [`DIRECT_SPOOL`].
pub fn member_spool(member_id: u64) -> SpoolId {
    SpoolId(u128::from(member_id).to_be_bytes())
}

/// Returns whether the spool ID is reserved for the cluster. Agent spool IDs are random.
pub fn is_reserved(spool: SpoolId) -> bool {
    spool.0.starts_with(&[0; 8])
}
