//! List storage and list substitution in conditions.

use std::ops::Range;

use tiercel_alert::{split_at_boundary, truncate};

use super::source::SourceText;

/// A list's items, packed into one buffer because a threat feed can have a million of them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Items {
    text: String,
    lengths: Vec<usize>,
}

impl Items {
    pub(crate) fn push(&mut self, item: &str) {
        self.text.push_str(item);
        self.lengths.push(item.len());
    }

    pub(crate) fn append(&mut self, other: &Self) {
        other.iter().for_each(|item| self.push(item));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        self.lengths
            .iter()
            .scan(self.text.as_str(), |rest, length| {
                let (item, others) = split_at_boundary(rest, *length);
                *rest = others;
                Some(item)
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

    if items.lengths.is_empty() {
        for range in &mut ranges {
            *range = with_comma(text.text(), range.clone());
        }
    }

    let mut joined = String::with_capacity(items.text.len() + 2 * items.lengths.len());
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
            let (before, after) = (text.get(..range.start), text.get(range.end..));
            before.is_some_and(|before| before.chars().next_back().is_none_or(is_delimiter))
                && after.is_some_and(|after| after.chars().next().is_none_or(is_delimiter))
        })
        .collect()
}

fn is_delimiter(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\n' | '\r' | '(' | ')' | ',' | '=')
}

/// Extends a range to include the preceding comma or, failing that, the following comma.
fn with_comma(text: &str, range: Range<usize>) -> Range<usize> {
    let before = truncate(text, range.start).trim_end();
    let (_, after) = split_at_boundary(text, range.end);
    if before.ends_with(',') {
        return before.len() - 1..range.end;
    }
    match after.trim_start().strip_prefix(',') {
        Some(rest) => range.start..text.len() - rest.len(),
        None => range,
    }
}
