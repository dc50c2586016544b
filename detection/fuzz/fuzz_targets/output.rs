//! Fuzzes the parser for rule output formats. Every accepted format must render without panicking.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tiercel_detection::FieldMap;
use tiercel_detection::output::Format;

fuzz_target!(|text: &str| {
    let Ok(format) = Format::parse(text) else {
        return;
    };
    let event =
        r#"{"evt.type":"openat","evt.rawtime":1795430033419063181,"proc.name":"cat","user.uid":0}"#;
    let event = FieldMap::parse(event).expect("event should be valid");
    drop(format.render(&event));
    if let Some(rendered) = Format::parse(&format!("*{text}"))
        .ok()
        .and_then(|format| format.render(&event))
    {
        assert!(
            rendered.fields.len() <= text.len(),
            "more fields than bytes in the format string"
        );
    }
});
