//! Maps for the replicated state: ordered, bounded, and cheap to copy.

pub(crate) mod expiring;
pub(crate) mod persistent_map;
pub(crate) mod quotas;
