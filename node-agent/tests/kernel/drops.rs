//! Sequence numbers and drop counters.

use std::collections::BTreeMap;

use tiercel_agent_capture::kernel_event::KernelEventData;
use tiercel_agent_capture::{
    Class, DropReport, KernelEvent, KernelOptions, KernelSource, Progress, RequiredSyscalls, Source,
};

use crate::harness::{Workload, capture};

/// Returns the sequence numbers for each class and CPU, in delivery order.
fn sequence_numbers(events: &[KernelEvent]) -> BTreeMap<(Class, u16), Vec<u64>> {
    let mut streams: BTreeMap<_, Vec<u64>> = BTreeMap::new();
    for event in events {
        streams
            .entry((event.class, event.cpu))
            .or_default()
            .push(event.sequence);
    }
    streams
}

#[test]
fn sequence_numbers_are_contiguous_without_drops() {
    let Some(captured) = capture("paths") else {
        return;
    };
    for (stream, numbers) in sequence_numbers(&captured.events) {
        let expected: Vec<u64> = (1..).take(numbers.len()).collect();
        assert_eq!(numbers, expected, "{stream:?}");
    }
    assert!(captured.events.is_sorted_by_key(|event| event.boot_ns));
}

/// The workload tries to open a missing file 20,000 times.
#[test]
fn ring_buffer_drops_are_counted_exactly() {
    let Some(mut workload) = Workload::start("flood") else {
        return;
    };

    // One byte is rounded up to the minimum ring buffer size. Nothing drains the buffer while the
    // workload runs.
    let mut source = KernelSource::open(&KernelOptions {
        ring_buffer_size: 1,
        ..workload.options()
    })
    .unwrap();
    workload.run();
    let events = drain_remaining(&mut source);

    let drops = source.drops();
    assert!(
        drops.dropped() + drops.rate_limited() > 1000,
        "20000 events should overflow the buffer: {drops:?}"
    );
    assert_all_accounted_for(&drops, &events);

    // Critical events have their own ring buffer, which opens can't fill.
    let critical = drops
        .classes
        .iter()
        .filter(|counters| counters.class == Class::Critical);
    assert_eq!(
        critical.map(|counters| counters.dropped).sum::<u64>(),
        0,
        "a flood of opens must not displace execs, forks and exits"
    );
}

/// Reads the remaining events after the workload exits. The last events in a batch may be held back
/// until the next read.
fn drain_remaining(source: &mut KernelSource) -> Vec<KernelEvent> {
    let mut events = Vec::new();
    let mut empty_reads = 0;
    while empty_reads < 3 {
        let read = source.next_batch(&mut events).unwrap();
        empty_reads = if read.events == 0 && read.progress == Progress::CaughtUp {
            empty_reads + 1
        } else {
            0
        };
        std::thread::sleep(source.poll_interval());
    }
    events
}

/// Asserts that every captured event was delivered, dropped or rate-limited: in total, per CPU and
/// class, and per cgroup.
#[track_caller]
fn assert_all_accounted_for(drops: &DropReport, events: &[KernelEvent]) {
    assert_eq!(
        drops.captured(),
        drops.dropped() + drops.rate_limited() + events.len() as u64
    );

    // Sequence numbers increase within each CPU and class.
    let streams = sequence_numbers(events);
    for counters in &drops.classes {
        let numbers = streams
            .get(&(counters.class, counters.cpu))
            .map_or(&[][..], Vec::as_slice);
        assert!(numbers.is_sorted_by(|previous, next| previous < next));
        assert_eq!(
            counters.captured - counters.dropped - counters.rate_limited,
            numbers.len() as u64,
            "{counters:?}"
        );
    }

    let cgroup_total: u64 = drops
        .cgroups
        .iter()
        .map(|cgroup| cgroup.dropped + cgroup.rate_limited)
        .sum();
    assert_eq!(
        cgroup_total,
        drops.dropped() + drops.rate_limited(),
        "every drop should be attributed to a cgroup: {drops:?}"
    );
}

/// Nothing drains the ring buffers until the workload exits.
#[test]
fn cgroups_are_rate_limited_when_ring_buffer_is_nearly_full() {
    let Some(mut workload) = Workload::start("flood") else {
        return;
    };

    // Two sensors with minimum-size ring buffers capture the same flood. The first limits each
    // cgroup to one event per second while its buffer is nearly full.
    let mut limited = KernelSource::open(&KernelOptions {
        ring_buffer_size: 1,
        cgroup_rate_limit: 1,
        ..workload.options()
    })
    .unwrap();
    let mut unlimited = KernelSource::open(&KernelOptions {
        ring_buffer_size: 1,
        cgroup_rate_limit: 0,
        ..workload.options()
    })
    .unwrap();
    workload.run();

    // Both sensors lose events, but only `limited` may count them as rate-limited.
    let (limited_events, unlimited_events) = (
        drain_remaining(&mut limited),
        drain_remaining(&mut unlimited),
    );
    let (limited, unlimited) = (limited.drops(), unlimited.drops());
    assert_all_accounted_for(&limited, &limited_events);
    assert_all_accounted_for(&unlimited, &unlimited_events);
    assert_eq!(
        unlimited.rate_limited(),
        0,
        "the limit is disabled: {unlimited:?}"
    );
    assert!(
        unlimited.dropped() > 0 && limited.rate_limited() > 0,
        "{unlimited:?} {limited:?}"
    );
}

/// Nothing drains the ring buffers, so only the rate limit can leave room for other cgroups. The
/// higher limit does so only because it falls as the ring fills.
#[test]
fn flood_of_other_calls_leaves_room_in_the_normal_ring() {
    let Some(mut workload) = Workload::start("flood of fchdir") else {
        return;
    };
    let sources = [1, 100_000, 0].map(|cgroup_rate_limit| {
        KernelSource::open(&KernelOptions {
            cgroup_rate_limit,
            ..workload.options()
        })
    });
    workload.run();

    let [limited, loosely_limited, unlimited] = sources.map(|source| {
        let mut source = source.unwrap();
        let events = drain_remaining(&mut source);
        assert_all_accounted_for(&source.drops(), &events);
        events.len()
    });
    assert!(limited < unlimited * 9 / 10, "{limited} of {unlimited}");
    assert!(
        loosely_limited < unlimited * 95 / 100,
        "{loosely_limited} of {unlimited}"
    );
}

/// The workload starts 3,000 threads, and then executes `true marked` 20 times.
#[test]
fn fork_flood_does_not_displace_execs() {
    let Some(mut workload) = Workload::start("forks and execs") else {
        return;
    };

    // Nothing drains the minimum-size ring buffer while the workload runs, so the forks overflow
    // it.
    let mut source = KernelSource::open(&KernelOptions {
        ring_buffer_size: 1,
        ..workload.options()
    })
    .unwrap();
    workload.run();
    let events = drain_remaining(&mut source);

    let drops = source.drops();
    assert_all_accounted_for(&drops, &events);
    assert!(
        drops.dropped() > 0,
        "thousands of forks should overflow the buffer: {drops:?}"
    );

    // Every exec must still arrive.
    let is_marked_exec = |event: &&KernelEvent| match &event.data {
        KernelEventData::Exec(exec) => exec
            .arguments
            .iter()
            .any(|argument| &**argument == "marked"),
        _ => false,
    };
    let expected_execs = 20;
    assert_eq!(events.iter().filter(is_marked_exec).count(), expected_execs);
}

#[test]
fn unneeded_syscalls_are_not_captured() {
    let Some(mut workload) = Workload::start("flood") else {
        return;
    };
    let mut source = KernelSource::open(&workload.options()).unwrap();
    source
        .set_syscalls(&RequiredSyscalls::for_process_table())
        .unwrap();
    workload.run();
    let bulk_event_count = source
        .drops()
        .classes
        .iter()
        .filter(|counters| counters.class == Class::Bulk)
        .map(|counters| counters.captured)
        .sum::<u64>();
    assert_eq!(bulk_event_count, 0);
}
