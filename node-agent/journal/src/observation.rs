//! What the detection thread hands to the journal thread.

use std::net::IpAddr;
use std::sync::Arc;

use tiercel_alert::{Text, Timestamp};
use tiercel_detection::event::{Endpoint, Process};
use tiercel_proto::v1::lineage_facts::{Event as LineageEvent, Role};

use super::root::Root;

/// An action taken by a process.
#[derive(Debug)]
pub(super) enum Action {
    Exec {
        parent: Role,
    },
    /// The wait(2) status.
    Exit(i32),
    Connect {
        client: Option<Endpoint>,
        server: Endpoint,
        /// The domain name that the process looked up to get the server's address.
        domain: Option<Text>,
    },
    /// A server, and the bytes sent to it since the process's previous upload there.
    Upload(Endpoint, u64),
    Listen(Endpoint),
    Resolve(Text, Vec<IpAddr>),
    Write {
        path: String,
        /// Zero unless the call created the file.
        created_inode: u64,
    },
    /// A directory, and the number of files that were created and soon deleted in it.
    TemporaryFiles(Text, u32),
    ReadSecret(Text),
    Alert {
        rule: Text,
        root: Root,
    },
    Fork,
    UseUnixSocket(LineageEvent, String),
}

/// An event queued for the journal.
#[derive(Debug)]
pub(super) struct Observation {
    pub(super) time: Timestamp,
    pub(super) process: Arc<Process>,
    pub(super) action: Action,
}
