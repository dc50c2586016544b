//! Evaluating an event must not allocate unless it raises an alert.

use std::collections::BTreeMap;

use tiercel_detection::Event;

use super::alerts::falco_rules;
use super::{capture_dir, captures, counting, engine, fixture, for_each_event};

#[test]
fn events_without_an_alert_allocate_nothing() {
    let Some(dir) = capture_dir() else { return };
    if fixture(&dir, "../rules").is_none() {
        return;
    }
    let mut engine = engine(&falco_rules(&dir));
    let mut events: Vec<Event> = Vec::new();
    captures(&dir)
        .values()
        .for_each(|capture| for_each_event(capture, |event| events.push(event.clone())));
    let mut alerts = Vec::new();

    // Warm up, so that the reusable buffers are already allocated.
    events
        .iter()
        .for_each(|event| engine.evaluate(event, &mut alerts));

    let mut allocations_by_type: BTreeMap<&str, u64> = BTreeMap::new();
    let mut without_alert = 0;
    for event in &events {
        alerts.clear();
        let before = counting::allocations();
        engine.evaluate(event, &mut alerts);
        let allocations = counting::allocations() - before;
        if alerts.is_empty() {
            without_alert += 1;
            if allocations > 0 {
                *allocations_by_type.entry(event.kind.name()).or_default() += allocations;
            }
        }
    }
    println!("allocations: checked {without_alert} events that raised no alert");
    assert!(without_alert > 0, "every event raised an alert");
    assert!(
        allocations_by_type.is_empty(),
        "allocations by event type: {allocations_by_type:?}"
    );
}
