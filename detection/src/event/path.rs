//! File paths in Falco's form: absolute, with `.` and `..` resolved without access to the file
//! system.

use std::borrow::Cow;

/// Falco's name for an unknown directory.
const UNKNOWN_DIRECTORY: &str = "<UNKNOWN>";

/// Returns an absolute, normalised path; `directory` is empty if it is unknown.
pub fn absolute(directory: &str, path: &str) -> String {
    if path.starts_with('/') {
        return clean(path);
    }
    if directory.is_empty() || !directory.starts_with('/') {
        return format!("{UNKNOWN_DIRECTORY}/{path}");
    }
    if path.is_empty() {
        clean(directory)
    } else {
        clean(&format!("{directory}/{path}"))
    }
}

/// Returns whether a path is absolute and already normalised, as most paths are.
pub fn is_clean(path: &str) -> bool {
    path.starts_with('/')
        && (path.len() == 1 || !path.ends_with('/'))
        && !path.contains("//")
        && !path.contains("/.")
}

/// Normalises an absolute path: resolves `.`, `..` and empty components. A relative path is taken
/// as relative to `/`.
pub fn clean(path: &str) -> String {
    let mut cleaned = String::with_capacity(path.len());
    for component in path.split('/') {
        match component {
            "" | "." => {}
            ".." => cleaned.truncate(cleaned.rfind('/').unwrap_or(0)),
            name => {
                cleaned.push('/');
                cleaned.push_str(name);
            }
        }
    }
    if cleaned.is_empty() {
        cleaned.push('/');
    }
    cleaned
}

/// Removes repeated slashes, but keeps `.` and `..` (`fd.nameraw`).
pub fn without_repeated_slashes(path: &str) -> Cow<'_, str> {
    if !path.contains("//") {
        return Cow::Borrowed(path);
    }
    let mut single = String::with_capacity(path.len());
    for character in path.chars() {
        if character != '/' || !single.ends_with('/') {
            single.push(character);
        }
    }
    Cow::Owned(single)
}

/// Appends a slash, as Falco does in `proc.cwd`; an empty path stays empty.
pub fn with_trailing_slash(directory: &str) -> String {
    match directory {
        "" => String::new(),
        ended if ended.ends_with('/') => ended.to_owned(),
        open => format!("{open}/"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_made_absolute_and_normalised() {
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
            assert!(!is_clean(given) || given == expected, "{given:?}");
        }
    }

    #[test]
    fn normalised_paths_are_recognised() {
        for (path, clean) in [
            ("/", true),
            ("/etc/shadow", true),
            ("/a/", false),
            ("/a/./b", false),
            ("a", false),
        ] {
            assert_eq!(is_clean(path), clean, "{path:?}");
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
            assert_eq!(without_repeated_slashes(given), expected);
        }
    }

    #[test]
    fn slash_is_appended_to_directories() {
        for (given, expected) in [("/", "/"), ("/tmp", "/tmp/"), ("/tmp/", "/tmp/"), ("", "")] {
            assert_eq!(with_trailing_slash(given), expected);
        }
    }
}
