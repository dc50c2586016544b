//! The kernel filters repeated datagrams, but reports every change of peer.

use std::fs::File;
use std::io::{BufRead as _, IoSlice};
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::sys::socket::{MsgFlags, SockaddrLike as _, SockaddrStorage, sendmsg};
use tiercel_agent::detect::Detector;
use tiercel_agent_capture::kernel_event::KernelEventData;
use tiercel_agent_capture::{KernelEvent, KernelOptions, KernelSource, Source as _};

use crate::harness::{TIMEOUT, Workload, capture_with, drain_until, is_process_exit};
use crate::workload::call;

const REPEATS: usize = 100;

/// Runs the `datagrams` workload.
pub(crate) fn change_peers() {
    for [first, second, third] in peers() {
        let socket = bind_for(first);
        for (send, peer) in [
            (send_to as fn(&UdpSocket, SocketAddr), first),
            (send_message, second),
            (send_to, third),
        ] {
            (0..REPEATS).for_each(|_| send(&socket, peer));
        }
        send_batch(&socket, &[third, second, second, first]);
        send_batch(&socket, &[first; REPEATS]);

        // A failed send doesn't make its destination the peer.
        socket.send_to(&vec![0; 70_000], second).unwrap_err();
        send_to(&socket, second);

        // `connect` changes the peer.
        socket.connect(first).unwrap();
        send_to(&socket, second);

        // A new socket reuses the descriptor, and probably the kernel's memory.
        drop(socket);
        let socket = bind_for(first);
        send_to(&socket, second);

        // A receive changes the peer.
        let sender = bind_for(first);
        let port = socket.local_addr().unwrap().port();
        sender.connect((first.ip(), port)).unwrap();
        sender.send(b"x").unwrap();
        socket.recv_from(&mut [0]).unwrap();
        send_to(&socket, second);
    }
}

/// Returns three peers for each available address family. Consecutive peers differ only in the port
/// or only in the address.
fn peers() -> Vec<[SocketAddr; 3]> {
    let mut peers = vec![["127.0.0.1:7", "127.0.0.1:9", "127.0.0.2:9"]];
    if UdpSocket::bind("[::1]:0").is_ok() {
        peers.push(["[::1]:7", "[::1]:9", "[::ffff:127.0.0.2]:9"]);
    }
    let parse = |peers: [&str; 3]| peers.map(|peer| peer.parse().unwrap());
    peers.into_iter().map(parse).collect()
}

fn bind_for(peer: SocketAddr) -> UdpSocket {
    UdpSocket::bind(if peer.is_ipv4() {
        "0.0.0.0:0"
    } else {
        "[::]:0"
    })
    .unwrap()
}

fn send_to(socket: &UdpSocket, peer: SocketAddr) {
    socket.send_to(b"x", peer).unwrap();
}

fn send_message(socket: &UdpSocket, peer: SocketAddr) {
    let data = [IoSlice::new(b"x")];
    let peer = SockaddrStorage::from(peer);
    sendmsg(
        socket.as_raw_fd(),
        &data,
        &[],
        MsgFlags::empty(),
        Some(&peer),
    )
    .unwrap();
}

/// Sends an empty datagram to each peer with one `sendmmsg` call.
fn send_batch(socket: &UdpSocket, peers: &[SocketAddr]) {
    let peers = Vec::from_iter(peers.iter().copied().map(SockaddrStorage::from));
    let mmsghdr = |peer: &SockaddrStorage| {
        [
            peer.as_ptr() as usize,
            peer.len() as usize,
            0,
            0,
            0,
            0,
            0,
            0,
        ]
    };
    let mut headers = Vec::from_iter(peers.iter().map(mmsghdr));

    let fd = socket.as_raw_fd() as usize;
    let sent = call(
        libc::SYS_sendmmsg,
        &[fd, headers.as_mut_ptr() as usize, peers.len()],
    );
    assert_eq!(usize::try_from(sent), Ok(peers.len()));
}

/// Runs the `dropped datagram` workload: overflows the ring, sends to a new peer, and repeats that
/// send for each line on stdin.
pub(crate) fn overflow(directory: &Path) {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    for port in [7, 9].into_iter().cycle().take(20_000).chain([13]) {
        socket.send_to(b"x", ("127.0.0.1", port)).unwrap();
    }
    File::create(directory.join("full")).unwrap();
    for _ in std::io::stdin().lock().lines() {
        socket.send_to(b"x", ("127.0.0.1", 13)).unwrap();
    }
}

/// Runs the `disguised datagrams` workload, whose addresses look invalid but are delivered.
pub(crate) fn disguise() {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let fd = socket.as_raw_fd() as usize;

    // A sockaddr_in whose family is AF_UNSPEC.
    let address: [u8; 16] = [0, 0, 0, 7, 127, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0];
    let sent = call(
        libc::SYS_sendto,
        &[fd, 0, 0, 0, address.as_ptr() as usize, 16],
    );
    assert_eq!(sent, 0);

    // An address just before unmapped memory, with junk in the upper half of its length.
    const HALF: usize = 1 << 16;
    let protection = (libc::PROT_READ | libc::PROT_WRITE) as usize;
    let flags = (libc::MAP_PRIVATE | libc::MAP_ANONYMOUS) as usize;
    let memory = call(
        libc::SYS_mmap,
        &[0, 2 * HALF, protection, flags, usize::MAX],
    );
    let end = usize::try_from(memory).unwrap() + HALF;
    call(libc::SYS_munmap, &[end, HALF]);

    let address: [u8; 8] = [2, 0, 0, 9, 127, 0, 0, 1];
    // SAFETY: the first half of the mapping is still writable, and nothing else refers to it.
    unsafe { ((end - 16) as *mut [u8; 8]).write(address) };
    let sent = call(libc::SYS_sendto, &[fd, 0, 0, 0, end - 16, (1 << 32) + 16]);
    assert_eq!(sent, 0);
}

/// Returns a detector that reports the peer of each send that meets `condition`. A second rule
/// never matches, but makes the sensor capture the other calls that change a peer.
fn detector(condition: &str) -> Detector {
    crate::on_demand::detector(&format!(
        "- {{rule: sends, desc: x, priority: INFO, output: '| %fd.sip %fd.sport', \
            condition: 'evt.type in (sendto, sendmsg, sendmmsg) and ({condition})'}}\n\
         - {{rule: others, desc: x, priority: INFO, output: x, \
            condition: 'evt.type in (connect, recvfrom) and fd.name_changed = true and proc.name = absent'}}"
    ))
}

fn reported_peers(detector: &mut Detector, events: &[KernelEvent]) -> Vec<String> {
    let alerts = detector.handle(events);
    let outputs = alerts.iter().map(|alert| alert.output.split_once("| "));
    outputs.map(|parts| parts.unwrap().1.to_owned()).collect()
}

/// Runs a scenario, and returns the reported peers and the number of network events.
fn run(scenario: &str, condition: &str) -> Option<(Vec<String>, usize)> {
    let workload = Workload::start(scenario)?;
    let mut detector = detector(condition);
    let options = KernelOptions {
        syscalls: detector.required_syscalls(),
        ..workload.options()
    };
    let events = capture_with(workload, KernelSource::open(&options).unwrap()).events;

    let is_network = |event: &&KernelEvent| matches!(event.data, KernelEventData::Network(_));
    let count = events.iter().filter(is_network).count();
    Some((reported_peers(&mut detector, &events), count))
}

#[test]
fn only_changes_of_peer_reach_user_space() {
    let Some((reported, events)) = run("datagrams", "fd.name_changed = true") else {
        return;
    };
    let expected: Vec<String> = peers()
        .into_iter()
        .flat_map(|peers| [0, 1, 2, 1, 0, 1, 1, 1, 1].map(|index| peers[index]))
        .map(|peer| format!("{} {}", peer.ip().to_canonical(), peer.port()))
        .collect();
    assert_eq!(reported, expected);
    assert!(events < REPEATS, "{events} events");
}

#[test]
fn repeated_datagrams_pass_if_a_rule_can_match_them() {
    let Some((reported, _)) = run("datagrams", "fd.name_changed = true or fd.sport = 9") else {
        return;
    };
    let to_third = reported.iter().filter(|peer| *peer == "127.0.0.2 9");
    assert_eq!(to_third.count(), (REPEATS + 1) * peers().len());
}

#[test]
fn disguised_destinations_are_reported() {
    let Some((reported, _)) = run("disguised datagrams", "fd.name_changed = true") else {
        return;
    };
    assert_eq!(reported, ["127.0.0.1 7", "127.0.0.1 9"]);
}

#[test]
fn peer_is_reported_after_its_first_datagram_was_dropped() {
    let Some(mut workload) = Workload::start("dropped datagram") else {
        return;
    };
    let mut detector = detector("fd.name_changed = true and fd.sport = 13");
    let options = KernelOptions {
        syscalls: detector.required_syscalls(),
        ring_buffer_size: 1,
        ..workload.options()
    };
    let mut source = KernelSource::open(&options).unwrap();

    workload.send("go\n");
    let deadline = Instant::now() + TIMEOUT;
    while !workload.directory.path().join("full").exists() {
        assert!(Instant::now() < deadline, "the workload is stuck");
        std::thread::sleep(Duration::from_millis(1));
    }
    let mut events = drain_until(&mut source, |_| true);
    assert!(source.drops().undelivered() > 0);

    let pid = workload.pid();
    workload.send("\n");
    workload.finish();
    events.extend(drain_until(&mut source, |events| {
        events.iter().any(|event| is_process_exit(event, pid))
    }));
    assert_eq!(reported_peers(&mut detector, &events), ["127.0.0.1 13"]);
}
