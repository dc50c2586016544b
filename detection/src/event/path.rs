//! Falco-style path normalization. Paths are made absolute, and `.` and `..` are resolved
//! lexically, without touching the filesystem.

use std::borrow::Cow;

/// Falco's name for an unknown directory.
const UNKNOWN_DIRECTORY: &str = "<UNKNOWN>";

/// The length of the longest path that the BPF programs report in full.
pub const BYTES_MAX: usize = 4096;

/// Stands for the missing components of a truncated path. The second component is longer than
/// `NAME_MAX`, so a process can't forge the marker by creating directories.
pub const GAP: &str = concat!(
    "/<cut>/",
    "~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~",
    "~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~",
    "~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~",
    "~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~",
);

/// Returns whether some of the path's components are missing.
#[inline]
pub fn is_truncated(path: &str) -> bool {
    path.len() >= GAP.len() && path.contains(GAP)
}

/// Resolves `path` against `directory` and normalizes the result. Pass an empty `directory` if it
/// is unknown; a relative path is then returned as `<UNKNOWN>/PATH`.
pub fn absolute(directory: &str, path: &str) -> String {
    if path.starts_with('/') {
        return normalize(path);
    }
    if directory.is_empty() || !directory.starts_with('/') {
        return format!("{UNKNOWN_DIRECTORY}/{path}");
    }
    normalize(&[directory, "/", path].concat())
}

/// Returns whether a path is already absolute and normalized, which is the common case. The check
/// is conservative: it returns false if any component starts with a dot.
pub fn is_normalized(path: &str) -> bool {
    path.starts_with('/')
        && (path.len() == 1 || !path.ends_with('/'))
        && !path.contains("//")
        && !path.contains("/.")
}

/// Normalizes a path by resolving `.`, `..` and empty components. A relative path is resolved
/// against `/`.
pub fn normalize(path: &str) -> String {
    if is_normalized(path) {
        return path.to_owned();
    }

    let mut normalized = String::with_capacity(path.len());
    for component in path.split('/') {
        match component {
            "" | "." => {}
            // The gap's depth is unknown, so climbing into it could lead anywhere.
            ".." if normalized.ends_with(GAP) => GAP.clone_into(&mut normalized),
            ".." => normalized.truncate(normalized.rfind('/').unwrap_or(0)),
            name => {
                normalized.push('/');
                normalized.push_str(name);
            }
        }
    }
    if normalized.is_empty() {
        normalized.push('/');
    }
    normalized
}

/// Collapses repeated slashes but keeps `.` and `..` (`fd.nameraw`).
pub fn collapse_slashes(path: &str) -> Cow<'_, str> {
    if !path.contains("//") {
        return Cow::Borrowed(path);
    }
    let mut collapsed = String::with_capacity(path.len());
    for character in path.chars() {
        if character != '/' || !collapsed.ends_with('/') {
            collapsed.push(character);
        }
    }
    Cow::Owned(collapsed)
}

/// Ensures a trailing slash, as Falco does for `proc.cwd`. An empty path is returned unchanged.
pub fn with_trailing_slash(directory: &str) -> String {
    match directory {
        "" => String::new(),
        path if path.ends_with('/') => path.to_owned(),
        path => format!("{path}/"),
    }
}

/// Returns whether the path is in `/dev`, but not in one of its temporary directories.
pub fn is_device(path: &str) -> bool {
    path.starts_with("/dev/") && !path.starts_with("/dev/shm/") && !path.starts_with("/dev/mqueue/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_made_absolute_and_normalized() {
        for (directory, given, expected) in [
            ("/root", "/etc/shadow", "/etc/shadow"),
            ("/root", "/tmp/../etc/shadow", "/etc/shadow"),
            ("/tmp/x", "../../etc/passwd", "/etc/passwd"),
            ("/tmp/x", "../../../../etc/passwd", "/etc/passwd"),
            ("/tmp/x/", "./a//b/.", "/tmp/x/a/b"),
            ("/", "a", "/a"),
            ("/", "", "/"),
            ("/tmp", "..", "/"),
            ("", "a/b", "<UNKNOWN>/a/b"),
            ("", "/a//b/", "/a/b"),
            ("pipe:[7]", "a", "<UNKNOWN>/a"),
            ("/ä", "ö/../ü", "/ä/ü"),
        ] {
            assert_eq!(
                absolute(directory, given),
                expected,
                "{directory:?} {given:?}"
            );
            assert!(!is_normalized(given) || given == expected, "{given:?}");
        }
    }

    #[test]
    fn gap_cannot_be_removed_or_forged() {
        let directory = format!("/usr{GAP}/a");
        assert_eq!(absolute(&directory, "../b"), format!("/usr{GAP}/b"));
        assert_eq!(absolute(&directory, "../../../b"), format!("{GAP}/b"));
        assert!(!is_truncated(&format!("/tmp/<cut>/{}/a", "~".repeat(255))));
    }

    #[test]
    fn recognizes_normalized_paths() {
        for (path, expected) in [
            ("/", true),
            ("/etc/shadow", true),
            ("/a/", false),
            ("/a/./b", false),
            ("a", false),
        ] {
            assert_eq!(is_normalized(path), expected, "{path:?}");
        }
    }

    #[test]
    fn only_repeated_slashes_are_removed() {
        for (given, expected) in [
            ("a//b///c", "a/b/c"),
            ("/../x", "/../x"),
            ("//", "/"),
            ("", ""),
        ] {
            assert_eq!(collapse_slashes(given), expected);
        }
    }

    #[test]
    fn slash_is_appended_to_directories() {
        for (given, expected) in [("/", "/"), ("/tmp", "/tmp/"), ("/tmp/", "/tmp/"), ("", "")] {
            assert_eq!(with_trailing_slash(given), expected);
        }
    }
}
