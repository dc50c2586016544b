//! Fuzzes the `aggregator.yaml` parser. It must terminate without panicking, and every rejected
//! file must produce an error with a location.

#![no_main]

use std::path::Path;

use libfuzzer_sys::fuzz_target;
use tiercel_aggregator_config::Config;

fuzz_target!(|text: &str| {
    let Err(errors) = Config::parse(Path::new("fuzz.yaml"), text, []) else {
        return;
    };
    drop(errors.to_string());
    let lines = errors.lines();
    assert!(
        !lines.is_empty() && lines.iter().all(|error| error.starts_with("fuzz.yaml:")),
        "{lines:?}"
    );
});
