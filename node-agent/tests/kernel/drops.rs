//! Sequence numbers and drop counters.

use std::collections::BTreeMap;

use tiercel_agent_capture::kernel_event::KernelEventData;
use tiercel_agent_capture::{
    Class, DropReport, KernelEvent, KernelOptions, KernelSource, Progress, RequiredSyscalls, Source,
};

use crate::harness::{Workload, capture};

/// Returns the sequence numbers of each class and CPU in the order of delivery.
fn sequences(events: &[KernelEvent]) -> BTreeMap<(Class, u16), Vec<u64>> {
    let mut found: BTreeMap<_, Vec<u64>> = BTreeMap::new();
    for event in events {
        found
            .entry((event.class, event.cpu))
            .or_default()
            .push(event.sequence);
    }
    found
}

#[test]
fn without_drops_sequence_numbers_are_contiguous() {
    let Some(captured) = capture("paths") else {
        return;
    };
    for (stream, numbers) in sequences(&captured.events) {
        let expected: Vec<u64> = (1..).take(numbers.len()).collect();
        assert_eq!(numbers, expected, "{stream:?}");
    }
    assert!(captured.events.is_sorted_by_key(|event| event.boot_ns));
}

/// The workload `flood` is a child process that tries 20,000 times to open a missing file.
#[test]
fn drops_of_a_small_ring_buffer_are_counted_exactly() {
    let Some(mut workload) = Workload::start("flood") else {
        return;
    };

    // The size of one byte is rounded up to the smallest ring buffer. Nothing reads the buffer
    // while the workload runs.
    let mut source = KernelSource::open(&KernelOptions {
        ring_buffer_size: 1,
        ..workload.options()
    })
    .unwrap();
    workload.run();
    let events = drain_rest(&mut source);

    // `assert_sums` checks that each captured event was delivered, dropped or rate-limited.
    let drops = source.drops();
    assert!(
        drops.dropped() + drops.rate_limited() > 1000,
        "20000 events exceed the buffer: {drops:?}"
    );
    assert_sums(&drops, &events);

    // Critical events have a ring buffer of their own, which opens cannot fill.
    let critical = drops
        .classes
        .iter()
        .filter(|row| row.class == Class::Critical);
    assert_eq!(
        critical.map(|row| row.dropped).sum::<u64>(),
        0,
        "a flood of opens must not displace execs, forks and exits"
    );
}

/// Reads the remaining events after the workload has exited. The last events of a read may be
/// delayed until the next one.
fn drain_rest(source: &mut KernelSource) -> Vec<KernelEvent> {
    let mut events = Vec::new();
    let mut quiet = 0;
    while quiet < 3 {
        let read = source.next_batch(&mut events).unwrap();
        quiet = if read.events == 0 && read.progress == Progress::CaughtUp {
            quiet + 1
        } else {
            0
        };
        std::thread::sleep(source.poll_interval());
    }
    events
}

/// Checks that each captured event was delivered, dropped or rate-limited: in total, for every CPU
/// and class, and by cgroup.
#[track_caller]
fn assert_sums(drops: &DropReport, events: &[KernelEvent]) {
    assert_eq!(
        drops.captured(),
        drops.dropped() + drops.rate_limited() + events.len() as u64
    );

    // The sequence numbers of the delivered events increase within each CPU and class.
    let streams = sequences(events);
    for row in &drops.classes {
        let numbers = streams
            .get(&(row.class, row.cpu))
            .map_or(&[][..], Vec::as_slice);
        assert!(numbers.is_sorted_by(|previous, next| previous < next));
        assert_eq!(
            row.captured - row.dropped - row.rate_limited,
            numbers.len() as u64,
            "{row:?}"
        );
    }

    let of_cgroups: u64 = drops
        .cgroups
        .iter()
        .map(|row| row.dropped + row.rate_limited)
        .sum();
    assert_eq!(
        of_cgroups,
        drops.dropped() + drops.rate_limited(),
        "each drop is attributed to a cgroup: {drops:?}"
    );
}

/// The workload `flood` is a child process that tries 20,000 times to open a missing file. Nothing
/// reads the ring buffers until it has exited.
#[test]
fn full_ring_buffers_are_rate_limited_by_cgroup() {
    let Some(mut workload) = Workload::start("flood") else {
        return;
    };

    // Two sensors with the smallest ring buffers capture the same flood. `limited` allows a cgroup
    // one event per second while its buffer is nearly full, and `free` has no limit.
    let mut limited = KernelSource::open(&KernelOptions {
        ring_buffer_size: 1,
        cgroup_rate_limit: 1,
        ..workload.options()
    })
    .unwrap();
    let mut free = KernelSource::open(&KernelOptions {
        ring_buffer_size: 1,
        cgroup_rate_limit: 0,
        ..workload.options()
    })
    .unwrap();
    workload.run();

    // `assert_sums` checks that each captured event was delivered, dropped or rate-limited. Both
    // sensors lose events, but only `limited` may count them as rate-limited.
    let (limited_seen, free_seen) = (drain_rest(&mut limited), drain_rest(&mut free));
    let (limited, free) = (limited.drops(), free.drops());
    assert_sums(&limited, &limited_seen);
    assert_sums(&free, &free_seen);
    assert_eq!(free.rate_limited(), 0, "the limit is disabled: {free:?}");
    assert!(
        free.dropped() > 0 && limited.rate_limited() > 0,
        "{free:?} {limited:?}"
    );
}

/// The workload starts 3,000 threads, and then executes `true marked` 20 times.
#[test]
fn floods_of_forks_displace_no_execs() {
    let Some(mut workload) = Workload::start("forks and execs") else {
        return;
    };

    // The size of one byte is rounded up to the smallest ring buffer. Nothing reads the buffer
    // while the workload runs, so the forks overflow it.
    let mut source = KernelSource::open(&KernelOptions {
        ring_buffer_size: 1,
        ..workload.options()
    })
    .unwrap();
    workload.run();
    let events = drain_rest(&mut source);

    // `assert_sums` checks that each captured event was delivered, dropped or rate-limited.
    let drops = source.drops();
    assert_sums(&drops, &events);
    assert!(
        drops.dropped() > 0,
        "thousands of forks exceed the buffer: {drops:?}"
    );

    // All execs must arrive nevertheless.
    let is_marked_exec = |event: &&KernelEvent| match &event.data {
        KernelEventData::Exec(exec) => exec
            .arguments
            .iter()
            .any(|argument| &**argument == "marked"),
        _ => false,
    };
    let execs_of_workload = 20;
    assert_eq!(
        events.iter().filter(is_marked_exec).count(),
        execs_of_workload
    );
}

#[test]
fn unneeded_syscalls_are_not_captured() {
    let Some(mut workload) = Workload::start("flood") else {
        return;
    };
    let mut source = KernelSource::open(&workload.options()).unwrap();
    source.set_syscalls(&RequiredSyscalls::state()).unwrap();
    workload.run();
    let bulk = source
        .drops()
        .classes
        .iter()
        .filter(|row| row.class == Class::Bulk)
        .map(|row| row.captured)
        .sum::<u64>();
    assert_eq!(bulk, 0);
}
