//! Tests for fields that depend on the event stream or host state.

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

/// A fake host that counts queries.
#[derive(Debug, Default)]
struct FakeHost {
    queries: AtomicU64,
    hostnames: Vec<(IpAddr, Vec<Text>)>,
}

impl FakeHost {
    fn record_query(&self) {
        self.queries.fetch_add(1, Ordering::Relaxed);
    }
}

impl HostState for FakeHost {
    fn resources(&self, _: &Event) -> Option<Resources> {
        self.record_query();
        Some(Resources {
            threads: 4,
            memory_kib: Some([3000, 200, 10]),
            page_faults: [1, 70],
            cpu_percent: [1.5, 0.25],
            fd_limit: 50,
        })
    }

    fn fd_count(&self, _: &Event) -> Option<u64> {
        self.record_query();
        Some(5)
    }

    fn fd_kinds(&self, _: &Event) -> Option<Vec<FdKind>> {
        self.record_query();
        Some(vec![FdKind::File, FdKind::Ipv4])
    }

    fn descriptor(&self, _: &Event, number: u32) -> Option<(FdKind, Text)> {
        self.record_query();
        (number == 0).then(|| (FdKind::Pipe, "pipe:[7]".into()))
    }

    fn sha256(&self, _: &Event, _: crate::event::HashedFile) -> Option<Text> {
        None
    }

    fn indicator(&self, _: &Event) -> Option<crate::event::IndicatorMatch> {
        None
    }

    fn hostnames_for(&self, address: IpAddr) -> Option<std::sync::Arc<[Text]>> {
        self.record_query();
        self.hostnames
            .iter()
            .find(|(known, _)| *known == address)
            .map(|(_, names)| names.clone().into())
    }

    fn has_timed_out(&self, _: &Event) -> bool {
        false
    }
}

fn connect_event(host: FakeHost) -> Event {
    let endpoint = |text: &str, port| {
        Some(Endpoint {
            address: text.parse().unwrap(),
            port,
        })
    };
    let socket = Socket {
        protocol: L4Protocol::Tcp,
        local: endpoint("10.0.0.1", 40000),
        remote: endpoint("192.0.2.7", 443),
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
    event.context.host = Some(std::sync::Arc::new(host));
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

fn render(event: &Event, format: &str) -> String {
    let context = context();
    Format::parse(&format!("*{format}"))
        .unwrap()
        .render(&EventView::new(event, &context))
        .unwrap()
        .text
}

#[test]
fn computes_relative_and_delta_times() {
    let mut event = event(kinds::CONNECT, Process::unknown(9), &[]);
    event.context.first_event_time = Timestamp(event.time.0 - 3_000_000_007);
    event.context.previous_event_time = Timestamp(event.time.0 - 1_000_000_002);
    let format = "%evt.reltime %evt.reltime.s %evt.reltime.ns %evt.deltatime %evt.deltatime.s %evt.deltatime.ns";
    assert_eq!(render(&event, format), "3000000007 3 7 1000000002 1 2");
    check(
        &event,
        "evt.deltatime = 1000000002 and evt.reltime.s = 3",
        true,
    );
    // Events from different CPUs can arrive out of order.
    event.context.previous_event_time = Timestamp(event.time.0 + 5);
    check(&event, "evt.deltatime = 0", true);
}

#[test]
fn evt_around_compares_the_distance_in_milliseconds() {
    let mut event = event(kinds::CONNECT, Process::unknown(9), &[]);
    event.time = Timestamp(1_000_000_000);
    for (timestamp_ns, within) in [
        (1_000_000_000, true),
        (1_002_000_000, true),
        (1_002_000_001, false),
        (998_000_000, true),
        (997_999_999, false),
    ] {
        check(&event, &format!("evt.around[{timestamp_ns}] = 2"), within);
    }
}

#[test]
fn resources_and_descriptors_are_read_from_the_host() {
    let event = connect_event(FakeHost::default());
    let numbers = "%proc.nthreads %proc.nchilds %proc.vmsize %proc.vmrss %proc.vmswap %thread.pfmajor %thread.pfminor";
    assert_eq!(render(&event, numbers), "4 3 3000 200 10 1 70");
    assert_eq!(
        render(&event, "%proc.fdopencount of %proc.fdlimit"),
        "5 of 50"
    );
    assert_eq!(
        render(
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

    // The `thread.*` memory fields are 0 for all but the main thread.
    check(&event, "thread.vmsize = 3000", true);
    let worker = Event {
        thread_id: 10,
        ..connect_event(FakeHost::default())
    };
    check(
        &worker,
        "thread.vmsize = 0 and thread.vmrss = 0 and proc.vmsize = 3000",
        true,
    );

    // These fields are missing without host access.
    let without_host = Event {
        context: EventContext::default(),
        ..connect_event(FakeHost::default())
    };
    check(
        &without_host,
        "proc.nthreads exists or proc.fdopencount exists or proc.stdin.type exists",
        false,
    );
}

#[test]
fn host_is_queried_only_after_other_tests_match() {
    let host = std::sync::Arc::new(FakeHost::default());
    let mut event = connect_event(FakeHost::default());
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
fn compares_every_hostname_for_an_address() {
    // The remote server has two hostnames and the local client has none. `=` requires at least one
    // hostname to match, `!=` requires all of them to differ, and outputs print the first.
    let hostnames = vec![(
        "192.0.2.7".parse().unwrap(),
        vec!["db.example".into(), "www.example".into()],
    )];
    let event = connect_event(FakeHost {
        hostnames,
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
        render(&event, "%fd.sip.name %fd.cip.name"),
        "db.example <NA>"
    );
}
