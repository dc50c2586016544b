//! Positions inside of scalars.

/// Converts an offset in the parsed value of a scalar to an offset in the scalar as written. It
/// counts the characters that are not white space, which are the same in both texts: quotes,
/// folding and indentation change only white space. An escape sequence counts as the character that
/// it represents.
pub fn offset_in(written: &str, value: &str, value_offset: usize) -> usize {
    let before = value.get(..value_offset).unwrap_or(value);
    let wanted = before.chars().filter(|c| !c.is_whitespace()).count();

    let body = body_start(written);
    let quote = written
        .chars()
        .next()
        .filter(|first| matches!(first, '"' | '\''));
    let mut characters = Characters {
        rest: &written[body..],
        at: body,
        quote,
    };
    characters.nth(wanted).unwrap_or(0)
}

/// Iterates over the offsets of all characters of a scalar that are not white space.
struct Characters<'a> {
    rest: &'a str,
    at: usize,
    quote: Option<char>,
}

impl Iterator for Characters<'_> {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        loop {
            let first = self.rest.chars().next()?;
            let (length, blank) = match (first, self.quote) {
                ('\\', Some('"')) => escape(self.rest),
                ('\'', Some('\'')) if self.rest.starts_with("\'\'") => (2, false),
                _ => (first.len_utf8(), first.is_whitespace()),
            };

            let at = self.at;
            let length = length.min(self.rest.len());
            self.rest = self.rest.get(length..).unwrap_or_default();
            self.at += length;
            if !blank {
                return Some(at);
            }
        }
    }
}

/// Returns the length of an escape sequence in a double-quoted scalar, and whether it represents
/// white space.
fn escape(text: &str) -> (usize, bool) {
    let Some(kind) = text[1..].chars().next() else {
        return (1, false);
    };
    match kind {
        'x' => (4, false),
        'u' => (6, false),
        'U' => (10, false),
        _ => (
            1 + kind.len_utf8(),
            matches!(
                kind,
                't' | 'n' | 'v' | 'f' | 'r' | ' ' | '_' | 'N' | 'L' | 'P' | '\n' | '\t'
            ),
        ),
    }
}

/// Returns the start of the text of a scalar: after its quote, or after the header of a block
/// scalar.
fn body_start(written: &str) -> usize {
    match written.chars().next() {
        Some('"' | '\'') => 1,
        Some('>' | '|') => written.find('\n').map_or(0, |newline| newline + 1),
        _ => 0,
    }
}
