//! Whose DNS answers may name an address. `tests/daemon/dns.rs` has real clients and servers.

use std::net::IpAddr;

use tiercel_agent_capture::kernel_event::{Address, Dns, KernelEventData, Network, SocketObject};

use super::test_host::*;
use crate::{Enricher, Options};

const RESOLVER: [u8; 4] = [127, 0, 0, 53];
const OTHER_SERVER: [u8; 4] = [198, 51, 100, 53];
const ADDRESS: [u8; 4] = [192, 0, 2, 7];

const FIRST: u32 = 500;
const SECOND: u32 = 501;

const HOST_NETWORK: u32 = HOST_NAMESPACES[2];

/// Returns an enricher with two processes of the host, whose resolver is [`RESOLVER`].
fn start(options: Options) -> Enricher {
    let host = TestHost::default();
    host.edit(|data| {
        data.resolvers.insert(0, vec![RESOLVER.into()]);
        // This process has mounted a `resolv.conf` of its own.
        data.resolvers.insert(SECOND, vec![OTHER_SERVER.into()]);
    });

    let mut enricher = enricher_with(&host, options);
    for pid in [FIRST, SECOND] {
        enricher.handle(&exec(pid, 1, "/usr/bin/curl"));
    }
    enricher
}

/// Lets a process receive the answer that a name of one letter has [`ADDRESS`].
fn answer(enricher: &mut Enricher, pid: u32, name: u8, server: [u8; 4], net_namespace: u32) {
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
    };
    enricher
        .handle(&kernel_event(pid, KernelEventData::Dns(packet)))
        .unwrap();
}

/// Lets a process connect to [`ADDRESS`] after some hours, and returns the name of that address.
fn name_after(hours: u64, enricher: &mut Enricher, pid: u32) -> Option<String> {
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
fn own_answer_of_a_process_precedes_a_later_one_of_another() {
    let mut enricher = start(Options::default());
    answer(&mut enricher, FIRST, b'a', RESOLVER, HOST_NETWORK);
    answer(&mut enricher, SECOND, b'b', RESOLVER, HOST_NETWORK);

    assert_eq!(name_after(0, &mut enricher, FIRST).as_deref(), Some("a"));
    assert_eq!(name_after(0, &mut enricher, SECOND).as_deref(), Some("b"));
}

#[test]
fn process_of_the_host_cannot_choose_its_resolver() {
    let mut enricher = start(Options::default());
    answer(&mut enricher, SECOND, b'a', OTHER_SERVER, HOST_NETWORK);
    assert_eq!(name_after(0, &mut enricher, SECOND), None);
    assert_eq!(enricher.counters().dns.untrusted_answers, 1);
}

#[test]
fn socket_of_another_network_names_nothing_for_the_host() {
    let mut enricher = start(Options::default());
    answer(&mut enricher, SECOND, b'a', OTHER_SERVER, HOST_NETWORK + 1);
    assert_eq!(enricher.counters().dns.answers, 1);

    assert_eq!(name_after(0, &mut enricher, FIRST), None);
    assert_eq!(name_after(0, &mut enricher, SECOND), None);
}

#[test]
fn operator_can_trust_further_servers() {
    let mut enricher = start(Options {
        further_resolvers: vec!["198.51.100.0/24".parse().unwrap()],
        ..Options::default()
    });
    answer(&mut enricher, FIRST, b'a', OTHER_SERVER, HOST_NETWORK);
    assert_eq!(name_after(0, &mut enricher, FIRST).as_deref(), Some("a"));
}

#[test]
fn name_outlives_its_ttl_for_as_long_as_it_is_used() {
    let mut enricher = start(Options::default());
    answer(&mut enricher, FIRST, b'a', RESOLVER, HOST_NETWORK);

    assert_eq!(name_after(5, &mut enricher, FIRST).as_deref(), Some("a"));
    assert_eq!(name_after(10, &mut enricher, FIRST).as_deref(), Some("a"));
    assert_eq!(name_after(17, &mut enricher, FIRST), None);
}
