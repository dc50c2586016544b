//! "Did you mean" suggestions for misspelled field and event names.

/// Longer text is not a misspelled name, and comparing it with every candidate would be slow.
pub(crate) const NAME_BYTES_MAX: usize = 128;

/// Returns the candidate with the highest Jaro-Winkler similarity to `name`, if that is at least
/// `similarity_min`.
pub(crate) fn most_similar(
    name: &str,
    candidates: impl Iterator<Item = &'static str>,
    similarity_min: f64,
) -> Option<&'static str> {
    if name.len() > NAME_BYTES_MAX {
        return None;
    }
    candidates
        .map(|candidate| (strsim::jaro_winkler(name, candidate), candidate))
        .filter(|(similarity, _)| *similarity >= similarity_min)
        .max_by(|(left, _), (right, _)| left.total_cmp(right))
        .map(|(_, candidate)| candidate)
}
