//! `init` and `join --server`, which turn a fresh package install into a cluster member.
//!
//! Both commands write the same files (`host.rs`) and start the service (`service.rs`). `init`
//! generates the CA keys, while `join` fetches them from a member. The resulting `aggregator.yaml`
//! contains no cluster-wide settings, so routes and receivers are managed with `tiercelctl`. It
//! also omits `cluster.bootstrap`, so a member that loses its disk can't bootstrap a second
//! cluster.

mod api;
mod host;
mod init;
mod join;
mod service;
mod waiter;

pub(super) use init::{InitArguments, check_address, init};
pub(super) use join::join;
pub(super) use service::become_service_user;

/// Members set up by these commands always use the default ports.
const API_PORT: u16 = 2802;
const INGEST_PORT: u16 = 5050;
const RAFT_PORT: u16 = 5051;

/// Returns `host:port`, with brackets around an IPv6 address.
pub(super) fn with_port(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}
