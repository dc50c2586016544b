//! Replays arbitrary bytes as a `.scap` file through all stages: reading blocks, converting legacy
//! event formats, tracking the host's state, and evaluating rules.

#![no_main]

use std::cell::RefCell;
use std::io::Cursor;

use jiff::tz::TimeZone;
use libfuzzer_sys::fuzz_target;
use tiercel_detection::{Engine, LoadOptions, Matching, OutputContext, RuleFile, RuleSet};
use tiercel_scap::CaptureState;
use tiercel_scap::file::{Reader, ScapError};

thread_local! {
    /// Reused across runs because the rules are fixed and the engine keeps no state between events.
    static ENGINE: RefCell<Engine> = RefCell::new(engine());
}

fuzz_target!(|bytes: &[u8]| {
    if let Err(error) = replay(bytes.to_owned()) {
        assert!(
            error.to_string().contains("offset"),
            "error is missing an offset: {error}"
        );
    }
});

/// Evaluates the rules against every event in a capture.
fn replay(bytes: Vec<u8>) -> Result<(), ScapError> {
    let (mut reader, metadata) = Reader::from_input(Cursor::new(bytes))?;
    let mut state = CaptureState::new(&metadata);
    let mut alerts = Vec::new();
    while let Some(captured) = reader.next_event()? {
        let Some(event) = state.handle(&captured) else {
            continue;
        };
        ENGINE.with_borrow_mut(|engine| engine.evaluate(&event, &mut alerts));
        for alert in alerts.drain(..) {
            drop(alert.to_falco_json());
        }
    }
    Ok(())
}

fn engine() -> Engine {
    let files = [RuleFile {
        name: "rules.yaml".into(),
        text: include_str!("../rules.yaml").into(),
    }];
    let options = LoadOptions {
        matching: Matching::All,
        ..LoadOptions::default()
    };
    let (rules, report) = RuleSet::load(&files, &options);
    assert!(report.is_ok(), "{report}");
    let context = OutputContext::new("fuzz".into(), TimeZone::UTC);
    Engine::new(rules, context)
}
