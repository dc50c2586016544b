//! Internal types for `aggregator/tests/simulation`, which runs members on simulated disks and a
//! simulated network. This module isn't feature-gated, because Cargo would then compile the crate
//! twice.

pub use openraft;

pub use crate::log::{LogReader, LogStore, Writer};
pub use crate::protocol::types::{
    Entry, LogId, Membership, Raft, RaftError, Snapshot, SnapshotMeta, StorageError, Vote,
};
pub use crate::state_machine::snapshot::SnapshotDir;
pub use crate::state_machine::{SharedState, SnapshotBuilder, StateMachine};
pub use crate::transport::guard::GuardedNetwork;
pub use crate::transport::local_member::LocalMember;
pub use crate::transport::peers::Peers;
