//! `init`, `join --server` and `restore`, which turn a fresh package install into a cluster member.
//!
//! All three write the same files (`host.rs`) and start the service (`service.rs`). `init`
//! generates the CA keys, `join` fetches them from a member, and `restore` takes them from a
//! backup. The resulting `aggregator.yaml` omits `cluster.bootstrap`, so a member that loses its
//! disk can't bootstrap a second cluster.
//!
//! On a host that is set up, `init` and `join` only finish the steps that remain. If there are none,
//! they print a line that starts with `already`.

mod api;
mod host;
mod init;
mod join;
mod restore;
mod service;
mod waiter;

use std::time::Duration;

use tiercel_rest::{API_PORT, INGEST_PORT, RAFT_PORT};

pub(super) use init::{InitArguments, check_address, init};
pub(super) use join::join;
pub(super) use restore::restore;
pub(super) use service::{become_service_user, ensure_not_root};

use super::address::with_port;

const START_TIMEOUT: Duration = Duration::from_secs(60);
