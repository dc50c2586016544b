//! Text, numbers and JSON, mixing realistic values with those that tend to break parsers.

use std::sync::LazyLock;

use serde_json::{Value, json};

use crate::Generator;

const REALISTIC: &str = "root|web-1|bash|host|true|<NA>|/etc/shadow|/tmp/x|/usr/bin/curl|../|\
    192.0.2.7|10.0.0.0/8|::ffff:203.0.113.9|203.0.113.9:443|example.org|https://ada:pw@example.org/a?b=c|\
    sh -c |curl -u ada:pw |--password=|TOKEN=|Authorization: Bearer |2026-11-23T10:33:53.419063181Z|\
    9999-12-31T23:59:59Z|5m|T1059.004|mitre_execution|{{|{%|<a href=|](|```|%s|%41|\\u0000|\\x|.*|[a-|(?i)";

/// Control, invisible and multibyte characters, and some whose case mapping changes their length.
const UNUSUAL: &str = "\0\x01\x1b\x7f\u{80}\u{ad}\u{301}\u{200b}\u{202e}\u{feff}\u{fffd}\u{10ffff}\
    é€漢🦅٣²ßİıŉǰȺẞΐΣ\u{212a}ﬃ";

const NUMBERS: &str = "0 1 2 80 1000 -1 255 256 65535 65536 2147483648 4294967295 4294967296 \
    1795430033419063181 9223372036854775807 -9223372036854775808 18446744073709551615 \
    18446744073709551616 0.5 -0.0 1e308 5e-324";

static WHITESPACE: LazyLock<Vec<char>> =
    LazyLock::new(|| Vec::from_iter(('\0'..='\u{3000}').filter(|c| c.is_whitespace())));

/// One token per line. Blank lines separate groups, which are equally likely whatever their size.
static DICTIONARY: LazyLock<Vec<Vec<String>>> = LazyLock::new(|| {
    let path = std::env::var_os("TIERCEL_FUZZ_DICTIONARY");
    let text = path.map(|path| std::fs::read_to_string(path).expect("the dictionary is readable"));
    let groups = text.iter().flat_map(|text| text.split("\n\n"));
    groups
        .map(|group| Vec::from_iter(group.lines().map(str::to_owned)))
        .filter(|group| !group.is_empty())
        .collect()
});

impl Generator {
    /// Returns any text. It often repeats an earlier result, so that parts of an input match.
    pub fn text(&mut self) -> String {
        let text = match self.below(100) {
            0..40 => self.token(),
            40..60 if !self.texts.is_empty() => {
                let index = self.below(self.texts.len());
                return self.texts[index].clone();
            }
            40..95 => self.non_empty_list(3, Self::fragment).concat(),
            95..98 => String::new(),
            _ => {
                // Put multibyte characters across every likely length limit.
                let (prefix, fragment) = (self.fragment(), self.fragment());
                let bytes = self.pick(&[64, 256, 256, 1 << 10, 1 << 10, 1 << 13, 1 << 16, 1 << 18]);
                return prefix + &fragment.repeat(bytes / fragment.len().max(1) + 1);
            }
        };
        self.texts.push(text.clone());
        text
    }

    fn token(&mut self) -> String {
        if !DICTIONARY.is_empty() && self.chance(70) {
            let group = &DICTIONARY[self.below(DICTIONARY.len())];
            return self.pick(group);
        }
        self.pick(&Vec::from_iter(REALISTIC.split('|'))).to_owned()
    }

    fn fragment(&mut self) -> String {
        match self.below(6) {
            0 => self.token(),
            1 => self.number().to_string(),
            2 => self.pick(&WHITESPACE).into(),
            3 => self.pick(&Vec::from_iter(UNUSUAL.chars())).into(),
            _ => self
                .pick(&Vec::from_iter(
                    ('!'..='~').filter(char::is_ascii_punctuation),
                ))
                .into(),
        }
    }

    /// Returns one of the space-separated `words`, or occasionally any text.
    pub fn word(&mut self, words: &str) -> String {
        if self.chance(2) {
            return self.text();
        }
        self.pick(&Vec::from_iter(words.split_whitespace()))
            .to_owned()
    }

    pub fn number(&mut self) -> Value {
        let number = self.pick(&Vec::from_iter(NUMBERS.split_whitespace()));
        number.parse().expect("the numbers are valid JSON")
    }

    pub fn unsigned(&mut self) -> u64 {
        self.number().as_u64().unwrap_or(u64::MAX)
    }

    /// Returns any JSON value.
    pub fn json(&mut self) -> Value {
        match self.below(40) {
            0..18 => self.text().into(),
            18..24 => self.number(),
            24..28 => self.pick(&[Value::Null, true.into(), false.into()]),
            28..33 => self.list(2, Self::json).into(),
            33..39 => Value::from_iter(self.list(2, |g| (g.text(), g.json()))),
            _ => {
                let (depth, key) = (self.pick(&[9, 33, 65, 126, 200]), self.token());
                let is_object = self.chance(50);
                let wrap = |inner: Value| {
                    if is_object {
                        Value::from_iter([(&key, inner)])
                    } else {
                        Value::Array(vec![inner])
                    }
                };
                (0..depth).fold(json!(0), |inner, _| wrap(inner))
            }
        }
    }

    /// With the given probability, replaces, adds or removes one part of `value`.
    pub fn mutate_json(&mut self, percent: usize, value: &mut Value) {
        if !self.chance(percent) {
            return;
        }
        match (self.below(8), value) {
            (0, Value::Object(object)) => drop(object.insert(self.text(), self.json())),
            (1, Value::Object(object)) => object.retain(|_, _| !self.chance(20)),
            (2.., Value::Object(object)) if !object.is_empty() => {
                let child = self.below(object.len());
                self.mutate_json(
                    100,
                    object
                        .values_mut()
                        .nth(child)
                        .expect("the index is in range"),
                );
            }
            (2.., Value::Array(items)) if !items.is_empty() => {
                let child = self.below(items.len());
                self.mutate_json(100, &mut items[child]);
            }
            (2.., Value::String(text)) => *text = self.mutate_text(100, text),
            (_, value) => *value = self.json(),
        }
    }

    /// With the given probability, inserts, replaces or removes characters in `text`.
    pub fn mutate_text(&mut self, percent: usize, text: &str) -> String {
        if !self.chance(percent) {
            return text.to_owned();
        }
        let mut characters = Vec::from_iter(text.chars());
        let start = self.below(characters.len() + 1);
        let end = start + self.pick(&[0, 0, 1, 8, characters.len()]);
        let inserted = self.list(1, Self::fragment).concat();
        characters.splice(start..end.min(characters.len()), inserted.chars());
        String::from_iter(characters)
    }
}
