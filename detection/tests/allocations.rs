//! Events without alerts cause no allocations, for all kinds of events and any number of rules.

#[path = "../benches/counting.rs"]
mod counting;
#[path = "../benches/workload.rs"]
mod workload;

use tiercel_detection::{Engine, Event, LoadOptions, RuleFile, RuleSet};

#[global_allocator]
static ALLOCATOR: counting::Counting = counting::Counting;

/// Checks that these rules evaluate events without an allocation, as long as no rule fires.
#[track_caller]
fn check(files: &[RuleFile]) {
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
    let mut pass = || {
        events
            .iter()
            .for_each(|event| engine.evaluate(event, &mut alerts))
    };
    // The first pass allocates the buffers that are reused later.
    pass();
    let before = counting::allocations();
    pass();
    let made = counting::allocations() - before;
    assert!(alerts.is_empty(), "{} fired", alerts[0].rule);
    assert_eq!(made, 0, "allocations for {} events", events.len());
}

#[test]
fn events_without_alerts_cause_no_allocations() {
    check(&[workload::generated(600)]);
    for names in [workload::ALL, workload::STABLE] {
        let Some(files) = workload::official(names) else {
            return tiercel_skip::skip("Falco's rules are missing; run `make compat-data`");
        };
        check(&files);
    }
}
