//! Finds Sigma files among other YAML files. Both the programs that load rules and those that
//! distribute them use this module, so they agree on what a Sigma file is.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::yaml::{self, Node};

/// A document of a Sigma file has one of these keys.
const KINDS: [&str; 4] = ["detection", "logsource", "correlation", "filter"];

/// Returns whether a YAML document is a rule, correlation or filter of Sigma, valid or not.
pub fn is_document(document: &Node) -> bool {
    KINDS.iter().any(|key| {
        document
            .get(key)
            .is_some_and(|value| value.scalar().is_none())
    })
}

/// Returns whether a text is a Sigma file, valid or not.
pub fn is_file(text: &str) -> bool {
    yaml::parse(text).map_or_else(
        |_| text.contains("logsource"),
        |documents| documents.iter().any(is_document),
    )
}

/// Returns all files in a directory and its subdirectories, except in hidden ones such as `.git`.
///
/// Symbolic links are followed, because a mounted ConfigMap consists of them. No directory is read
/// twice, and a link to a parent of `top` is ignored.
///
/// # Errors
/// If a directory cannot be read.
pub fn find(top: &Path) -> io::Result<Vec<PathBuf>> {
    // `top` and its parents count as seen from the start, so that links to them are ignored.
    let mut seen: BTreeSet<_> = top
        .canonicalize()?
        .ancestors()
        .map(Path::to_owned)
        .collect();
    let mut files = Vec::new();
    let mut directories = BTreeSet::from([top.to_owned()]);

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
    fn links_to_directories_are_followed_once() {
        let folder = tempfile::tempdir().unwrap();
        let script =
            "mkdir -p top/..data/linux top/own; touch outside top/..data/linux/a top/own/b; cd top
            ln -s ..data/linux linux; ln -s ../linux own/again; ln -s ../.. own/up";
        assert!(
            std::process::Command::new("sh")
                .args(["-ec", script])
                .current_dir(&folder)
                .status()
                .unwrap()
                .success()
        );
        let top = folder.path().join("top");
        assert_eq!(
            super::find(&top).unwrap(),
            [top.join("linux/a"), top.join("own/b")]
        );
    }

    #[test]
    fn files_are_recognised_in_any_style_and_with_mistakes() {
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
