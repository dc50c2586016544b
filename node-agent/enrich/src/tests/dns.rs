//! Tests which DNS responses are trusted to map an address to a name. See `tests/daemon/dns.rs` for
//! tests with real clients and servers.

use std::net::IpAddr;

use tiercel_agent_capture::kernel_event::{Address, Dns, KernelEventData, Network, SocketObject};

use super::test_host::*;
use crate::{Enricher, Options};

const RESOLVER: [u8; 4] = [127, 0, 0, 53];
const OTHER_SERVER: [u8; 4] = [198, 51, 100, 53];
const ADDRESS: [u8; 4] = [192, 0, 2, 7];

const FIRST_PID: u32 = 500;
const SECOND_PID: u32 = 501;

const HOST_NET_NAMESPACE: u32 = HOST_NAMESPACES[2];

/// Returns an enricher that tracks two host processes. The host's resolver is [`RESOLVER`].
fn start(options: Options) -> Enricher {
    let host = TestHost::default();
    host.edit(|data| {
        data.resolvers.insert(0, vec![RESOLVER.into()]);
        // This process has mounted its own `resolv.conf`.
        data.resolvers.insert(SECOND_PID, vec![OTHER_SERVER.into()]);
    });

    let mut enricher = enricher_with(&host, options);
    for pid in [FIRST_PID, SECOND_PID] {
        enricher.handle(&exec(pid, 1, "/usr/bin/curl"));
    }
    enricher
}

/// Delivers a DNS response that resolves a single-letter name to [`ADDRESS`].
fn receive_response(
    enricher: &mut Enricher,
    pid: u32,
    name: u8,
    server: [u8; 4],
    net_namespace: u32,
) {
    let data = [
        b"ID\x81\x80\0\x01\0\x01\0\0\0\0\x01".as_slice(),
        &[name],
        b"\0\0\x01\0\x01\xc0\x0c\0\x01\0\x01\0\0\0\x01\0\x04",
        &ADDRESS,
    ];
    let packet = Dns {
        data: data.concat(),
        server: server.into(),
        is_answer: true,
        is_over_tcp: false,
        net_namespace,
        has_more_messages: false,
    };
    enricher
        .handle(&kernel_event(pid, KernelEventData::Dns(packet)))
        .unwrap();
}

/// Connects to [`ADDRESS`] after `hours` and returns the socket's remote name.
fn remote_name_after(hours: u64, enricher: &mut Enricher, pid: u32) -> Option<String> {
    let socket = SocketObject {
        family: 2,
        remote: Some(Address::Ip(IpAddr::from(ADDRESS), 443)),
        ..SocketObject::default()
    };
    let connect = Network {
        syscall: 42,
        socket: Some(socket),
        ..Network::default()
    };
    let mut event = kernel_event(pid, KernelEventData::Network(connect));
    event.boot_ns += hours * 3_600 * SECOND_NS;

    let socket = enricher.handle(&event)?.fd?.socket?;
    socket.remote_name.map(|name| name.to_string())
}

#[test]
fn process_prefers_its_own_response() {
    let mut enricher = start(Options::default());
    receive_response(&mut enricher, FIRST_PID, b'a', RESOLVER, HOST_NET_NAMESPACE);
    receive_response(
        &mut enricher,
        SECOND_PID,
        b'b',
        RESOLVER,
        HOST_NET_NAMESPACE,
    );

    assert_eq!(
        remote_name_after(0, &mut enricher, FIRST_PID).as_deref(),
        Some("a")
    );
    assert_eq!(
        remote_name_after(0, &mut enricher, SECOND_PID).as_deref(),
        Some("b")
    );
}

#[test]
fn host_process_cannot_choose_its_resolver() {
    let mut enricher = start(Options::default());
    receive_response(
        &mut enricher,
        SECOND_PID,
        b'a',
        OTHER_SERVER,
        HOST_NET_NAMESPACE,
    );
    assert_eq!(remote_name_after(0, &mut enricher, SECOND_PID), None);
    assert_eq!(enricher.counters().dns.untrusted_answers, 1);
}

#[test]
fn responses_do_not_cross_network_namespaces() {
    let mut enricher = start(Options::default());
    receive_response(
        &mut enricher,
        SECOND_PID,
        b'a',
        OTHER_SERVER,
        HOST_NET_NAMESPACE + 1,
    );
    assert_eq!(enricher.counters().dns.answers, 1);

    assert_eq!(remote_name_after(0, &mut enricher, FIRST_PID), None);
    assert_eq!(remote_name_after(0, &mut enricher, SECOND_PID), None);
}

#[test]
fn additional_resolvers_are_trusted() {
    let mut enricher = start(Options {
        extra_resolvers: vec!["198.51.100.0/24".parse().unwrap()],
        ..Options::default()
    });
    receive_response(
        &mut enricher,
        FIRST_PID,
        b'a',
        OTHER_SERVER,
        HOST_NET_NAMESPACE,
    );
    assert_eq!(
        remote_name_after(0, &mut enricher, FIRST_PID).as_deref(),
        Some("a")
    );
}

#[test]
fn name_outlives_its_ttl_while_in_use() {
    let mut enricher = start(Options::default());
    receive_response(&mut enricher, FIRST_PID, b'a', RESOLVER, HOST_NET_NAMESPACE);

    assert_eq!(
        remote_name_after(5, &mut enricher, FIRST_PID).as_deref(),
        Some("a")
    );
    assert_eq!(
        remote_name_after(10, &mut enricher, FIRST_PID).as_deref(),
        Some("a")
    );
    assert_eq!(remote_name_after(17, &mut enricher, FIRST_PID), None);
}
