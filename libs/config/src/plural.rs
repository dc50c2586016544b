//! Pluralization for user-facing messages.

use std::fmt::Display;

/// Formats a count and a noun whose plural adds an "s", such as `1 alert` or `2 alerts`.
pub fn pluralize(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    let suffix = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{suffix}")
}
