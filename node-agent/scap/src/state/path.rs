//! Joins paths the way Falco does for `.scap` files. If the directory is unknown, the path remains
//! relative.

use std::borrow::Cow;

const PATH_BYTES_MAX: usize = 1024;

/// Falco's placeholder for a path that exceeds `PATH_BYTES_MAX`.
const TOO_LONG: &str = "/DIR_TOO_LONG/FILENAME_TOO_LONG";

/// Joins a directory and a relative path, and normalizes the result without touching the
/// filesystem.
pub(super) fn join<'a>(directory: &str, path: &'a str) -> Cow<'a, str> {
    if directory.len() + path.len() + 1 > PATH_BYTES_MAX {
        return TOO_LONG.into();
    }
    if tiercel_detection::event::path::is_normalized(path) {
        return path.into();
    }
    if path.starts_with('/') || directory.is_empty() {
        return clean(path).into();
    }
    clean(&format!("{directory}/{path}")).into()
}

fn clean(path: &str) -> String {
    let absolute = tiercel_detection::event::path::normalize(path);
    if path.starts_with('/') {
        absolute
    } else {
        absolute.trim_start_matches('/').to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joins_and_normalizes_paths() {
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
