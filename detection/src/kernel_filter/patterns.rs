//! Path patterns for kernel filters.

use tiercel_alert::Text;

/// Maximum number of exact paths and prefixes, limited by the BPF map size. Larger sets are left
/// out of the filter.
const PATHS_MAX: usize = 1_024;

/// Maximum number of suffixes and substrings. The limit is low because merging two filters compares
/// each suffix and substring against every other pattern.
const SUFFIXES_AND_SUBSTRINGS_MAX: usize = 128;

/// Minimum length of a selective substring. Shorter ones, such as `.so`, match too many paths to be
/// useful.
const SELECTIVE_BYTES_MIN: usize = 4;

/// A set of path patterns. A path matches the set if it matches any pattern. Each list is sorted,
/// with redundant patterns removed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PathPatterns {
    exact: Vec<Text>,
    prefixes: Vec<Text>,
    suffixes: Vec<Text>,
    substrings: Vec<Text>,
    top_level: bool,
}

impl PathPatterns {
    /// Matches any of the given paths exactly.
    pub(crate) fn exact(paths: impl IntoIterator<Item = Text>) -> Self {
        Self {
            exact: paths.into_iter().collect(),
            ..Self::default()
        }
        .simplify()
    }

    /// Matches any of the given prefixes.
    pub(crate) fn from_prefixes(patterns: impl IntoIterator<Item = Text>) -> Self {
        Self {
            prefixes: patterns.into_iter().collect(),
            ..Self::default()
        }
        .simplify()
    }

    /// Matches any of the given suffixes.
    pub(crate) fn from_suffixes(patterns: impl IntoIterator<Item = Text>) -> Self {
        Self {
            suffixes: patterns.into_iter().collect(),
            ..Self::default()
        }
        .simplify()
    }

    /// Matches paths that contain `text`.
    pub(crate) fn from_substring(text: Text) -> Self {
        Self {
            substrings: vec![text],
            ..Self::default()
        }
    }

    /// Matches the root directory and its direct children.
    pub(crate) fn top_level() -> Self {
        Self {
            top_level: true,
            ..Self::default()
        }
    }

    /// Returns the exact-match paths.
    pub fn exact_paths(&self) -> &[Text] {
        &self.exact
    }

    /// Returns the prefixes. No prefix starts with another one.
    pub fn prefix_patterns(&self) -> &[Text] {
        &self.prefixes
    }

    /// Returns the suffixes.
    pub fn suffix_patterns(&self) -> &[Text] {
        &self.suffixes
    }

    /// Returns the substrings.
    pub fn substring_patterns(&self) -> &[Text] {
        &self.substrings
    }

    /// Returns whether the root directory and its direct children match.
    pub fn has_top_level(&self) -> bool {
        self.top_level
    }

    pub fn is_match(&self, path: &str) -> bool {
        let is_top_level = || {
            path.strip_prefix('/')
                .is_some_and(|rest| !rest.contains('/'))
        };
        self.exact
            .binary_search_by(|text| (**text).cmp(path))
            .is_ok()
            || self.matches_prefix(path)
            || self.matches_suffix(path)
            || self.matches_substring(path)
            || (self.top_level && is_top_level())
    }

    /// Returns the union of both sets, or `None` if it has too many patterns.
    pub(crate) fn union(&self, other: &Self) -> Option<Self> {
        let concat = |left: &[Text], right: &[Text]| left.iter().chain(right).cloned().collect();
        let union = Self {
            exact: concat(&self.exact, &other.exact),
            prefixes: concat(&self.prefixes, &other.prefixes),
            suffixes: concat(&self.suffixes, &other.suffixes),
            substrings: concat(&self.substrings, &other.substrings),
            top_level: self.top_level || other.top_level,
        }
        .simplify();
        union.is_within_limits().then_some(union)
    }

    /// Returns whether any substring is too short to filter out many paths. `../`, which Falco's
    /// default rules look for, is exempt because it is short but rare.
    pub(crate) fn is_broad(&self) -> bool {
        let is_too_short = |text: &Text| text.len() < SELECTIVE_BYTES_MIN && **text != *"../";
        self.substrings.iter().any(is_too_short)
    }

    /// Returns whether the pattern counts are within the limits.
    pub(crate) fn is_within_limits(&self) -> bool {
        self.exact.len() + self.prefixes.len() <= PATHS_MAX
            && self.suffixes.len() + self.substrings.len() <= SUFFIXES_AND_SUBSTRINGS_MAX
    }

    /// Returns whether every path that matches these patterns provably matches `other`.
    pub(crate) fn implies(&self, other: &Self) -> bool {
        self.exact.iter().all(|text| other.is_match(text))
            && self
                .prefixes
                .iter()
                .all(|text| other.matches_prefix(text) || other.matches_substring(text))
            && self
                .suffixes
                .iter()
                .all(|text| other.matches_suffix(text) || other.matches_substring(text))
            && self
                .substrings
                .iter()
                .all(|text| other.matches_substring(text))
            && (!self.top_level || other.top_level)
    }

    fn matches_prefix(&self, path: &str) -> bool {
        // The prefixes are sorted and none is a prefix of another, so the only candidate is the
        // last one that sorts at or before the path.
        let index = self.prefixes.partition_point(|text| **text <= *path);
        index > 0 && path.starts_with(&*self.prefixes[index - 1])
    }

    fn matches_suffix(&self, path: &str) -> bool {
        self.suffixes.iter().any(|text| path.ends_with(&**text))
    }

    fn matches_substring(&self, path: &str) -> bool {
        self.substrings.iter().any(|text| path.contains(&**text))
    }

    /// Sorts the patterns and removes redundant ones.
    fn simplify(mut self) -> Self {
        for list in [
            &mut self.exact,
            &mut self.prefixes,
            &mut self.suffixes,
            &mut self.substrings,
        ] {
            list.sort_unstable();
            list.dedup();
        }
        // Sorting puts each prefix right before the longer prefixes that it covers.
        self.prefixes
            .dedup_by(|later, earlier| later.starts_with(&**earlier));

        // An exact path is redundant if another pattern matches it.
        let exact = std::mem::take(&mut self.exact);
        self.exact = exact
            .into_iter()
            .filter(|text| !self.is_match(text))
            .collect();
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(strings: &[&'static str]) -> Vec<Text> {
        strings.iter().map(|text| Text::from(*text)).collect()
    }

    #[test]
    fn removes_redundant_patterns() {
        let prefixes =
            PathPatterns::from_prefixes(paths(&["/etc/ssl", "/etc", "/usr/lib", "/etc0"]));
        assert_eq!(prefixes.prefix_patterns(), paths(&["/etc", "/usr/lib"]));
        let merged = prefixes
            .union(&PathPatterns::exact(paths(&["/etc/shadow", "/tmp/x"])))
            .unwrap();
        assert_eq!(merged.exact_paths(), paths(&["/tmp/x"]));
        for (path, expected) in [
            ("/etc/a", true),
            ("/tmp/x", true),
            ("/tmp/xy", false),
            ("/usr/li", false),
            ("", false),
        ] {
            assert_eq!(merged.is_match(path), expected, "{path}");
        }
        assert!(prefixes.implies(&merged) && !merged.implies(&prefixes));
    }

    #[test]
    fn union_is_limited_to_bpf_map_size() {
        let many = |from: usize| {
            PathPatterns::exact((from..from + 600).map(|i| Text::from(format!("/f{i}"))))
        };
        assert!(many(0).union(&many(0)).is_some());
        assert!(many(0).union(&many(600)).is_none());
    }

    #[test]
    fn top_level_paths_have_one_slash() {
        let root = PathPatterns::top_level();
        assert!(
            root.is_match("/x")
                && root.is_match("/")
                && !root.is_match("/x/y")
                && !root.is_match("x")
        );
    }
}
