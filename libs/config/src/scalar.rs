//! Maps offsets within YAML scalars back to the source.

/// Converts an offset in a scalar's parsed value to an offset in its source text.
///
/// This counts non-whitespace characters, which are the same in both, since folding and indentation
/// affect only whitespace. The opening quote is skipped, and an escape sequence counts as the
/// character it represents.
pub fn offset_in_source(source: &str, value: &str, value_offset: usize) -> usize {
    let before = value.get(..value_offset).unwrap_or(value);
    let index = before.chars().filter(|c| !c.is_whitespace()).count();

    let content = content(source);
    let quote = source
        .chars()
        .next()
        .filter(|first| matches!(first, '"' | '\''));
    let mut offsets = NonWhitespaceOffsets {
        rest: content,
        offset: source.len() - content.len(),
        quote,
    };
    offsets.nth(index).unwrap_or(0)
}

/// An iterator over the offsets of a scalar's non-whitespace characters.
struct NonWhitespaceOffsets<'a> {
    rest: &'a str,
    offset: usize,
    quote: Option<char>,
}

impl Iterator for NonWhitespaceOffsets<'_> {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        loop {
            let first = self.rest.chars().next()?;
            let (length, is_whitespace) = match (first, self.quote) {
                ('\\', Some('"')) => scan_escape(self.rest),
                ('\'', Some('\'')) if self.rest.starts_with("\'\'") => (2, false),
                _ => (first.len_utf8(), first.is_whitespace()),
            };

            let offset = self.offset;
            let length = length.min(self.rest.len());
            self.rest = self.rest.get(length..).unwrap_or_default();
            self.offset += length;
            if !is_whitespace {
                return Some(offset);
            }
        }
    }
}

/// Returns the length of an escape sequence in a double-quoted scalar, and whether it represents
/// whitespace.
fn scan_escape(text: &str) -> (usize, bool) {
    let Some(kind) = text.chars().nth(1) else {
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

/// Strips a scalar's opening quote or block scalar header.
fn content(source: &str) -> &str {
    if source.starts_with(['>', '|']) {
        source.split_once('\n').map_or(source, |(_, lines)| lines)
    } else {
        source.strip_prefix(['"', '\'']).unwrap_or(source)
    }
}
