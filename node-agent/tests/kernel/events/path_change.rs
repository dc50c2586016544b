//! Path arguments that change during the system call.

use tiercel_agent_capture::kernel_event::KernelEventData;
use tiercel_agent_enrich::{Enricher, LinuxHost, Options};
use tiercel_detection::event::kinds;

use crate::harness::{call_name, capture};

/// The workload calls `truncate` twice. During the first call, another thread overwrites the path
/// argument `calm` with `wild`.
#[test]
fn path_changes_during_a_syscall_are_reported() {
    let Some(captured) = capture("path change") else {
        return;
    };
    let mut path_changes = captured
        .events
        .iter()
        .filter(|event| matches!(event.data, KernelEventData::PathChange(_)));
    let event = path_changes.next().unwrap();
    assert!(
        path_changes.next().is_none(),
        "the second syscall's path doesn't change"
    );
    let KernelEventData::PathChange(change) = &event.data else {
        unreachable!()
    };
    assert_eq!((call_name(change.syscall), change.result), ("truncate", 0));

    // The second path is empty because `truncate` takes only one.
    let [at_exit, at_entry] = [&change.at_exit, &change.at_entry]
        .map(|[first, second]| (captured.abbreviate(first), second.to_string()));
    assert_eq!(at_exit, ("$D/wild".to_owned(), String::new()));
    assert_eq!(
        at_entry,
        ("$D/calm".to_owned(), String::new()),
        "the kernel copied the path before it changed"
    );

    // Rules see the change as an asynchronous event.
    let mut host = LinuxHost::new();
    let snapshot = host.snapshot().unwrap();
    let event = Enricher::new(&snapshot, Box::new(host), Options::default())
        .handle(event)
        .unwrap();
    assert_eq!(event.kind, kinds::ASYNCEVENT);
}
