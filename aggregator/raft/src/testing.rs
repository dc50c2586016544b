//! Internal types for the simulation in `aggregator/tests/simulation`, which runs nodes on
//! simulated disks and a simulated network. The module is not behind a crate feature, because the
//! crate would then be compiled twice.

pub use openraft;

pub use crate::log::{LogReader, LogStore, Writer};
pub use crate::protocol::types::{
    Entry, LogId, Membership, Raft, RaftError, Snapshot, SnapshotMeta, StorageError, Vote,
};
pub use crate::state_machine::snapshot::SnapshotFolder;
pub use crate::state_machine::{SnapshotBuilder, StateMachine};
pub use crate::transport::local_node::LocalNode;
pub use crate::transport::peers::Peers;
