//! Fuzzes both configuration parsers. They must terminate without panicking, and every rejected
//! file must produce an error with a location.

#![no_main]

use std::path::Path;

use libfuzzer_sys::fuzz_target;
use tiercel_aggregator_config::{Config, Directories, SharedConfig};

fuzz_target!(|text: &str| {
    let local = Config::parse(Path::new("fuzz.yaml"), text, []).err();
    let shared = SharedConfig::parse("fuzz.yaml", text, &Directories::default()).err();

    for errors in local.into_iter().chain(shared) {
        drop(errors.to_string());
        let lines = errors.lines();
        assert!(
            !lines.is_empty() && lines.iter().all(|error| error.starts_with("fuzz.yaml:")),
            "{lines:?}"
        );
    }
});
