//! The `pmatch` operator, which tests whether a path is at or under any path in a list.

use std::borrow::Cow;

use rustc_hash::FxHashMap;

use super::glob::Glob;

/// A trie of path components, which may be globs. Unless there are globs, lookup cost depends on
/// the path length, not on the number of listed paths.
#[derive(Debug, Clone)]
pub(crate) struct PrefixSet {
    /// The first node is the root.
    nodes: Vec<Node>,
}

/// A component of a listed path.
#[derive(Debug, Clone, Default)]
struct Node {
    /// A listed path ends here, so everything under it matches.
    is_end: bool,
    /// Maps each literal component to the index of its child node.
    literal_children: FxHashMap<Box<[u8]>, usize>,
    /// The source text, compiled glob and child node index of each glob component. More than one
    /// may match.
    glob_children: Vec<(Box<str>, Glob, usize)>,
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
        self.matches_from(0, path)
    }

    /// Returns each listed path's prefix up to its first glob component.
    pub(crate) fn literal_prefixes(&self) -> Vec<Vec<u8>> {
        let mut prefixes = Vec::new();
        self.collect_prefixes(0, &[], &mut prefixes);
        prefixes
    }

    /// Returns the last component of each listed path. Every matching path contains one of them.
    /// Returns `None` if a listed path is the root or ends with a glob.
    pub(crate) fn last_components(&self) -> Option<Vec<&[u8]>> {
        let is_end = |child: &usize| self.nodes[*child].is_end;
        let ends_with_glob = self
            .nodes
            .iter()
            .flat_map(|node| &node.glob_children)
            .any(|(.., child)| is_end(child));
        let last = self
            .nodes
            .iter()
            .flat_map(|node| &node.literal_children)
            .filter(|(_, child)| is_end(child));
        (!is_end(&0) && !ends_with_glob).then(|| last.map(|(text, _)| &**text).collect())
    }

    fn add(&mut self, path: &str) {
        let mut at = 0;
        for component in path.split('/').filter(|component| !component.is_empty()) {
            at = self.get_or_insert_child(at, component);
        }
        self.nodes[at].is_end = true;
    }

    /// Returns the index of `parent`'s child for `component`, inserting it if needed.
    fn get_or_insert_child(&mut self, parent: usize, component: &str) -> usize {
        let new = self.nodes.len();
        let node = &mut self.nodes[parent];
        let child = if Glob::has_wildcards(component) {
            match node
                .glob_children
                .iter()
                .find(|(text, ..)| **text == *component)
            {
                Some((_, _, existing)) => *existing,
                None => {
                    node.glob_children
                        .push((component.into(), Glob::new(component, false), new));
                    new
                }
            }
        } else {
            *node
                .literal_children
                .entry(component.as_bytes().into())
                .or_insert(new)
        };
        if child == new {
            self.nodes.push(Node::default());
        }
        child
    }

    fn matches_from(&self, at: usize, path: &[u8]) -> bool {
        let node = &self.nodes[at];
        if node.is_end {
            return true;
        }
        let Some((component, rest)) = first_component(path) else {
            return false;
        };

        let literal_child = node.literal_children.get(component);
        literal_child.is_some_and(|child| self.matches_from(*child, rest))
            || node
                .glob_children
                .iter()
                .any(|(_, glob, child)| glob.is_match(component) && self.matches_from(*child, rest))
    }

    fn collect_prefixes(&self, at: usize, prefix: &[u8], prefixes: &mut Vec<Vec<u8>>) {
        let node = &self.nodes[at];
        if node.is_end || !node.glob_children.is_empty() {
            prefixes.push(prefix.to_vec());
            return;
        }
        for (component, child) in &node.literal_children {
            self.collect_prefixes(*child, &[prefix, b"/", component].concat(), prefixes);
        }
    }
}

/// Splits off the first non-empty component.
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
    fn literal_prefixes_stop_at_wildcards() {
        let mut prefixes = set(&["/etc/ssl", "/home/*/.ssh", "/etc"]).literal_prefixes();
        prefixes.sort();
        assert_eq!(prefixes, [b"/etc".to_vec(), b"/home".to_vec()]);
        assert_eq!(set(&["/a", "/*/b"]).literal_prefixes(), [b"".to_vec()]);
    }
}
