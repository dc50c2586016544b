//! The evaluation of an event without an alert must not allocate memory.

use std::collections::BTreeMap;

use tiercel_detection::Event;

use super::alerts::falco_rules;
use super::{captures, counting, each_event, engine, folder, part};

#[test]
fn events_without_an_alert_allocate_nothing() {
    // The test is skipped without the captures or Falco's rules.
    let Some(folder) = folder() else { return };
    if part(&folder, "../rules").is_none() {
        return;
    }
    let mut engine = engine(&falco_rules(&folder));
    let mut events: Vec<Event> = Vec::new();
    captures(&folder)
        .values()
        .for_each(|capture| each_event(capture, |event| events.push(event.clone())));
    let mut alerts = Vec::new();

    // The first pass allocates the buffers that all later ones reuse.
    events
        .iter()
        .for_each(|event| engine.evaluate(event, &mut alerts));

    // The second pass measures each event. `counting` is the global allocator of this test program,
    // which counts its allocations.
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
    println!("allocations: none for {without_alert} events without an alert");
    assert!(without_alert > 0, "all events cause alerts");
    assert!(
        allocations_by_type.is_empty(),
        "allocations by event type: {allocations_by_type:?}"
    );
}
