//! Joins paths as Falco does for `.scap` files: without a known directory, the path remains
//! relative.

use std::borrow::Cow;

/// Maximum length of a path.
const PATH_BYTES_MAX: usize = 1024;

/// Falco's replacement for a longer path.
const TOO_LONG: &str = "/DIR_TOO_LONG/FILENAME_TOO_LONG";

/// Joins a directory and a relative path, and normalises the result without access to the file
/// system.
pub(super) fn join<'a>(directory: &str, path: &'a str) -> Cow<'a, str> {
    if directory.len() + path.len() + 1 > PATH_BYTES_MAX {
        return TOO_LONG.into();
    }
    if tiercel_detection::event::path::is_clean(path) {
        return path.into();
    }
    if path.starts_with('/') || directory.is_empty() {
        return clean(path).into();
    }
    clean(&format!("{directory}/{path}")).into()
}

fn clean(path: &str) -> String {
    let absolute = tiercel_detection::event::path::clean(path);
    if path.starts_with('/') {
        absolute
    } else {
        absolute[1..].to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_joined_and_normalised() {
        for (directory, path, expected) in [
            ("/root/", "/etc//passwd", "/etc/passwd"),
            ("/root/", "../tmp/./x", "/tmp/x"),
            ("", "./x", "x"),
            ("", "a/../../b", "b"),
            ("/", "..", "/"),
        ] {
            assert_eq!(join(directory, path), expected, "{directory} {path}");
        }
        assert_eq!(join("/", &"x".repeat(PATH_BYTES_MAX)), TOO_LONG);
    }
}
