//! Helpers for reading the workspace's source files.

use std::fs;
use std::path::{Path, PathBuf};

pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the crate is in the workspace")
}

/// Returns whether a file contains only tests: it is named `tests.rs`, it is under a `tests`
/// directory, or its module is declared with `#[cfg(test)]`.
pub(crate) fn is_test(file: &Path) -> bool {
    let name = file
        .file_stem()
        .expect("files have names")
        .to_string_lossy();
    let declaration = format!("#[cfg(test)]\nmod {name};");
    let directory = file.parent().expect("files are in directories");
    file.iter()
        .any(|part| part == "tests" || part == "tests.rs")
        || ["mod.rs", "lib.rs", "main.rs"]
            .iter()
            .filter_map(|parent| fs::read_to_string(directory.join(parent)).ok())
            .any(|parent| parent.contains(&declaration))
}

/// Returns the lines before the first inline test module, with their line numbers. Strips comments,
/// and skips a manifest's `name` and `description` lines.
pub(crate) fn code_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut lines = text.lines().enumerate().peekable();
    std::iter::from_fn(move || {
        let (index, line) = lines.next()?;
        let starts_test_module = line.trim_start().starts_with("#[cfg(test)]")
            && lines
                .peek()
                .is_some_and(|(_, next)| next.trim_end().ends_with('{'));
        (!starts_test_module).then_some((index + 1, line))
    })
    .map(|(number, line)| (number, line.split_once("//").map_or(line, |(code, _)| code)))
    .filter(|(_, line)| {
        !["description =", "name ="]
            .iter()
            .any(|key| line.trim_start().starts_with(key))
    })
}

pub(crate) fn source_files(start: &Path) -> Vec<PathBuf> {
    if start.is_file() {
        return vec![start.to_path_buf()];
    }
    let mut files = Vec::new();
    let mut directories = vec![start.to_path_buf()];
    while let Some(directory) = directories.pop() {
        let entries = fs::read_dir(&directory)
            .unwrap_or_else(|error| panic!("failed to list {}: {error}", directory.display()));
        for entry in entries {
            let path = entry.expect("directories are readable").path();
            if path.is_dir() {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                files.push(path);
            }
        }
    }
    files.sort();
    files
}

pub(crate) fn read(file: &Path) -> String {
    fs::read_to_string(file)
        .unwrap_or_else(|error| panic!("failed to read {}: {error}", file.display()))
}

/// Returns the directories of all crates, relative to the root.
pub(crate) fn workspace_members() -> Vec<String> {
    let manifest = read(&root().join("Cargo.toml"));
    let list = manifest
        .split_once("members = [")
        .and_then(|(_, rest)| rest.split(']').next());
    let members: Vec<_> = list
        .expect("the workspace has members")
        .split('"')
        .skip(1)
        .step_by(2)
        .map(str::to_owned)
        .collect();
    assert!(members.len() > 20, "found too few crates: {members:?}");
    members
}
