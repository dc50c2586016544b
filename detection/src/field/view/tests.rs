//! Tests of fields that depend on the event stream and on the host.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use tiercel_alert::Text;

use super::*;
use crate::condition::{Condition, DEPTH_MAX};
use crate::engine::tests::{context, event};
use crate::event::{
    Endpoint, Event, EventContext, FdKind, FileDescriptor, HostState, L4Protocol, Process,
    Resources, Role, Socket, kinds,
};
use crate::output::Format;

/// A host that counts its queries.
#[derive(Debug, Default)]
struct FakeHost {
    queries: AtomicU64,
    names: Vec<(IpAddr, Vec<Text>)>,
}

impl FakeHost {
    fn count(&self) {
        self.queries.fetch_add(1, Ordering::Relaxed);
    }
}

impl HostState for FakeHost {
    fn resources(&self, _: &Event) -> Option<Resources> {
        self.count();
        Some(Resources {
            threads: 4,
            memory_kib: Some([3000, 200, 10]),
            page_faults: [1, 70],
            cpu_percent: [1.5, 0.25],
            fd_limit: 50,
        })
    }

    fn fd_count(&self, _: &Event) -> Option<u64> {
        self.count();
        Some(5)
    }

    fn fd_kinds(&self, _: &Event) -> Option<Vec<FdKind>> {
        self.count();
        Some(vec![FdKind::File, FdKind::Ipv4])
    }

    fn descriptor(&self, _: &Event, number: u32) -> Option<(FdKind, Text)> {
        self.count();
        (number == 0).then(|| (FdKind::Pipe, "pipe:[7]".into()))
    }

    fn sha256(&self, _: &Event, _: crate::event::HashedFile) -> Option<Text> {
        None
    }

    fn indicator(&self, _: &Event) -> Option<crate::event::IndicatorMatch> {
        None
    }

    fn names_of(&self, address: IpAddr) -> Option<std::sync::Arc<[Text]>> {
        self.count();
        self.names
            .iter()
            .find(|(known, _)| *known == address)
            .map(|(_, names)| names.clone().into())
    }

    fn has_timed_out(&self, _: &Event) -> bool {
        false
    }
}

fn connect(machine: FakeHost) -> Event {
    let end = |text: &str, port| {
        Some(Endpoint {
            address: text.parse().unwrap(),
            port,
        })
    };
    let socket = Socket {
        protocol: L4Protocol::Tcp,
        local: end("10.0.0.1", 40000),
        remote: end("192.0.2.7", 443),
        role: Role::Client,
        ..Socket::default()
    };
    let fd = FileDescriptor {
        number: 3,
        kind: Some(FdKind::Ipv4),
        socket: Some(socket),
        ..FileDescriptor::default()
    };
    let mut event = event(kinds::CONNECT, Process::unknown(9), &[]);
    event.fd = Some(fd);
    event.context.host = Some(std::sync::Arc::new(machine));
    event
}

#[track_caller]
fn check(event: &Event, condition: &str, expected: bool) {
    let context = context();
    let mut compiled = Condition::compile(condition, DEPTH_MAX).unwrap();
    assert_eq!(
        compiled.holds(&EventView::new(event, &context)),
        expected,
        "{condition}"
    );
}

fn print(event: &Event, format: &str) -> String {
    let context = context();
    Format::parse(&format!("*{format}"))
        .unwrap()
        .render(&EventView::new(event, &context))
        .unwrap()
        .text
}

#[test]
fn times_are_relative_to_the_first_and_the_previous_event() {
    let mut event = event(kinds::CONNECT, Process::unknown(9), &[]);
    event.context.first = Timestamp(event.time.0 - 3_000_000_007);
    event.context.previous = Timestamp(event.time.0 - 1_000_000_002);
    let format = "%evt.reltime %evt.reltime.s %evt.reltime.ns %evt.deltatime %evt.deltatime.s %evt.deltatime.ns";
    assert_eq!(print(&event, format), "3000000007 3 7 1000000002 1 2");
    check(
        &event,
        "evt.deltatime = 1000000002 and evt.reltime.s = 3",
        true,
    );
    // Events of other CPUs can arrive out of order.
    event.context.previous = Timestamp(event.time.0 + 5);
    check(&event, "evt.deltatime = 0", true);
}

#[test]
fn evt_around_compares_the_distance_in_milliseconds() {
    let mut event = event(kinds::CONNECT, Process::unknown(9), &[]);
    event.time = Timestamp(1_000_000_000);
    for (moment_ns, within) in [
        (1_000_000_000, true),
        (1_002_000_000, true),
        (1_002_000_001, false),
        (998_000_000, true),
        (997_999_999, false),
    ] {
        check(&event, &format!("evt.around[{moment_ns}] = 2"), within);
    }
}

#[test]
fn resources_and_descriptors_are_read_from_the_host() {
    // `connect` returns an event whose process is described by a fake host. `print` renders an
    // output format for the event, and `check` asserts the result of a condition.
    //
    // The host reports 4 threads, of which `proc.nchilds` omits the main one; 3000, 200 and 10 KiB
    // of memory; 1 and 70 page faults; 1.5 % of CPU in user space and 0.25 % in the kernel; and 5
    // of 50 descriptors, which is 10 %. They include an IPv4 socket. Of the standard streams, only
    // the input is known, and is a pipe.
    let event = connect(FakeHost::default());
    let numbers = "%proc.nthreads %proc.nchilds %proc.vmsize %proc.vmrss %proc.vmswap %thread.pfmajor %thread.pfminor";
    assert_eq!(print(&event, numbers), "4 3 3000 200 10 1 70");
    assert_eq!(
        print(&event, "%proc.fdopencount of %proc.fdlimit"),
        "5 of 50"
    );
    assert_eq!(
        print(
            &event,
            "%proc.stdin.type %proc.stdin.name %proc.stdout.type"
        ),
        "pipe pipe:[7] <NA>"
    );
    check(
        &event,
        "proc.fdusage = 10 and thread.cpu > 1 and thread.cpu < 2 and thread.cpu.user > 1 and thread.cpu.system < 1",
        true,
    );
    check(
        &event,
        "fd.types intersects (ipv4) and fd.types[0] intersects (pipe)",
        true,
    );

    // Only the main thread reports the memory of the process. Thread 10 is another thread.
    check(&event, "thread.vmsize = 3000", true);
    let worker = Event {
        thread_id: 10,
        ..connect(FakeHost::default())
    };
    check(
        &worker,
        "thread.vmsize = 0 and thread.vmrss = 0 and proc.vmsize = 3000",
        true,
    );

    // An event without access to a host has none of these fields.
    let recorded = Event {
        context: EventContext::default(),
        ..connect(FakeHost::default())
    };
    check(
        &recorded,
        "proc.nthreads exists or proc.fdopencount exists or proc.stdin.type exists",
        false,
    );
}

#[test]
fn host_is_queried_only_after_all_other_tests_have_matched() {
    let host = std::sync::Arc::new(FakeHost::default());
    let mut event = connect(FakeHost::default());
    event.context.host = Some(host.clone());
    check(
        &event,
        "evt.type = connect and proc.name = nobody and proc.nthreads > 1",
        false,
    );
    assert_eq!(host.queries.load(Ordering::Relaxed), 0);
    check(&event, "evt.type = connect and proc.nthreads > 1", true);
    assert_eq!(host.queries.load(Ordering::Relaxed), 1);
}

#[test]
fn each_name_of_an_address_is_compared() {
    // The server of the connection has two names, and the client has none. `=` needs one name to
    // match, `!=` needs all names to differ, and an output prints the first name. `connect` returns
    // a connection to 192.0.2.7, so the server (`sip`) is the remote end (`rip`), and the client
    // (`cip`) is the local end (`lip`). Conditions see an address without names as the empty text.
    let names = vec![(
        "192.0.2.7".parse().unwrap(),
        vec!["db.example".into(), "www.example".into()],
    )];
    let event = connect(FakeHost {
        names,
        ..FakeHost::default()
    });
    for (condition, expected) in [
        ("fd.sip.name = www.example", true),
        ("fd.sip.name in (other.example, db.example)", true),
        ("fd.sip.name = other.example", false),
        ("fd.sip.name != other.example", true),
        ("fd.sip.name != db.example", false),
        (
            "fd.rip.name = db.example and fd.rip.name = www.example",
            true,
        ),
        ("fd.cip.name = db.example", false),
        ("fd.cip.name != db.example", true),
        ("fd.lip.name = \"\"", true),
    ] {
        check(&event, condition, expected);
    }
    assert_eq!(
        print(&event, "%fd.sip.name %fd.cip.name"),
        "db.example <NA>"
    );
}
