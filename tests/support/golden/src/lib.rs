//! Checks stored formats against the golden samples in `tests/formats/RELEASE/NAME`. See
//! `docs/reference/stored-formats.md`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../formats");

const RELEASE: &str = concat!(
    env!("CARGO_PKG_VERSION_MAJOR"),
    ".",
    env!("CARGO_PKG_VERSION_MINOR")
);

/// Set this environment variable to regenerate the current release's samples.
const WRITE_ENV: &str = "TIERCEL_WRITE_FORMAT";

const HINT: &str = "see \"Change a format\" in docs/reference/stored-formats.md";

/// File contents by relative path.
type Files = BTreeMap<PathBuf, Vec<u8>>;

/// Whether a writer always produces the same files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    Deterministic,
    /// The files depend on randomness, the time or a compression library's version.
    Variable,
}

/// Calls `verify` on a directory that `write` has filled, and on a copy of each release's sample.
///
/// # Panics
///
/// If the current release has no sample, or deterministic output differs from that sample.
pub fn check(name: &str, output: Output, write: impl FnOnce(&Path), verify: impl Fn(&Path)) {
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    write(directory.path());
    let written = read_files(directory.path());
    verify(directory.path());

    let current = Path::new(SAMPLES).join(RELEASE).join(name);
    if std::env::var_os(WRITE_ENV).is_some() {
        drop(fs::remove_dir_all(&current));
        write_files(&current, &written);
    }
    assert!(current.is_dir(), "no sample {RELEASE}/{name}; {HINT}");
    if output == Output::Deterministic {
        let is_unchanged = written == read_files(&current);
        assert!(is_unchanged, "output differs from {RELEASE}/{name}; {HINT}");
    }

    let samples = list(Path::new(SAMPLES)).map(|release| release.join(name));
    for sample in samples.filter(|sample| sample.is_dir()) {
        verify_copy(&sample, &verify);
    }
}

fn verify_copy(sample: &Path, verify: impl Fn(&Path)) {
    eprintln!("reading {}; if this fails, {HINT}", sample.display());
    let copy = tempfile::tempdir().expect("failed to create a temporary directory");
    write_files(copy.path(), &read_files(sample));
    verify(copy.path());
}

fn list(directory: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(directory).expect("failed to list a directory");
    entries.map(|entry| entry.expect("failed to list a directory").path())
}

fn read_files(directory: &Path) -> Files {
    let mut files = Files::new();
    let mut pending = vec![directory.to_owned()];
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(list(&path));
        } else {
            let name = path.strip_prefix(directory).expect("it was listed there");
            let content = fs::read(&path).expect("failed to read a sample");
            files.insert(name.to_owned(), content);
        }
    }
    files
}

fn write_files(directory: &Path, files: &Files) {
    for (name, content) in files {
        let path = directory.join(name);
        fs::create_dir_all(path.parent().unwrap_or(directory))
            .and_then(|()| fs::write(&path, content))
            .expect("failed to write a sample");
    }
}
