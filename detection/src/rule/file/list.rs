//! List storage and list substitution in conditions.

use std::ops::Range;

use super::source::SourceText;

/// A list's items, packed into one buffer because a threat feed can have a million of them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Items {
    text: String,
    ends: Vec<usize>,
}

impl Items {
    pub(crate) fn push(&mut self, item: &str) {
        self.text.push_str(item);
        self.ends.push(self.text.len());
    }

    pub(crate) fn append(&mut self, other: &Self) {
        other.iter().for_each(|item| self.push(item));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        self.ends.iter().scan(0, |start, end| {
            Some(&self.text[std::mem::replace(start, *end)..*end])
        })
    }
}

/// Replaces each whole-word occurrence of the list name `name` with the list's items. If the list
/// is empty, an adjacent comma is removed too. Text generated from a Sigma rule is left unchanged.
/// Returns `None` if there is nothing to replace.
pub(crate) fn substitute(text: &SourceText, name: &str, items: &Items) -> Option<SourceText> {
    let mut ranges = occurrences(text.text(), name);
    ranges.retain(|range| !text.is_generated_at(range.start));
    if ranges.is_empty() {
        return None;
    }

    if items.ends.is_empty() {
        for range in &mut ranges {
            *range = with_comma(text.text(), range.clone());
        }
    }

    let mut joined = String::with_capacity(items.text.len() + 2 * items.ends.len());
    for (index, item) in items.iter().enumerate() {
        joined.push_str(if index == 0 { "" } else { ", " });
        joined.push_str(&quote(item));
    }
    Some(text.replace(&ranges, &joined))
}

/// Quotes an item that contains a space, unless it is already quoted.
pub(crate) fn quote(item: &str) -> String {
    if item.contains(' ') && !item.starts_with(['"', '\'']) {
        format!("\"{item}\"")
    } else {
        item.to_owned()
    }
}

/// Returns the ranges where `name` occurs as a whole word.
fn occurrences(text: &str, name: &str) -> Vec<Range<usize>> {
    memchr::memmem::find_iter(text.as_bytes(), name.as_bytes())
        .map(|start| start..start + name.len())
        .filter(|range| {
            let before = text[..range.start].chars().next_back();
            let after = text[range.end..].chars().next();
            before.is_none_or(is_delimiter) && after.is_none_or(is_delimiter)
        })
        .collect()
}

fn is_delimiter(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\n' | '\r' | '(' | ')' | ',' | '=')
}

/// Extends a range to include the preceding comma or, failing that, the following comma.
fn with_comma(text: &str, range: Range<usize>) -> Range<usize> {
    let before = text[..range.start].trim_end();
    let after = &text[range.end..];
    if before.ends_with(',') {
        return before.len() - 1..range.end;
    }
    match after.trim_start().strip_prefix(',') {
        Some(rest) => range.start..text.len() - rest.len(),
        None => range,
    }
}
