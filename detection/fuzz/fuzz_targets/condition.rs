//! Fuzzes the condition parser. Apart from the exceptions below, accepted conditions must survive a
//! round trip through `Display`.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tiercel_detection::condition::{DEPTH_MAX, parse, required_kinds};

fuzz_target!(|text: &str| {
    let Ok(expression) = parse(text, DEPTH_MAX) else {
        return;
    };
    // Errors are fine; only check for panics.
    drop(required_kinds(&expression));
    let printed = expression.to_string();
    // Skip inputs that can't round-trip. The parser collapses repeated negations, and Falco's
    // canonical form omits quotes around brackets and commas and replaces invalid UTF-8 with
    // U+FFFD.
    if printed.contains("not not")
        || printed.contains('\u{fffd}')
        || text.contains(['"', '\'', '\\'])
    {
        return;
    }
    // Printing adds parentheses, so the result may exceed the depth limit.
    if let Ok(reparsed) = parse(&printed, DEPTH_MAX) {
        assert_eq!(reparsed.to_string(), printed, "{text:?}");
    }
});
