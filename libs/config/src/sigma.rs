//! Detects Sigma files among other YAML files. Shared by the binaries that load rules and those
//! that distribute them, so they agree on what counts as a Sigma file.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::yaml::{self, Node};

/// Every Sigma document has at least one of these keys.
const MARKER_KEYS: [&str; 4] = ["detection", "logsource", "correlation", "filter"];

/// Returns whether a YAML document looks like a Sigma rule, correlation or filter, even an invalid
/// one.
pub fn is_document(document: &Node) -> bool {
    MARKER_KEYS.iter().any(|key| {
        document
            .get(key)
            .is_some_and(|value| value.scalar().is_none())
    })
}

/// Returns whether `text` looks like a Sigma file, even an invalid one.
pub fn is_file(text: &str) -> bool {
    yaml::parse(text).map_or_else(
        |_| text.contains("logsource"),
        |documents| documents.iter().any(is_document),
    )
}

/// Recursively lists the files under `root`, skipping hidden directories such as `.git`.
///
/// Follows symlinks, because the entries of a mounted ConfigMap are symlinks. No directory is read
/// twice, and symlinks to an ancestor of `root` are ignored.
///
/// # Errors
///
/// Fails if a directory can't be read.
pub fn list_files(root: &Path) -> io::Result<Vec<PathBuf>> {
    // Mark `root` and its ancestors as seen, so that symlinks to them are ignored.
    let mut seen: BTreeSet<_> = root
        .canonicalize()?
        .ancestors()
        .map(Path::to_owned)
        .collect();
    let mut files = Vec::new();
    let mut directories = BTreeSet::from([root.to_owned()]);

    while let Some(directory) = directories.pop_first() {
        let entries = sorted_entries(&directory).map_err(|error| {
            io::Error::new(error.kind(), format!("{}: {error}", directory.display()))
        })?;
        for path in entries {
            let is_hidden = path
                .file_name()
                .is_none_or(|name| name.as_encoded_bytes().starts_with(b"."));
            if !path.is_dir() {
                files.push(path);
            } else if !is_hidden && seen.insert(path.canonicalize()?) {
                directories.insert(path);
            }
        }
    }

    Ok(files)
}

fn sorted_entries(directory: &Path) -> io::Result<BTreeSet<PathBuf>> {
    fs::read_dir(directory)?
        .map(|entry| Ok(entry?.path()))
        .collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn follows_directory_symlinks_once() {
        let directory = tempfile::tempdir().unwrap();
        let script =
            "mkdir -p top/..data/linux top/own; touch outside top/..data/linux/a top/own/b; cd top
            ln -s ..data/linux linux; ln -s ../linux own/again; ln -s ../.. own/up";
        assert!(
            std::process::Command::new("sh")
                .args(["-ec", script])
                .current_dir(&directory)
                .status()
                .unwrap()
                .success()
        );
        let top = directory.path().join("top");
        assert_eq!(
            super::list_files(&top).unwrap(),
            [top.join("linux/a"), top.join("own/b")]
        );
    }

    #[test]
    fn detects_flow_style_indented_and_malformed_files() {
        let sigma = [
            "{title: a, detection: {s: 1}}",
            "  title: a\n  logsource: {product: linux}",
            "logsource: [\n",
        ];
        assert_eq!(sigma.map(super::is_file), [true; 3]);
        assert_eq!(
            ["- correlation: a\n  steps: []", "kind: Pod", "title: a"].map(super::is_file),
            [false; 3]
        );
    }
}
