//! Patterns for paths.

use tiercel_alert::Text;

/// Maximum number of texts, limited by the size of a BPF map. A larger set is omitted from its
/// filter.
const TEXTS_MAX: usize = 1_024;

/// Maximum number of suffixes and substrings, because each is compared with all other texts when
/// filters are merged.
const SCANS_MAX: usize = 128;

/// A substring with fewer bytes, such as `.so`, occurs in too many paths.
const SELECTIVE_BYTES_MIN: usize = 4;

/// Patterns of which one must match. Redundant patterns are removed and each list is sorted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PathPatterns {
    exact: Vec<Text>,
    prefixes: Vec<Text>,
    suffixes: Vec<Text>,
    parts: Vec<Text>,
    top_level: bool,
}

impl PathPatterns {
    /// Creates patterns for whole paths.
    pub(crate) fn exact(texts: impl IntoIterator<Item = Text>) -> Self {
        Self {
            exact: texts.into_iter().collect(),
            ..Self::default()
        }
        .reduced()
    }

    /// Creates patterns for the start of paths.
    pub(crate) fn prefixes(texts: impl IntoIterator<Item = Text>) -> Self {
        Self {
            prefixes: texts.into_iter().collect(),
            ..Self::default()
        }
        .reduced()
    }

    /// Creates patterns for the end of paths.
    pub(crate) fn suffixes(texts: impl IntoIterator<Item = Text>) -> Self {
        Self {
            suffixes: texts.into_iter().collect(),
            ..Self::default()
        }
        .reduced()
    }

    /// Creates a pattern for paths that contain the text.
    pub(crate) fn part(text: Text) -> Self {
        Self {
            parts: vec![text],
            ..Self::default()
        }
    }

    /// Creates a pattern for the root directory and the files in it: paths without a second slash.
    pub(crate) fn top_level() -> Self {
        Self {
            top_level: true,
            ..Self::default()
        }
    }

    /// Returns the whole paths.
    pub fn exact_texts(&self) -> &[Text] {
        &self.exact
    }

    /// Returns the prefixes, of which none begins with another.
    pub fn beginnings(&self) -> &[Text] {
        &self.prefixes
    }

    /// Returns the suffixes.
    pub fn endings(&self) -> &[Text] {
        &self.suffixes
    }

    /// Returns the substrings.
    pub fn contained(&self) -> &[Text] {
        &self.parts
    }

    /// Returns whether the root directory and the files in it match.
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
            || self.begins(path)
            || self.ends(path)
            || self.contains(path)
            || (self.top_level && is_top_level())
    }

    /// Returns patterns that match what either side matches; `None` if there are too many texts.
    pub(crate) fn union(&self, other: &Self) -> Option<Self> {
        let both = |left: &[Text], right: &[Text]| left.iter().chain(right).cloned().collect();
        let union = Self {
            exact: both(&self.exact, &other.exact),
            prefixes: both(&self.prefixes, &other.prefixes),
            suffixes: both(&self.suffixes, &other.suffixes),
            parts: both(&self.parts, &other.parts),
            top_level: self.top_level || other.top_level,
        }
        .reduced();
        union.is_small().then_some(union)
    }

    /// Returns whether a substring is so short that the patterns exclude few paths. `../`, which the
    /// official rules search for, is short but rare.
    pub(crate) fn is_vague(&self) -> bool {
        let is_vague = |text: &Text| text.len() < SELECTIVE_BYTES_MIN && **text != *"../";
        self.parts.iter().any(is_vague)
    }

    /// Returns whether the number of texts is within the limits.
    pub(crate) fn is_small(&self) -> bool {
        self.exact.len() + self.prefixes.len() <= TEXTS_MAX
            && self.suffixes.len() + self.parts.len() <= SCANS_MAX
    }

    /// Returns whether every path that matches these patterns provably matches the other ones.
    pub(crate) fn implies(&self, other: &Self) -> bool {
        self.exact.iter().all(|text| other.is_match(text))
            && self
                .prefixes
                .iter()
                .all(|text| other.begins(text) || other.contains(text))
            && self
                .suffixes
                .iter()
                .all(|text| other.ends(text) || other.contains(text))
            && self.parts.iter().all(|text| other.contains(text))
            && (!self.top_level || other.top_level)
    }

    fn begins(&self, path: &str) -> bool {
        // The prefixes are sorted, and none begins with another. So only one can match: the last
        // prefix that sorts at or before the path.
        let behind = self.prefixes.partition_point(|text| **text <= *path);
        behind > 0 && path.starts_with(&*self.prefixes[behind - 1])
    }

    fn ends(&self, path: &str) -> bool {
        self.suffixes.iter().any(|text| path.ends_with(&**text))
    }

    fn contains(&self, path: &str) -> bool {
        self.parts.iter().any(|text| path.contains(&**text))
    }

    /// Sorts the texts and removes redundant ones.
    fn reduced(mut self) -> Self {
        for list in [
            &mut self.exact,
            &mut self.prefixes,
            &mut self.suffixes,
            &mut self.parts,
        ] {
            list.sort_unstable();
            list.dedup();
        }
        // After sorting, a prefix is directly followed by the longer prefixes that begin with it.
        self.prefixes
            .dedup_by(|later, earlier| later.starts_with(&**earlier));

        // A whole path is redundant if one of the other patterns matches it.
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

    fn texts(texts: &[&'static str]) -> Vec<Text> {
        texts.iter().map(|text| Text::from(*text)).collect()
    }

    #[test]
    fn redundant_texts_are_removed() {
        let shallow = PathPatterns::prefixes(texts(&["/etc/ssl", "/etc", "/usr/lib", "/etc0"]));
        assert_eq!(shallow.beginnings(), texts(&["/etc", "/usr/lib"]));
        let both = shallow
            .union(&PathPatterns::exact(texts(&["/etc/shadow", "/tmp/x"])))
            .unwrap();
        assert_eq!(both.exact_texts(), texts(&["/tmp/x"]));
        for (path, expected) in [
            ("/etc/a", true),
            ("/tmp/x", true),
            ("/tmp/xy", false),
            ("/usr/li", false),
            ("", false),
        ] {
            assert_eq!(both.is_match(path), expected, "{path}");
        }
        assert!(shallow.implies(&both) && !both.implies(&shallow));
    }

    #[test]
    fn union_is_limited_to_the_size_of_a_map() {
        let many = |from: usize| {
            PathPatterns::exact((from..from + 600).map(|at| Text::from(format!("/f{at}"))))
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
