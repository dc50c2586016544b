//! `init` and `join --server`: make a host with nothing but the package a member.
//!
//! Both commands write the same files (`host.rs`), and start the service (`service.rs`). `init`
//! creates the keys of the CAs, while `join` gets them from a member. The resulting `aggregator.yaml`
//! has no shared sections, so routes and receivers are changed with `tiercelctl`. It does not have
//! `cluster.bootstrap` either, so a member that loses its disk cannot found a second cluster.

mod api;
mod host;
mod init;
mod join;
mod service;
mod waiter;

pub(super) use init::{InitArguments, init};
pub(super) use join::join;
pub(super) use service::become_service_user;

/// The default ports, on which every member that was set up by these commands listens.
const API_PORT: u16 = 2802;
const INGEST_PORT: u16 = 5050;
const RAFT_PORT: u16 = 5051;

/// Returns `host:port`, with brackets around an IPv6 address.
fn with_port(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}
