//! Fuzzes the condition parser: accepted text must be displayed as text that parses to the same
//! condition.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tiercel_detection::condition::{DEPTH_MAX, parse, required_kinds};

fuzz_target!(|text: &str| {
    let Ok(expression) = parse(text, DEPTH_MAX) else {
        return;
    };
    // Errors are allowed, panics are not.
    drop(required_kinds(&expression));
    let printed = expression.to_string();
    // Several negations are parsed as one or none. Falco's canonical form omits quotes around
    // brackets and commas, and replaces invalid UTF-8 by U+FFFD.
    if printed.contains("not not")
        || printed.contains('\u{fffd}')
        || text.contains(['"', '\'', '\\'])
    {
        return;
    }
    // The displayed text has additional parentheses, so it may exceed the depth limit.
    if let Ok(again) = parse(&printed, DEPTH_MAX) {
        assert_eq!(again.to_string(), printed, "{text:?}");
    }
});
