//! The evaluation of an event without an alert must not allocate memory.

use std::collections::BTreeMap;

use tiercel_detection::Event;

use super::alerts::falco_rules;
use super::{captures, counting, each_event, engine, folder, part};

#[test]
fn events_without_an_alert_allocate_nothing() {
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
    let mut allocating: BTreeMap<&str, u64> = BTreeMap::new();
    let mut quiet = 0;
    for event in &events {
        alerts.clear();
        let before = counting::allocations();
        engine.evaluate(event, &mut alerts);
        let allocations = counting::allocations() - before;
        if alerts.is_empty() {
            quiet += 1;
            if allocations > 0 {
                *allocating.entry(event.kind.name()).or_default() += allocations;
            }
        }
    }
    println!("allocations: none for {quiet} events without an alert");
    assert!(quiet > 0, "all events cause alerts");
    assert!(
        allocating.is_empty(),
        "allocations by event type: {allocating:?}"
    );
}
