//! Cuts strings at byte offsets. Unlike slicing, these functions never panic.

/// Returns the longest prefix of `text` that fits in `bytes_max` bytes.
#[inline]
pub fn truncate(text: &str, bytes_max: usize) -> &str {
    split_at_boundary(text, bytes_max).0
}

/// Splits `text` at the last character boundary at or before `offset`. The two parts always add up
/// to the whole text.
#[inline]
#[expect(
    clippy::disallowed_methods,
    reason = "the offset is rounded to a boundary"
)]
pub fn split_at_boundary(text: &str, offset: usize) -> (&str, &str) {
    text.split_at(text.floor_char_boundary(offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_offset_splits_without_losing_text() {
        assert_eq!(split_at_boundary("aéb", 2), ("a", "éb"));
        assert_eq!(split_at_boundary("aéb", 3), ("aé", "b"));
        assert_eq!(split_at_boundary("aéb", usize::MAX), ("aéb", ""));
    }
}
