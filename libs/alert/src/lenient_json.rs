//! Corrects the invalid JSON that some programs write. An attacker often controls a part of an
//! alert, and must not be able to suppress the alert with one invalid value.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::LazyLock;

use regex::{Captures, Regex};
use rustc_hash::FxHashSet;
use serde_json::Value;

/// Values that are nested deeper become texts. `serde_json` rejects 128 levels.
const DEPTH_MAX: usize = 100;

/// Limit for the listed names of corrected members.
const LISTED_MAX: usize = 16;

/// Matches, within a string: pairs of surrogates, single surrogates, other escape sequences, and
/// characters that lack an escape. Python and JavaScript write single surrogates for file names
/// that are not UTF-8.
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

/// The reason why a text could not be corrected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Uncorrectable {
    #[error("the text does not begin with a complete object or array")]
    Incomplete,
    #[error("too many values")]
    TooManyValues,
}

/// Returns the object or array at the start of a text as valid JSON; `None` if its end is missing.
///
/// Values that JSON does not have, such as `NaN`, and those that a parser changes or rejects, such
/// as integers above 64 bits, become texts. If a name occurs twice in an object, the second one
/// gets a suffix.
pub fn correct(text: &str) -> Option<CorrectedJson> {
    correct_within(text, usize::MAX).ok()
}

/// Corrects a text like [`correct`], and also bounds the memory that parsing it takes.
///
/// An inner object or array with more than `values_max` names and values becomes a text. The
/// outermost one may have four times as many in all, or the text is rejected.
pub fn correct_within(text: &str, values_max: usize) -> Result<CorrectedJson, Uncorrectable> {
    let mut corrector = Corrector {
        text,
        values_max,
        corrected: CorrectedJson::default(),
        copied: 0,
        open: Vec::new(),
        quoting: None,
        name: String::new(),
    };

    let mut position = 0;
    while let Some(token) = next_token(text, position) {
        position = token.end;
        match &text[token.clone()] {
            "{" | "[" => corrector.begin(token.start),
            "}" | "]" => corrector.end(token)?,
            _ => corrector.add_value(token)?,
        }
        corrector.limit_values()?;

        // The outermost object or array has ended. The text since the last correction is copied,
        // and anything after the closing bracket is ignored.
        if corrector.open.is_empty() {
            let mut corrected = corrector.corrected;
            corrected.text.push_str(&text[corrector.copied..position]);
            corrected.original_len = position;
            return Ok(corrected);
        }
    }
    Err(Uncorrectable::Incomplete)
}

/// Returns the first token at or after `position`: a string, a bracket, or any other value. Commas
/// and colons are skipped. Returns `None` at the end of the text, and for a string without an end.
fn next_token(text: &str, position: usize) -> Option<Range<usize>> {
    let is_separator = |letter: char| letter.is_whitespace() || matches!(letter, ',' | ':');
    let is_bracket = |letter: char| matches!(letter, '{' | '}' | '[' | ']');

    let rest = text[position..].trim_start_matches(is_separator);
    let length = match rest.chars().next()? {
        '"' => string_len(rest)?,
        letter if is_bracket(letter) => 1,
        _ => rest
            .find(|letter| is_separator(letter) || is_bracket(letter) || letter == '"')
            .unwrap_or(rest.len()),
    };

    let start = text.len() - rest.len();
    Some(start..start + length)
}

/// Returns the length of the string at the start of a text, with both of its quotes.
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

/// Follows the tokens of a text, and writes the corrected text.
struct Corrector<'a> {
    text: &'a str,
    values_max: usize,
    corrected: CorrectedJson,
    /// The original text has been copied or replaced up to this position.
    copied: usize,
    /// The objects and arrays around the current token, the outermost first.
    open: Vec<Container>,
    /// Set while reading a container that is too deep or too large. When that container ends, its
    /// original text is written as one string.
    quoting: Option<Quoting>,
    /// The name of the member that is being read.
    name: String,
}

/// An object or array whose end has not been reached.
struct Container {
    /// The position of its opening bracket in the original text.
    start: usize,
    /// The length of the corrected text when this container was opened. Together with `copied` from
    /// the same moment, it allows undoing the corrections within the container.
    corrected_len: usize,
    copied: usize,
    names: FxHashSet<String>,
    /// The number of names and values in it, at any depth.
    values: usize,
}

struct Quoting {
    /// The position of the opening bracket in the original text.
    start: usize,
    /// The number of brackets that are open from there on.
    depth: usize,
}

impl Corrector<'_> {
    /// Handles an opening bracket.
    fn begin(&mut self, start: usize) {
        if let Some(quoting) = &mut self.quoting {
            quoting.depth += 1;
        } else if self.open.len() + 1 == DEPTH_MAX {
            self.quoting = Some(Quoting { start, depth: 1 });
        } else {
            self.open.push(Container {
                start,
                corrected_len: self.corrected.text.len(),
                copied: self.copied,
                names: FxHashSet::default(),
                values: 0,
            });
        }
    }

    /// Handles a closing bracket.
    fn end(&mut self, bracket: Range<usize>) -> Result<(), Uncorrectable> {
        if let Some(quoting) = &mut self.quoting {
            quoting.depth -= 1;
            if quoting.depth == 0 {
                let value = quoting.start..bracket.end;
                self.quoting = None;
                self.replace(value.clone(), &quoted(&self.text[value]));
                self.count(1);
            }
            return Ok(());
        }

        let container = self.open.pop().ok_or(Uncorrectable::Incomplete)?;
        self.count(container.values + 1);

        // A comma before the closing bracket is removed.
        let before = self.text[..bracket.start].trim_end();
        if before.ends_with(',') {
            self.replace(before.len() - 1..before.len(), "");
        }
        Ok(())
    }

    /// Handles a string, a number or a literal, which may be the name of a member.
    fn add_value(&mut self, token: Range<usize>) -> Result<(), Uncorrectable> {
        if self.quoting.is_some() {
            return Ok(());
        }
        let container = self.open.last_mut().ok_or(Uncorrectable::Incomplete)?;
        container.values += 1;

        let written = &self.text[token.clone()];
        let valid = corrected_value(written);
        let is_name = self.text[token.end..].trim_start().starts_with(':');
        if is_name {
            self.name = serde_json::from_str(&valid).unwrap_or_default();
        }

        if is_name && !container.names.insert(self.name.clone()) {
            self.replace(token, &quoted(&format!("{} (duplicate)", self.name)));
        } else if valid != written {
            self.replace(token, &valid);
        }
        Ok(())
    }

    fn count(&mut self, values: usize) {
        if let Some(container) = self.open.last_mut() {
            container.values += values;
        }
    }

    /// Begins to turn the innermost container into a string, if it has too many values.
    fn limit_values(&mut self) -> Result<(), Uncorrectable> {
        if let [outermost] = &self.open[..] {
            if outermost.values > self.values_max.saturating_mul(4) {
                return Err(Uncorrectable::TooManyValues);
            }
        } else if let Some(container) = self.open.pop_if(|inner| inner.values > self.values_max) {
            // The string has the original text, so corrections within the container are undone.
            self.corrected.text.truncate(container.corrected_len);
            self.copied = container.copied;
            self.quoting = Some(Quoting {
                start: container.start,
                depth: 1,
            });
        }
        Ok(())
    }

    /// Replaces a part of the original text, and lists the current member as corrected.
    fn replace(&mut self, part: Range<usize>, replacement: &str) {
        self.corrected
            .text
            .push_str(&self.text[self.copied..part.start]);
        self.corrected.text.push_str(replacement);
        self.copied = part.end;

        if self.corrected.members.len() < LISTED_MAX {
            self.corrected.members.insert(self.name.clone());
        }
    }
}

/// Returns a string, number or literal as valid JSON with the same content.
fn corrected_value(token: &str) -> Cow<'_, str> {
    // In a string, `ESCAPES` finds each escape sequence and each character that lacks one. A lone
    // backslash and a control character are escaped, and valid sequences stay.
    if token.starts_with('"') {
        return ESCAPES.replace_all(token, |found: &Captures<'_>| match found[0].as_bytes() {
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
            _ => found[0].to_owned(),
        });
    }

    // An integer above 64 bits would lose digits as a float, so it becomes a string. So does a
    // token that is not JSON at all, such as `NaN`.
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

    proptest! {
        /// The regular expression is an independent definition of the tokens. It matches a quote
        /// alone if the end of its string is missing.
        #[test]
        fn tokens_are_strings_brackets_and_other_values(text in r#"["\\{}\[\],: \n\u{a0}a1é]{0,24}"#) {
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
    fn invalid_values_become_texts() {
        // Each case has the input, the corrected JSON, and the names of the members that were
        // corrected, separated by spaces.
        for (written, expected, members) in [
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
            // `a` is the largest integer of 64 bits. `b` and `c` are just outside of that range.
            (
                r#"{"a":18446744073709551615,"b":18446744073709551616,"c":-9223372036854775809}"#,
                r#"{"a":18446744073709551615,"b":"18446744073709551616","c":"-9223372036854775809"}"#,
                "b c",
            ),
            // Trailing commas are removed, and count for the member before them.
            (
                r#"{"a":[1,2, ],"b":{"c":",]",},}"#,
                r#"{"a":[1,2 ],"b":{"c":",]"}}"#,
                "a c",
            ),
            // A name that repeats within one object gets a suffix, also if it is escaped.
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
            // Half of a surrogate pair becomes U+FFFD. A whole pair stays, and so does text after
            // an escaped backslash.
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
    fn containers_with_too_many_values_become_texts() {
        let corrected = |text| correct_within(text, 3).map(|corrected| corrected.text);
        for (written, expected) in [
            (r#"{"a":[1,2,3]}"#, r#"{"a":[1,2,3]}"#),
            (r#"{"a":[1,2,3,4],"b":5}"#, r#"{"a":"[1,2,3,4]","b":5}"#),
            (r#"{"a":[[1,2],[3]]}"#, r#"{"a":"[[1,2],[3]]"}"#),
            (r#"{"a":[[1,2,3,4,[5]],6]}"#, r#"{"a":["[1,2,3,4,[5]]",6]}"#),
            (
                r#"{"a":NaN,"b":[NaN,2,3,4],"c":NaN}"#,
                r#"{"a":"NaN","b":"[NaN,2,3,4]","c":"NaN"}"#,
            ),
        ] {
            assert_eq!(corrected(written).as_deref(), Ok(expected));
        }

        assert_eq!(
            corrected(r#"{"a":[1,2,3],"b":[1,2,3],"c":[1,2,3]}"#),
            Err(Uncorrectable::TooManyValues)
        );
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
