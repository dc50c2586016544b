//! Tests where a download came from. See `tests/attacks/provenance.rs` for tests with real
//! programs.

use tiercel_agent_capture::kernel_event::{
    Address, FileObject, KernelEventData, Network, Open, SocketObject,
};

use super::test_host::*;
use crate::sockets::SOCK_STREAM;

/// Downloads a program from `server`, runs it and returns `proc.download.is_public`.
fn is_public_download(server: &str) -> bool {
    let socket = SocketObject {
        family: 2,
        kind: SOCK_STREAM,
        remote: Some(Address::Ip(server.parse().unwrap(), 80)),
        ..SocketObject::default()
    };
    let connect = Network {
        syscall: 42,
        socket: Some(socket),
        ..Network::default()
    };
    let file = FileObject {
        path: "/usr/bin/setup".into(),
        mode: libc::S_IFREG,
        ..FileObject::default()
    };
    let create = Open {
        syscall: 257,
        result: 3,
        created: true,
        file: Some(file),
        ..Open::default()
    };

    let mut enricher = enricher(&TestHost::default());
    enricher.configure_provenance(|_| true);
    enricher.handle(&exec(500, 1, "node"));
    enricher.handle(&kernel_event(500, KernelEventData::Network(connect)));
    enricher.handle(&kernel_event(500, KernelEventData::Open(create)));

    let event = enricher.handle(&exec(501, 1, "setup")).unwrap();
    event
        .context
        .download
        .as_ref()
        .unwrap()
        .downloader
        .is_public
}

#[test]
fn carrier_grade_nat_is_as_private_as_other_private_networks() {
    assert!(!is_public_download("10.9.0.1"));
    assert!(!is_public_download("100.64.0.1"));
    assert!(is_public_download("100.128.0.1"));
}
