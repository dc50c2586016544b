//! `pmatch`: tests whether a path equals a listed path or is below it.

use std::borrow::Cow;

use rustc_hash::FxHashMap;

use super::glob::Glob;

/// A set of paths as a tree of components. The cost of a lookup depends on the length of the path,
/// not on the number of listed paths. Components may be patterns.
#[derive(Debug, Clone)]
pub(crate) struct PrefixSet {
    /// The first node is the root.
    nodes: Vec<Node>,
}

/// A component of a listed path.
#[derive(Debug, Clone, Default)]
struct Node {
    /// A listed path ends here, so all paths below it match.
    is_end: bool,
    /// The index of the child for each component without wildcards.
    exact: FxHashMap<Box<[u8]>, usize>,
    /// Patterns with their text and the index of the child. Several patterns may match a component.
    patterns: Vec<(Box<str>, Glob, usize)>,
}

impl PrefixSet {
    pub(crate) fn new<'a>(paths: impl IntoIterator<Item = Cow<'a, str>>) -> Self {
        let mut set = Self {
            nodes: vec![Node::default()],
        };
        paths.into_iter().for_each(|path| set.add(&path));
        set
    }

    pub(crate) fn is_match(&self, path: &[u8]) -> bool {
        self.matches_below(0, path)
    }

    /// Returns the literal beginnings of matching paths: the components of each listed path before
    /// the first pattern.
    pub(crate) fn literal_beginnings(&self) -> Vec<Vec<u8>> {
        let mut found = Vec::new();
        self.visit_beginnings(0, &[], &mut found);
        found
    }

    /// Returns the last component of each listed path, so every matching path contains one of these
    /// texts. Returns `None` if a listed path ends with a pattern, or is the root.
    pub(crate) fn last_components(&self) -> Option<Vec<&[u8]>> {
        let is_end = |child: &usize| self.nodes[*child].is_end;
        let ends_with_pattern = self
            .nodes
            .iter()
            .flat_map(|node| &node.patterns)
            .any(|(.., child)| is_end(child));
        let last = self
            .nodes
            .iter()
            .flat_map(|node| &node.exact)
            .filter(|(_, child)| is_end(child));
        (!is_end(&0) && !ends_with_pattern).then(|| last.map(|(text, _)| &**text).collect())
    }

    fn add(&mut self, path: &str) {
        let mut at = 0;
        for component in path.split('/').filter(|component| !component.is_empty()) {
            at = self.child(at, component);
        }
        self.nodes[at].is_end = true;
    }

    /// Returns the index of the child of a node for a component, and adds the child if it is new.
    fn child(&mut self, parent: usize, component: &str) -> usize {
        let new = self.nodes.len();
        let node = &mut self.nodes[parent];
        let child = if Glob::has_wildcards(component) {
            match node.patterns.iter().find(|(text, ..)| **text == *component) {
                Some((_, _, known)) => *known,
                None => {
                    node.patterns
                        .push((component.into(), Glob::new(component, false), new));
                    new
                }
            }
        } else {
            *node.exact.entry(component.as_bytes().into()).or_insert(new)
        };
        if child == new {
            self.nodes.push(Node::default());
        }
        child
    }

    fn matches_below(&self, at: usize, path: &[u8]) -> bool {
        let node = &self.nodes[at];
        if node.is_end {
            return true;
        }
        let Some((component, rest)) = first_component(path) else {
            return false;
        };

        let exact_child = node.exact.get(component);
        exact_child.is_some_and(|child| self.matches_below(*child, rest))
            || node.patterns.iter().any(|(_, glob, child)| {
                glob.is_match(component) && self.matches_below(*child, rest)
            })
    }

    fn visit_beginnings(&self, at: usize, beginning: &[u8], found: &mut Vec<Vec<u8>>) {
        let node = &self.nodes[at];
        if node.is_end || !node.patterns.is_empty() {
            found.push(beginning.to_vec());
            return;
        }
        for (component, child) in &node.exact {
            self.visit_beginnings(*child, &[beginning, b"/", component].concat(), found);
        }
    }
}

/// Returns the first component that is not empty, and the rest.
fn first_component(path: &[u8]) -> Option<(&[u8], &[u8])> {
    let start = path.iter().position(|byte| *byte != b'/')?;
    let path = &path[start..];
    let end = memchr::memchr(b'/', path).unwrap_or(path.len());
    Some(path.split_at(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(paths: &[&'static str]) -> PrefixSet {
        PrefixSet::new(paths.iter().map(|path| (*path).into()))
    }

    #[test]
    fn only_whole_components_match() {
        let system = set(&["/var/run", "/etc/", "/lib", "/usr/local"]);
        for path in [
            "/var/run/docker",
            "/var/run",
            "/etc/passwd",
            "/usr/local/lib64",
        ] {
            assert!(system.is_match(path.as_bytes()), "{path}");
        }
        for path in ["/boot", "/var/running", "/var", "/usr", "/library"] {
            assert!(!system.is_match(path.as_bytes()), "{path}");
        }
        let patterns = set(&["/opt/*/subdir", "/opt3/*/subdir2/*"]);
        assert!(patterns.is_match(b"/opt/dir/subdir/file.txt"));
        assert!(patterns.is_match(b"/opt3/dir/subdir2/file.txt"));
        assert!(!patterns.is_match(b"/opt3/dir/subdir2"));
        assert!(set(&["/"]).is_match(b"/anything"));
    }

    #[test]
    fn all_matching_branches_are_tried() {
        let siblings = set(&["/a*/x", "/*b/y", "/ab/z", "/[a]b/w"]);
        for path in ["/ab/x", "/ab/y", "/ab/z", "/ab/w/below", "//ab//z"] {
            assert!(siblings.is_match(path.as_bytes()), "{path}");
        }
        assert!(!siblings.is_match(b"/ab/v") && !siblings.is_match(b"/ab"));
        assert!(!set(&[]).is_match(b"/a") && !set(&["/a"]).is_match(b""));
    }

    #[test]
    fn literal_beginnings_end_before_patterns() {
        let mut found = set(&["/etc/ssl", "/home/*/.ssh", "/etc"]).literal_beginnings();
        found.sort();
        assert_eq!(found, [b"/etc".to_vec(), b"/home".to_vec()]);
        assert_eq!(set(&["/a", "/*/b"]).literal_beginnings(), [b"".to_vec()]);
    }
}
