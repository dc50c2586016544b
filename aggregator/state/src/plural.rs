//! Pluralization for audit log entries and notification summaries.

/// Formats a count with a regular noun, such as "1 alert" or "2 alerts".
pub(crate) fn plural(count: impl std::fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    let suffix = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{suffix}")
}
