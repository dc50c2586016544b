//! Kernel filters derived from the official Falco rules must keep every event that causes an alert.

use std::collections::BTreeMap;

use tiercel_detection::{Event, RuleFile};

use super::alerts::falco_rules;
use super::{captures, each_event, engine, folder, part};

/// Numbers of events of one type.
#[derive(Default)]
struct Counts {
    total: u64,
    /// Events without an alert that the kernel would filter.
    filtered: u64,
}

/// Asserts that the kernel filters derived from `rules` discard no event that causes an alert, in
/// any capture. Returns the total and filtered counts of each event type that the rules use.
fn assert_no_alert_is_filtered(rules: &[RuleFile]) -> BTreeMap<&'static str, Counts> {
    let mut kinds: BTreeMap<&'static str, Counts> = BTreeMap::new();
    let Some(folder) = folder() else { return kinds };
    for (name, path) in captures(&folder) {
        let mut engine = engine(rules);
        let filters = engine.rules().value_filters();
        let mut alerts = Vec::new();
        let mut evaluate = |event: &Event| {
            // No rule uses this event type.
            if filters.of(event.kind).passes_none() {
                return;
            }
            alerts.clear();
            engine.evaluate(event, &mut alerts);
            let passes = filters.passes(event);
            assert!(
                passes || alerts.is_empty(),
                "{name}: '{}' matches the filtered {event:?}",
                alerts[0].rule
            );
            let counts = kinds.entry(event.kind.name()).or_default();
            counts.total += 1;
            counts.filtered += u64::from(!passes);
        };
        each_event(&path, &mut evaluate);
    }
    kinds
}

#[test]
fn filters_keep_every_event_with_an_alert() {
    let Some(folder) = folder() else { return };
    if part(&folder, "../rules").is_none() {
        return;
    }

    // The first file of Falco's rules is tested alone, and then all files together.
    let all = falco_rules(&folder);
    for rules in [&all[..1], &all[..]] {
        let kinds = assert_no_alert_is_filtered(rules);

        // Prints how effective the filters are, for information only.
        println!(
            "{} official rule files: event type, events with rules, filtered events",
            rules.len()
        );
        for (kind, Counts { total, filtered }) in &kinds {
            println!(
                "{kind:>16} {total:>9} {filtered:>9} {:>5.1} %",
                *filtered as f64 * 100.0 / *total as f64
            );
        }
        let total: u64 = kinds.values().map(|counts| counts.total).sum();
        let filtered: u64 = kinds.values().map(|counts| counts.filtered).sum();
        println!(
            "{:>16} {total:>9} {filtered:>9} {:>5.1} %",
            "all",
            filtered as f64 * 100.0 / total as f64
        );

        // Filters that let everything pass would make this test meaningless.
        assert!(filtered > 0, "no event is filtered");
    }
}
