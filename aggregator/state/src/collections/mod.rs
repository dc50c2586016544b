//! Collections for the replicated state: an expiring map, a map that's cheap to clone, and
//! per-sender quotas.

pub(crate) mod expiring;
pub(crate) mod persistent_map;
pub(crate) mod quotas;
