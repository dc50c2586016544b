//! Corrects JSON that other programs write, although the format does not permit it.
//!
//! Whoever causes an event often chooses a part of its text, so one invalid value must not lose the alert.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::{Captures, Regex};
use rustc_hash::FxHashSet;
use serde_json::Value;

/// Values that are nested deeper become texts. `serde_json` rejects 128 levels.
const DEPTH_MAX: usize = 100;

/// Limit for the listed names of corrected members.
const LISTED_MAX: usize = 16;

/// Matches the tokens of JSON: strings, brackets, and all other values. Commas and colons are skipped.
static TOKENS: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"(?s)"(?:[^"\\]|\\.)*"|["{}\[\]]|[^\s"{}\[\],:]+"#)
        .expect("the expression is valid")
});

/// Matches, within a string: pairs of surrogates, single surrogates, other escape sequences, and
/// characters that lack an escape. Python and JavaScript write single surrogates for file names that
/// are not UTF-8.
static ESCAPES: LazyLock<Regex> = LazyLock::new(|| {
    let hex = "[0-9a-fA-F]{2}";
    let surrogates = format!(r"\\u[dD][89abAB]{hex}\\u[dD][c-fC-F]{hex}|\\u[dD][89a-fA-F]{hex}");
    let others = format!(r#"\\["\\/bfnrt]|\\u{hex}{hex}"#);
    Regex::new(&format!(r"{surrogates}|{others}|[\\\x00-\x1f]")).expect("the expression is valid")
});

/// A text that is valid JSON.
#[derive(Debug, Default)]
pub struct CorrectedJson {
    /// The object or array.
    pub text: String,
    /// The length of the object or array in the original text.
    pub original_len: usize,
    /// Names of the members that were corrected, up to a limit.
    pub members: BTreeSet<String>,
}

/// Returns the object or array at the start of a text as valid JSON; `None` if its end is missing.
///
/// Values that JSON does not have, such as `NaN`, and those that a parser changes or rejects, such as integers above 64 bits,
/// become texts. If a name occurs twice in an object, the second one gets a suffix.
pub fn correct(text: &str) -> Option<CorrectedJson> {
    let mut corrected = CorrectedJson::default();
    // The names of the members of each open object, except for objects that are nested too deeply.
    let mut known: Vec<FxHashSet<String>> = Vec::new();
    // The name of the member that is being read.
    let mut name = String::new();
    let mut depth = 0_usize;
    // Where the open value begins that is nested too deeply.
    let mut deep_from = 0;
    // The original text has been copied or replaced up to this position.
    let mut copied = 0;

    for token in TOKENS.find_iter(text) {
        // A replacement is for the text from `start` to `end`, which is usually the token.
        let mut start = token.start();
        let mut end = token.end();
        let replacement = match token.as_str() {
            "{" | "[" => {
                depth += 1;
                match depth {
                    ..DEPTH_MAX => known.push(FxHashSet::default()),
                    DEPTH_MAX => deep_from = start,
                    _ => {}
                }
                None
            }
            "}" | "]" => {
                depth = depth.checked_sub(1)?;
                let before = text[..start].trim_end();
                if depth + 1 == DEPTH_MAX {
                    // A value that is nested too deeply ends here, and becomes one string.
                    start = deep_from;
                    Some(quoted(&text[start..end]))
                } else if depth + 1 < DEPTH_MAX {
                    known.pop();
                    // A comma before the closing bracket is removed.
                    before.ends_with(',').then(|| {
                        start = before.len() - 1;
                        end = before.len();
                        String::new()
                    })
                } else {
                    None
                }
            }
            // The end of a string is missing.
            "\"" => return None,
            _ if depth >= DEPTH_MAX => None,
            value => {
                let names = known.last_mut()?;
                let valid = corrected_value(value);
                let is_name = text[end..].trim_start().starts_with(':');
                if is_name {
                    name = serde_json::from_str(&valid).unwrap_or_default();
                }

                if is_name && !names.insert(name.clone()) {
                    Some(quoted(&format!("{name} (duplicate)")))
                } else {
                    (valid != value).then(|| valid.into_owned())
                }
            }
        };

        if let Some(replacement) = replacement {
            corrected.text.push_str(&text[copied..start]);
            corrected.text.push_str(&replacement);
            copied = end;
            if corrected.members.len() < LISTED_MAX {
                corrected.members.insert(name.clone());
            }
        }

        if depth == 0 {
            corrected.text.push_str(&text[copied..token.end()]);
            corrected.original_len = token.end();
            return Some(corrected);
        }
    }
    None
}

/// Returns a string, number or literal as valid JSON with the same content.
fn corrected_value(token: &str) -> Cow<'_, str> {
    if token.starts_with('"') {
        return ESCAPES.replace_all(token, |found: &Captures<'_>| match found[0].as_bytes() {
            [b'\\'] => r"\\".to_owned(),
            [control] => format!(r"\u{control:04x}"),
            // This is a surrogate without a partner.
            [
                _,
                b'u',
                b'd' | b'D',
                b'8'..=b'9' | b'a'..=b'f' | b'A'..=b'F',
                _,
                _,
            ] => r"\ufffd".to_owned(),
            _ => found[0].to_owned(),
        });
    }

    // An integer above 64 bits would lose digits as a float, so it becomes a string.
    let is_integer = token
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'-');
    match serde_json::from_str(token) {
        Ok(Value::Number(number)) if number.is_f64() && is_integer => quoted(token).into(),
        Ok(_) => token.into(),
        Err(_) => quoted(token).into(),
    }
}

fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_values_become_texts() {
        for (written, expected, members) in [
            (
                r#"{"a":1,"b":[true,null,-1.5e3,"x\n\u00e4"]}"#,
                r#"{"a":1,"b":[true,null,-1.5e3,"x\n\u00e4"]}"#,
                "",
            ),
            // Python writes the first two, C the next ones.
            (
                r#"{"a":NaN,"b":[1,-Infinity]}"#,
                r#"{"a":"NaN","b":[1,"-Infinity"]}"#,
                "a b",
            ),
            (r#"{"a":-nan,"b":inf}"#, r#"{"a":"-nan","b":"inf"}"#, "a b"),
            (
                r#"{"a":None,"b":0x1f,"c":007,"d":1e999}"#,
                r#"{"a":"None","b":"0x1f","c":"007","d":"1e999"}"#,
                "a b c d",
            ),
            (
                r#"{"a":18446744073709551615,"b":18446744073709551616,"c":-9223372036854775809}"#,
                r#"{"a":18446744073709551615,"b":"18446744073709551616","c":"-9223372036854775809"}"#,
                "b c",
            ),
            (
                r#"{"a":[1,2, ],"b":{"c":",]",},}"#,
                r#"{"a":[1,2 ],"b":{"c":",]"}}"#,
                "a c",
            ),
            (
                r#"{"a":1,"a":2,"b":{"a":3}}"#,
                r#"{"a":1,"a (duplicate)":2,"b":{"a":3}}"#,
                "a",
            ),
            (r#"{"a":1,"\u0061":2}"#, r#"{"a":1,"a (duplicate)":2}"#, "a"),
            (r#"{a:1}"#, r#"{"a":1}"#, "a"),
            ("{\"a\":\"x\ty\"}", r#"{"a":"x\u0009y"}"#, "a"),
            (
                r#"{"a":"C:\windows\x \" \\"}"#,
                r#"{"a":"C:\\windows\\x \" \\"}"#,
                "a",
            ),
            (r#"{"a":"\udcff"}"#, r#"{"a":"\ufffd"}"#, "a"),
            (
                r#"{"a":"\uD83D\uD83D\uDE00"}"#,
                r#"{"a":"\ufffd\uD83D\uDE00"}"#,
                "a",
            ),
            (r#"{"a":"\\udcff"}"#, r#"{"a":"\\udcff"}"#, ""),
        ] {
            let corrected = correct(written).unwrap();
            assert_eq!(corrected.text, expected);
            assert_eq!(
                corrected.members.into_iter().collect::<Vec<_>>().join(" "),
                members,
                "{written}"
            );
            assert_eq!(corrected.original_len, written.len());
            assert!(serde_json::from_str::<Value>(&corrected.text).is_ok());
        }
    }

    #[test]
    fn deeply_nested_values_become_texts() {
        for (open, close) in [("[", "]"), (r#"{"b":"#, "}")] {
            for depth in [DEPTH_MAX - 2, DEPTH_MAX - 1, 127, 2_000] {
                let nested = format!("{}1{}", open.repeat(depth), close.repeat(depth));
                let corrected = correct(&format!(r#"{{"a":{nested},"z":2}} rest"#)).unwrap();
                let value: Value = serde_json::from_str(&corrected.text).unwrap();
                assert_eq!(value["z"], 2);
                assert_eq!(
                    corrected.members.is_empty(),
                    depth < DEPTH_MAX - 1,
                    "{depth}"
                );
                assert!(corrected.text.replace('\\', "").len() >= nested.len());
            }
        }
    }

    #[test]
    fn incomplete_objects_are_not_corrected() {
        for text in [
            "",
            "text",
            "NaN",
            r#"{"a":1"#,
            r#"{"a":"}"#,
            r#"{"a":[1}"#,
            "}",
        ] {
            assert!(correct(text).is_none(), "{text}");
        }
    }
}
