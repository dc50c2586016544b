//! Socket system calls.

use expect_test::expect;
use tiercel_agent_capture::kernel_event::{Address, KernelEventData, Network};
use tiercel_detection::field::EventView;
use tiercel_detection::output::Format;

use crate::harness::{CapturedRun, call_name, capture};
use crate::syscall_interfaces::{capture_events, context};

fn format_address(captured: &CapturedRun, ports: &[&str], address: Option<&Address>) -> String {
    match address {
        None => "-".to_owned(),
        Some(Address::Ip(ip, port)) => {
            let port_index = ports.iter().position(|known| *known == port.to_string());
            format!(
                "{ip}:{}",
                port_index.map_or(
                    if *port == 0 {
                        "0"
                    } else if *port == 1 {
                        "1"
                    } else {
                        "?"
                    },
                    |index| ["L", "C", "U", "V"][index]
                )
            )
        }
        Some(Address::Unix(path)) => format!("unix {:?}", captured.abbreviate(path)),
        Some(Address::Other(family)) => format!("family {family}"),
    }
}

/// Formats a syscall as `CALL RESULT [FAMILY TYPE PROTOCOL] LOCAL -> REMOTE`, followed by its
/// address argument, its payload length and the first 8 payload bytes. The four `ports` are shown
/// as letters: L (listener), C (client), U and V (datagram sockets). Other ephemeral ports are
/// shown as `?`.
fn format_call(captured: &CapturedRun, ports: &[&str], call: &Network) -> String {
    let outcome = if call.result < 0 {
        call.result.to_string()
    } else {
        "ok".to_owned()
    };
    let mut line = format!("{} {outcome}", call_name(call.syscall));
    // Socket state after a failure depends on the kernel version.
    if let (Some(socket), true) = (&call.socket, call.result >= 0) {
        let (local, remote) = (socket.local.as_ref(), socket.remote.as_ref());
        line += &format!(
            " [{} {} {}] {} -> {}",
            socket.family,
            socket.kind,
            socket.protocol,
            format_address(captured, ports, local),
            format_address(captured, ports, remote)
        );
    }
    if call.address_argument.is_some() {
        line += &format!(
            " given {}",
            format_address(captured, ports, call.address_argument.as_ref())
        );
    }
    if !call.data.is_empty() {
        line += &format!(
            " data {} {:?}",
            call.data.len(),
            String::from_utf8_lossy(&call.data[..call.data.len().min(8)])
        );
    }
    line
}

/// The workload uses TCP, UDP and Unix sockets, and saves its ports to the `ports` file. Events
/// must report each socket's actual addresses, not just the ones that the program passed in.
#[test]
fn addresses_are_read_from_the_socket() {
    let Some(captured) = capture("network") else {
        return;
    };
    let ports = std::fs::read_to_string(captured.path("ports")).unwrap();
    let ports: Vec<&str> = ports.split(' ').collect();
    let mut text = String::new();
    for event in &captured.events {
        if let KernelEventData::Network(call) = &event.data {
            text += &format_call(&captured, &ports, call);
            text.push('\n');
        }
    }

    // `[2 1 6]` is TCP, `[2 2 17]` is UDP and `[1 1 0]` is a Unix socket.
    //
    // As in Falco, `bind` reports port 0 if the kernel picked the port. `listen` reports that port
    // (L), which can only come from the socket.
    //
    // Events keep at most 80 payload bytes, so the 200-byte datagram is truncated.
    // For receive calls, the "given" address is the sender address that the call returned. The last
    // `connect` fails with ECONNREFUSED (111).
    expect![[r#"
        socket ok [2 1 6] - -> -
        bind ok [2 1 6] 127.0.0.1:0 -> - given 127.0.0.1:0
        listen ok [2 1 6] 127.0.0.1:L -> -
        socket ok [2 1 6] - -> -
        connect ok [2 1 6] 127.0.0.1:C -> 127.0.0.1:L given 127.0.0.1:L
        accept4 ok [2 1 6] 127.0.0.1:L -> 127.0.0.1:C
        sendto ok [2 1 6] 127.0.0.1:C -> 127.0.0.1:L data 5 "hello"
        recvfrom ok [2 1 6] 127.0.0.1:L -> 127.0.0.1:C data 5 "hello"
        sendto ok [2 1 6] 127.0.0.1:C -> 127.0.0.1:L data 12 "not reco"
        socket ok [2 2 17] - -> -
        bind ok [2 2 17] 127.0.0.1:0 -> - given 127.0.0.1:0
        socket ok [2 2 17] - -> -
        bind ok [2 2 17] 127.0.0.1:0 -> - given 127.0.0.1:0
        sendto ok [2 2 17] 127.0.0.1:U -> - given 127.0.0.1:V data 80 "uuuuuuuu"
        recvfrom ok [2 2 17] 127.0.0.1:V -> - given 127.0.0.1:U data 80 "uuuuuuuu"
        socket ok [1 1 0] unix "" -> -
        bind ok [1 1 0] unix "$D/socket" -> - given unix "$D/socket"
        listen ok [1 1 0] unix "$D/socket" -> -
        socket ok [1 1 0] unix "" -> -
        connect ok [1 1 0] unix "" -> unix "$D/socket" given unix "$D/socket"
        accept4 ok [1 1 0] unix "$D/socket" -> unix ""
        socket ok [2 2 17] - -> -
        bind ok [2 2 17] 127.0.0.1:0 -> - given 127.0.0.1:0
        socket ok [2 2 17] - -> -
        bind ok [2 2 17] 127.0.0.1:0 -> - given 127.0.0.1:0
        sendmsg ok [2 2 17] 127.0.0.1:? -> - given 127.0.0.1:? data 7 "message"
        recvmsg ok [2 2 17] 127.0.0.1:? -> - given 127.0.0.1:? data 7 "message"
        socket ok [2 1 6] - -> -
        connect -111 given 127.0.0.1:1
    "#]]
    .assert_eq(&text);
}

#[test]
fn unix_connections_report_both_sockets() {
    let Some(captured) = capture("network") else {
        return;
    };
    let unix_socket_for = |name: &str| {
        captured.events.iter().find_map(|event| match &event.data {
            KernelEventData::Network(call) if call_name(call.syscall) == name => call
                .socket
                .as_ref()
                .filter(|socket| socket.family == 1)
                .cloned(),
            _ => None,
        })
    };
    let (client, server) = (
        unix_socket_for("connect").unwrap(),
        unix_socket_for("accept4").unwrap(),
    );
    assert_eq!(
        client.unix_pointers,
        [server.unix_pointers[1], server.unix_pointers[0]]
    );
    assert!(client.unix_pointers.iter().all(|pointer| *pointer != 0));
    assert!(client.inode != 0 && client.inode != server.inode);
}

/// The workload connects to two listeners and saves their ports to the `ports` file. The `server`
/// listener's backlog is full, so `connect` calls to it block long enough for the workload to
/// interfere with them.
#[test]
fn raced_and_interrupted_connects_are_reported() {
    let Some((captured, events)) = capture_events("slow connections") else {
        return;
    };
    let ports = std::fs::read_to_string(captured.path("ports")).unwrap();
    let (server, other) = ports.split_once(' ').unwrap();

    // The leading `*` allows rendering events that don't have these fields.
    let format = Format::parse("*%evt.type %evt.res %fd.rport %fd.name_changed").unwrap();
    let (context, mut text) = (context(), String::new());
    for (_, event) in &events {
        let line = format
            .render(&EventView::new(event, &context))
            .unwrap()
            .text;
        if line.starts_with("connect ") || line.starts_with("sendto ") {
            text += &line.replace(server, "SERVER").replace(other, "OTHER");
            text.push('\n');
        }
    }

    // `fd.name_changed` is always true, because each call connects a previously unconnected socket.
    // The first two connects complete normally. During the third, another thread swaps the
    // descriptor for a connection to OTHER, but the event must still report SERVER. The fourth is
    // interrupted by a signal and continues in the background, so it reports EINPROGRESS. The
    // `sendto` connects with TCP Fast Open.
    expect![[r#"
        connect SUCCESS SERVER true
        connect SUCCESS OTHER true
        connect SUCCESS SERVER true
        connect EINPROGRESS SERVER true
        sendto SUCCESS OTHER true
    "#]]
    .assert_eq(&text);
}

#[test]
fn every_sendmmsg_message_is_reported() {
    let Some(captured) = capture("many messages") else {
        return;
    };
    let port = std::fs::read_to_string(captured.path("port")).unwrap();
    let messages = captured
        .events
        .iter()
        .filter_map(|event| match &event.data {
            KernelEventData::Network(call) if call_name(call.syscall) == "sendmmsg" => {
                call.address_argument.clone()
            }
            _ => None,
        });
    let destinations: Vec<_> = messages.collect();
    assert_eq!(destinations.len(), 1024);
    let Some(Address::Ip(_, last)) = destinations.last() else {
        panic!("the last message has no IP destination")
    };
    assert_eq!(last.to_string(), port);
}
