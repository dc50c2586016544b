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
    let mut found = captured
        .events
        .iter()
        .filter(|event| matches!(event.data, KernelEventData::PathChange(_)));
    let event = found.next().unwrap();
    assert!(
        found.next().is_none(),
        "the second system call has an unchanged path"
    );
    let KernelEventData::PathChange(changed) = &event.data else {
        unreachable!()
    };
    assert_eq!(
        (call_name(changed.syscall), changed.result),
        ("truncate", 0)
    );

    // `now` has the paths at the end of the call, and `then` the paths at its start. The second
    // path is empty, because `truncate` has only one. `$D` stands for the directory of the
    // workload.
    let [now, then] = [&changed.now, &changed.then]
        .map(|[first, second]| (captured.short(first), second.to_string()));
    assert_eq!(now, ("$D/wild".to_owned(), String::new()));
    assert_eq!(
        then,
        ("$D/calm".to_owned(), String::new()),
        "the kernel had copied the path before the change"
    );

    // Rules see the change as an asynchronous event.
    let mut host = LinuxHost::new();
    let snapshot = host.snapshot().unwrap();
    let event = Enricher::new(&snapshot, Box::new(host), Options::default())
        .handle(event)
        .unwrap();
    assert_eq!(event.kind, kinds::ASYNCEVENT);
}
