//! Checks that evaluating an event doesn't allocate unless it raises an alert, regardless of the
//! event kind or the number of rules.

#[path = "../benches/counting.rs"]
mod counting;
#[path = "../benches/workload.rs"]
mod workload;

use tiercel_detection::{Engine, Event, LoadOptions, RuleFile, RuleSet};

#[global_allocator]
static ALLOCATOR: counting::CountingAllocator = counting::CountingAllocator;

#[track_caller]
fn assert_no_allocations(files: &[RuleFile]) {
    let (rules, report) = RuleSet::load(files, &LoadOptions::default());
    assert!(report.is_ok(), "{report}");
    let mut engine = Engine::new(rules, workload::context());
    let mut alerts = Vec::new();
    let events: Vec<Event> = [
        workload::opens(),
        workload::execs(),
        workload::connects(),
        workload::mix(),
    ]
    .into_iter()
    .flatten()
    .collect();
    let mut evaluate_all = || {
        events
            .iter()
            .for_each(|event| engine.evaluate(event, &mut alerts))
    };
    // Warm up the reusable buffers.
    evaluate_all();
    let before = counting::allocations();
    evaluate_all();
    let allocation_count = counting::allocations() - before;
    assert!(alerts.is_empty(), "{} fired", alerts[0].rule);
    assert_eq!(
        allocation_count,
        0,
        "allocations for {} events",
        events.len()
    );
}

#[test]
fn non_matching_events_do_not_allocate() {
    assert_no_allocations(&[workload::generated_rules(600)]);
    for names in [workload::ALL, workload::STABLE] {
        let Some(files) = workload::official_rules(names) else {
            return tiercel_skip::skip("Falco's rules are missing; run `make compat-data`");
        };
        assert_no_allocations(&files);
    }
}
