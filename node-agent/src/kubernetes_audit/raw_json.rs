//! Navigates JSON text that may be truncated or malformed, without building a tree. A tree can take
//! a hundred times as much memory as its text.

use serde_json::Value as Json;

/// The most values that [`RawJson::to_tree`] keeps. A large pod has a few thousand.
pub(super) const VALUES_MAX: usize = 100_000;

/// The depth at which a large or malformed value is kept as text. Each level rescans its content.
pub(super) const DEPTH_MAX: usize = 32;

/// Tracks open brackets and strings.
#[derive(Debug, Default)]
pub(super) struct Nesting {
    pub(super) depth: usize,
    pub(super) in_string: bool,
    escaped: bool,
}

impl Nesting {
    pub(super) fn scan(&mut self, byte: u8) {
        match (self.in_string, self.escaped, byte) {
            (true, true, _) => self.escaped = false,
            (true, false, b'\\') => self.escaped = true,
            (_, _, b'"') => self.in_string = !self.in_string,
            (false, _, b'{' | b'[') => self.depth += 1,
            (false, _, b'}' | b']') => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
    }
}

/// The text of one value.
#[derive(Debug, Clone, Copy)]
pub(super) struct RawJson<'a> {
    pub(super) text: &'a [u8],
    /// Whether the input ended before the value did.
    pub(super) is_truncated: bool,
}

#[derive(Debug)]
pub(super) struct Tree {
    pub(super) value: Json,
    pub(super) is_truncated: bool,
}

impl<'a> RawJson<'a> {
    /// Iterates over consecutive values, skipping the punctuation between them.
    pub(super) fn sequence(mut rest: &'a [u8]) -> impl Iterator<Item = Self> {
        std::iter::from_fn(move || {
            rest = &rest[rest.iter().position(|byte| !is_separator(*byte))?..];
            let length = value_length(rest);
            let text = rest.split_off(..length.unwrap_or(rest.len()))?;
            Some(Self {
                text,
                is_truncated: length.is_none(),
            })
        })
    }

    pub(super) fn is_object(self) -> bool {
        self.text.starts_with(b"{")
    }

    pub(super) fn is_array(self) -> bool {
        self.text.starts_with(b"[")
    }

    /// Iterates over an array. Other values have no items.
    pub(super) fn items(self) -> impl Iterator<Item = Self> {
        Self::sequence(self.text.strip_prefix(b"[").unwrap_or_default())
    }

    /// Iterates over an object. Other values have no fields.
    pub(super) fn fields(self) -> impl Iterator<Item = (String, Self)> {
        let mut parts = Self::sequence(self.text.strip_prefix(b"{").unwrap_or_default());
        std::iter::from_fn(move || Some((parts.next()?.string()?, parts.next()?)))
    }

    pub(super) fn get(self, key: &str) -> Option<Self> {
        self.fields()
            .find_map(|(name, value)| (name == key).then_some(value))
    }

    /// Decodes a string.
    pub(super) fn string(self) -> Option<String> {
        serde_json::from_str(&String::from_utf8_lossy(self.text)).ok()
    }

    /// Parses the leading values that are complete, up to [`VALUES_MAX`].
    pub(super) fn to_tree(self) -> Tree {
        if self.text.len() <= VALUES_MAX
            && let Ok(value) = serde_json::from_slice(self.text)
        {
            return Tree {
                value,
                is_truncated: false,
            };
        }

        let mut values_left = VALUES_MAX;
        let value = self
            .parse_leniently(0, &mut values_left)
            .unwrap_or_default();
        Tree {
            value,
            is_truncated: self.is_truncated || values_left == 0,
        }
    }

    /// Whatever can't be parsed becomes a string, so that an attacker can't hide a request by
    /// including such a value in it.
    fn parse_leniently(self, depth: usize, values_left: &mut usize) -> Option<Json> {
        *values_left = values_left.checked_sub(1)?;
        let mut parse_child = |child: Self| child.parse_leniently(depth + 1, values_left);
        let text = || String::from_utf8_lossy(self.text);

        if depth == DEPTH_MAX {
            Some(text().into())
        } else if self.is_object() {
            let fields = self
                .fields()
                .map_while(|(key, value)| Some((key, parse_child(value)?)));
            Some(Json::Object(fields.collect()))
        } else if self.is_array() {
            Some(Json::Array(self.items().map_while(parse_child).collect()))
        } else if self.is_truncated {
            None
        } else {
            Some(serde_json::from_str(&text()).unwrap_or_else(|_| text().into()))
        }
    }
}

fn is_separator(byte: u8) -> bool {
    byte.is_ascii_whitespace() || matches!(byte, b',' | b':' | b'}' | b']')
}

/// Returns the length of the value at the start of `text`, or `None` if it doesn't end.
fn value_length(text: &[u8]) -> Option<usize> {
    if !matches!(text.first()?, b'{' | b'[' | b'"') {
        return text.iter().position(|byte| is_separator(*byte));
    }

    let mut nesting = Nesting::default();
    let last = text.iter().position(|byte| {
        nesting.scan(*byte);
        nesting.depth == 0 && !nesting.in_string
    })?;
    Some(last + 1)
}
