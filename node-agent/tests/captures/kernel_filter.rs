//! Kernel filters derived from the official Falco rules must keep every event that causes an alert.

use std::collections::BTreeMap;

use tiercel_detection::{Event, RuleFile};

use super::alerts::falco_rules;
use super::{capture_dir, captures, engine, fixture, for_each_event};

/// Counts for one event type.
#[derive(Default)]
struct Counts {
    total: u64,
    /// Events that the kernel filters would discard.
    filtered: u64,
}

/// Asserts that the kernel filters derived from `rules` keep every event that causes an alert,
/// across all captures. Returns the total and filtered counts for each event type that the rules
/// use.
fn assert_no_alert_is_filtered(rules: &[RuleFile]) -> BTreeMap<&'static str, Counts> {
    let mut kinds: BTreeMap<&'static str, Counts> = BTreeMap::new();
    let Some(dir) = capture_dir() else {
        return kinds;
    };
    for (name, path) in captures(&dir) {
        let mut engine = engine(rules);
        let filters = engine.rules().value_filters();
        let mut alerts = Vec::new();
        let mut evaluate = |event: &Event| {
            // No rule uses this event type.
            if filters.for_kind(event.kind).passes_none() {
                return;
            }
            alerts.clear();
            engine.evaluate(event, &mut alerts);
            let passes = filters.passes(event);
            assert!(
                passes || alerts.is_empty(),
                "{name}: '{}' matches an event that was filtered out: {event:?}",
                alerts[0].rule
            );
            let counts = kinds.entry(event.kind.name()).or_default();
            counts.total += 1;
            counts.filtered += u64::from(!passes);
        };
        for_each_event(&path, &mut evaluate);
    }
    kinds
}

#[test]
fn filters_keep_every_event_with_an_alert() {
    let Some(dir) = capture_dir() else { return };
    if fixture(&dir, "../rules").is_none() {
        return;
    }

    // Test Falco's main rule file alone, then all files together.
    let all = falco_rules(&dir);
    for rules in [&all[..1], &all[..]] {
        let kinds = assert_no_alert_is_filtered(rules);

        // Print the filter rates, for information only.
        println!(
            "official rule files: {}; columns: event type, total events, filtered events",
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
        assert!(filtered > 0, "no events were filtered");
    }
}
