//! Repairs the invalid JSON that some programs emit. An attacker often controls part of an alert
//! and must not be able to suppress the alert by injecting an invalid value.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::LazyLock;

use regex::{Captures, Regex};
use rustc_hash::FxHashSet;
use serde_json::Value;

/// The maximum nesting depth. Deeper values are converted to strings, because `serde_json` fails at
/// 128 levels.
const DEPTH_MAX: usize = 100;

const REPORTED_KEYS_MAX: usize = 16;

/// Matches surrogate pairs, lone surrogates, other escape sequences and characters that need
/// escaping in a string. Python and JavaScript emit lone surrogates for filenames that aren't valid
/// UTF-8.
static ESCAPES: LazyLock<Regex> = LazyLock::new(|| {
    let hex = "[0-9a-fA-F]{2}";
    let surrogates = format!(r"\\u[dD][89abAB]{hex}\\u[dD][c-fC-F]{hex}|\\u[dD][89a-fA-F]{hex}");
    let others = format!(r#"\\["\\/bfnrt]|\\u{hex}{hex}"#);
    Regex::new(&format!(r"{surrogates}|{others}|[\\\x00-\x1f]")).expect("valid regex")
});

/// The result of a successful repair.
#[derive(Debug, Default)]
pub struct RepairedJson {
    /// The object or array, as valid JSON.
    pub text: String,
    /// The length of the object or array in the input.
    pub original_len: usize,
    /// The keys whose entries were repaired, up to a limit.
    pub keys: BTreeSet<String>,
}

/// An error repairing JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RepairError {
    #[error("input does not start with a complete object or array")]
    Incomplete,
    #[error("too many values")]
    TooManyValues,
}

/// Repairs the object or array at the start of `text`.
///
/// Values that JSON doesn't support, such as `NaN`, and values that a parser would alter or reject,
/// such as integers wider than 64 bits, are converted to strings. Duplicate keys get a suffix.
///
/// A nested object or array with more than `values_max` keys and values is converted to a string.
/// The input is rejected if the top-level object or array still has more than `4 * values_max` keys
/// and values, including nested ones.
pub fn repair_with_limit(text: &str, values_max: usize) -> Result<RepairedJson, RepairError> {
    let mut repairer = Repairer {
        text,
        values_max,
        repaired: RepairedJson::default(),
        copied_until: 0,
        open_containers: Vec::new(),
        quoting: None,
        current_key: String::new(),
    };

    let mut position = 0;
    while let Some(token) = next_token(text, position) {
        position = token.end;
        match slice(text, token.clone())? {
            "{" | "[" => repairer.open_bracket(token.start),
            "}" | "]" => repairer.close_bracket(token)?,
            _ => repairer.add_value(token)?,
        }
        repairer.enforce_value_limit()?;

        // The top-level container is closed. Copy the input since the last repair, and ignore
        // anything after the closing bracket.
        if repairer.open_containers.is_empty() {
            let mut repaired = repairer.repaired;
            repaired
                .text
                .push_str(slice(text, repairer.copied_until..position)?);
            repaired.original_len = position;
            return Ok(repaired);
        }
    }
    Err(RepairError::Incomplete)
}

/// Returns part of the input. A range that splits a character rejects the input.
fn slice(text: &str, range: Range<usize>) -> Result<&str, RepairError> {
    text.get(range).ok_or(RepairError::Incomplete)
}

/// Returns the first token at or after `position`: a string, a bracket or a bare value. Skips
/// commas and colons. Returns `None` at the end of the input or at an unterminated string.
fn next_token(text: &str, position: usize) -> Option<Range<usize>> {
    let is_separator = |ch: char| ch.is_whitespace() || matches!(ch, ',' | ':');
    let is_bracket = |ch: char| matches!(ch, '{' | '}' | '[' | ']');

    let rest = text.get(position..)?.trim_start_matches(is_separator);
    let length = match rest.chars().next()? {
        '"' => string_len(rest)?,
        ch if is_bracket(ch) => 1,
        _ => rest
            .find(|ch| is_separator(ch) || is_bracket(ch) || ch == '"')
            .unwrap_or(rest.len()),
    };

    let start = text.len() - rest.len();
    Some(start..start + length)
}

/// Returns the length of the JSON string at the start of `text`, including both quotes.
fn string_len(text: &str) -> Option<usize> {
    let mut position = 1;
    loop {
        match text.as_bytes().get(position)? {
            b'"' => return Some(position + 1),
            b'\\' => position += 2,
            _ => position += 1,
        }
    }
}

/// Consumes tokens and builds the repaired output.
struct Repairer<'a> {
    text: &'a str,
    values_max: usize,
    repaired: RepairedJson,
    /// The offset up to which the input has been copied or replaced.
    copied_until: usize,
    /// The containers that enclose the current token, outermost first.
    open_containers: Vec<Container>,
    /// Set while reading a container that is too deep or too large. When the container closes, its
    /// source text is emitted as a single string.
    quoting: Option<Quoting>,
    current_key: String,
}

/// An open object or array.
struct Container {
    /// The input offset of the opening bracket.
    start: usize,
    /// The output length when the container was opened. Used with `copied_until` to roll back
    /// repairs made inside the container.
    repaired_len: usize,
    copied_until: usize,
    keys: FxHashSet<String>,
    /// The number of keys and values in the container, at any depth.
    value_count: usize,
}

struct Quoting {
    /// The input offset of the opening bracket.
    start: usize,
    /// The number of unclosed brackets since `start`.
    depth: usize,
}

impl Repairer<'_> {
    fn open_bracket(&mut self, start: usize) {
        if let Some(quoting) = &mut self.quoting {
            quoting.depth += 1;
        } else if self.open_containers.len() + 1 == DEPTH_MAX {
            self.quoting = Some(Quoting { start, depth: 1 });
        } else {
            self.open_containers.push(Container {
                start,
                repaired_len: self.repaired.text.len(),
                copied_until: self.copied_until,
                keys: FxHashSet::default(),
                value_count: 0,
            });
        }
    }

    fn close_bracket(&mut self, bracket: Range<usize>) -> Result<(), RepairError> {
        if let Some(quoting) = &mut self.quoting {
            quoting.depth -= 1;
            if quoting.depth == 0 {
                let value = quoting.start..bracket.end;
                self.quoting = None;
                self.replace(value.clone(), &quoted(slice(self.text, value)?))?;
                self.add_to_value_count(1);
            }
            return Ok(());
        }

        let container = self.open_containers.pop().ok_or(RepairError::Incomplete)?;
        self.add_to_value_count(container.value_count + 1);

        // Remove a trailing comma.
        let before = slice(self.text, 0..bracket.start)?.trim_end();
        if before.ends_with(',') {
            self.replace(before.len() - 1..before.len(), "")?;
        }
        Ok(())
    }

    /// Handles a string, number or literal, any of which may be an object key.
    fn add_value(&mut self, token: Range<usize>) -> Result<(), RepairError> {
        if self.quoting.is_some() {
            return Ok(());
        }
        let container = self
            .open_containers
            .last_mut()
            .ok_or(RepairError::Incomplete)?;
        container.value_count += 1;

        let raw = slice(self.text, token.clone())?;
        let repaired = repair_value(raw);
        let rest = slice(self.text, token.end..self.text.len())?;
        let is_key = rest.trim_start().starts_with(':');
        if is_key {
            self.current_key = serde_json::from_str(&repaired).unwrap_or_default();
        }

        if is_key && !container.keys.insert(self.current_key.clone()) {
            self.replace(token, &quoted(&format!("{} (duplicate)", self.current_key)))?;
        } else if repaired != raw {
            self.replace(token, &repaired)?;
        }
        Ok(())
    }

    fn add_to_value_count(&mut self, count: usize) {
        if let Some(container) = self.open_containers.last_mut() {
            container.value_count += count;
        }
    }

    /// If the innermost container has too many values, starts converting it to a string, or fails
    /// if it's the top-level container.
    fn enforce_value_limit(&mut self) -> Result<(), RepairError> {
        if let [outermost] = &self.open_containers[..] {
            if outermost.value_count > self.values_max.saturating_mul(4) {
                return Err(RepairError::TooManyValues);
            }
        } else if let Some(container) = self
            .open_containers
            .pop_if(|inner| inner.value_count > self.values_max)
        {
            // The string holds the original text, so roll back any repairs inside the container.
            self.repaired.text.truncate(container.repaired_len);
            self.copied_until = container.copied_until;
            self.quoting = Some(Quoting {
                start: container.start,
                depth: 1,
            });
        }
        Ok(())
    }

    /// Replaces a range of the input and records the current key as repaired.
    fn replace(&mut self, range: Range<usize>, replacement: &str) -> Result<(), RepairError> {
        let unchanged = slice(self.text, self.copied_until..range.start)?;
        self.repaired.text.push_str(unchanged);
        self.repaired.text.push_str(replacement);
        self.copied_until = range.end;

        if self.repaired.keys.len() < REPORTED_KEYS_MAX {
            self.repaired.keys.insert(self.current_key.clone());
        }
        Ok(())
    }
}

/// Converts a string, number or literal to valid JSON, preserving its content.
fn repair_value(token: &str) -> Cow<'_, str> {
    // Escape stray backslashes and control characters, and keep valid escape sequences.
    if token.starts_with('"') {
        return ESCAPES.replace_all(token, |captures: &Captures<'_>| {
            match captures[0].as_bytes() {
                [b'\\'] => r"\\".to_owned(),
                [control] => format!(r"\u{control:04x}"),
                // An unpaired surrogate, `\uD800` to `\uDFFF`, becomes the replacement character.
                [
                    _,
                    b'u',
                    b'd' | b'D',
                    b'8'..=b'9' | b'a'..=b'f' | b'A'..=b'F',
                    _,
                    _,
                ] => r"\ufffd".to_owned(),
                _ => captures[0].to_owned(),
            }
        });
    }

    // Quote integers wider than 64 bits, which would lose precision as floats, and tokens that
    // aren't JSON at all, such as `NaN`.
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
    use proptest::prelude::*;

    use super::*;

    fn repair(text: &str) -> Option<RepairedJson> {
        repair_with_limit(text, usize::MAX).ok()
    }

    proptest! {
        /// The regex is a reference implementation of the tokenizer. For an unterminated string, it
        /// matches only the opening quote.
        #[test]
        fn tokenizer_matches_reference_regex(text in r#"["\\{}\[\],: \n\u{a0}a1é]{0,24}"#) {
            static TOKENS: LazyLock<Regex> = LazyLock::new(|| {
                Regex::new(r#"(?s)"(?:[^"\\]|\\.)*"|["{}\[\]]|[^\s"{}\[\],:]+"#).unwrap()
            });
            let expected = TOKENS.find_iter(&text).take_while(|token| token.as_str() != "\"");
            let expected: Vec<_> = expected.map(|token| token.range()).collect();

            let first = next_token(&text, 0);
            let found = std::iter::successors(first, |token| next_token(&text, token.end));
            prop_assert_eq!(found.collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn repairs_invalid_values() {
        for (input, expected, repaired_keys) in [
            (
                r#"{"a":1,"b":[true,null,-1.5e3,"x\n\u00e4"]}"#,
                r#"{"a":1,"b":[true,null,-1.5e3,"x\n\u00e4"]}"#,
                "",
            ),
            // Python writes `NaN` and `-Infinity`, and C writes `-nan` and `inf`.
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
            // `a` is `u64::MAX`. `b` and `c` are just outside the range of 64-bit integers.
            (
                r#"{"a":18446744073709551615,"b":18446744073709551616,"c":-9223372036854775809}"#,
                r#"{"a":18446744073709551615,"b":"18446744073709551616","c":"-9223372036854775809"}"#,
                "b c",
            ),
            // Trailing commas are removed and attributed to the preceding key.
            (
                r#"{"a":[1,2, ],"b":{"c":",]",},}"#,
                r#"{"a":[1,2 ],"b":{"c":",]"}}"#,
                "a c",
            ),
            // A duplicate key gets a suffix, even if it is escaped.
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
            // A lone surrogate becomes U+FFFD. Complete pairs and text after an escaped backslash
            // are preserved.
            (r#"{"a":"\udcff"}"#, r#"{"a":"\ufffd"}"#, "a"),
            (
                r#"{"a":"\uD83D\uD83D\uDE00"}"#,
                r#"{"a":"\ufffd\uD83D\uDE00"}"#,
                "a",
            ),
            (r#"{"a":"\\udcff"}"#, r#"{"a":"\\udcff"}"#, ""),
        ] {
            let repaired = repair(input).unwrap();
            assert_eq!(repaired.text, expected);
            assert_eq!(
                repaired.keys.into_iter().collect::<Vec<_>>().join(" "),
                repaired_keys,
                "{input}"
            );
            assert_eq!(repaired.original_len, input.len());
            assert!(serde_json::from_str::<Value>(&repaired.text).is_ok());
        }
    }

    #[test]
    fn stringifies_deeply_nested_values() {
        for (open, close) in [("[", "]"), (r#"{"b":"#, "}")] {
            for depth in [DEPTH_MAX - 2, DEPTH_MAX - 1, 127, 2_000] {
                let nested = format!("{}1{}", open.repeat(depth), close.repeat(depth));
                let repaired = repair(&format!(r#"{{"a":{nested},"z":2}} rest"#)).unwrap();
                let value: Value = serde_json::from_str(&repaired.text).unwrap();
                assert_eq!(value["z"], 2);
                assert_eq!(repaired.keys.is_empty(), depth < DEPTH_MAX - 1, "{depth}");
                assert!(repaired.text.replace('\\', "").len() >= nested.len());
            }
        }
    }

    #[test]
    fn stringifies_oversized_containers() {
        let repair_text = |text| repair_with_limit(text, 3).map(|json| json.text);
        for (input, expected) in [
            (r#"{"a":[1,2,3]}"#, r#"{"a":[1,2,3]}"#),
            (r#"{"a":[1,2,3,4],"b":5}"#, r#"{"a":"[1,2,3,4]","b":5}"#),
            (r#"{"a":[[1,2],[3]]}"#, r#"{"a":"[[1,2],[3]]"}"#),
            (r#"{"a":[[1,2,3,4,[5]],6]}"#, r#"{"a":["[1,2,3,4,[5]]",6]}"#),
            (
                r#"{"a":NaN,"b":[NaN,2,3,4],"c":NaN}"#,
                r#"{"a":"NaN","b":"[NaN,2,3,4]","c":"NaN"}"#,
            ),
        ] {
            assert_eq!(repair_text(input).as_deref(), Ok(expected));
        }

        assert_eq!(
            repair_text(r#"{"a":[1,2,3],"b":[1,2,3],"c":[1,2,3]}"#),
            Err(RepairError::TooManyValues)
        );
    }

    #[test]
    fn rejects_incomplete_objects() {
        for text in [
            "",
            "text",
            "NaN",
            r#"{"a":1"#,
            r#"{"a":"}"#,
            r#"{"a":[1}"#,
            "}",
        ] {
            assert!(repair(text).is_none(), "{text}");
        }
    }
}
