//! Events may omit fields that no rule reads, but must contain every field that a rule does read.

use std::path::Path;

use tiercel_alert::Alert;
use tiercel_detection::RuleFile;
use tiercel_detection::field::{FieldId, FieldRef};
use tiercel_scap::CaptureState;
use tiercel_scap::file::Reader;

use super::{capture_dir, engine, fixture};

/// Evaluates a rule that prints `field`, and returns two lists of alerts: one from complete events,
/// and one from events with only the fields that the rule needs.
fn alerts(capture: &Path, field: &str) -> [Vec<Alert>; 2] {
    let text = format!(
        "- {{rule: r, desc: d, priority: INFO, condition: evt.type = open, output: '%{field}'}}"
    );
    let mut engine = engine(&[RuleFile {
        name: "field.yaml".to_owned(),
        text,
    }]);
    let (mut reader, metadata) = Reader::open(capture).unwrap();
    let mut states = [CaptureState::new(&metadata), CaptureState::new(&metadata)];
    states[1].set_rules(engine.rules());
    let mut alerts = [Vec::new(), Vec::new()];
    while let Some(captured) = reader.next_event().unwrap() {
        for (state, alerts) in states.iter_mut().zip(&mut alerts) {
            state
                .handle(&captured)
                .inspect(|event| engine.evaluate(event, alerts));
        }
    }
    alerts
}

#[test]
fn pruning_preserves_fields_used_by_rules() {
    let Some(capture) = capture_dir().and_then(|dir| fixture(&dir, "falco/cat_write.scap")) else {
        return;
    };
    // `proc.akey` is skipped, because it is valid only in the `by` list of a correlation.
    let ids = FieldId::all().filter(|id| *id != FieldId::ProcAkey);
    let names = ids
        .map(|id| id.field().name)
        .filter(|name| FieldRef::parse(name).is_ok());
    for name in names.filter(|name| {
        ["proc.", "thread.", "fd.types"]
            .iter()
            .any(|prefix| name.starts_with(prefix))
    }) {
        let [complete, pruned] = alerts(&capture, name);
        assert_eq!(complete.len(), 4, "{name}");
        assert_eq!(pruned, complete, "{name}");
    }
}
