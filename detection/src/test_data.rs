//! Third-party test cases and rule files. See `docs/reference/compatibility-data.md`.

use std::path::PathBuf;

/// Returns a test data subdirectory under `TIERCEL_COMPAT_DIR` or the default location. If it
/// doesn't exist, prints `SKIPPED` and returns `None`.
pub(crate) fn directory(name: &str) -> Option<PathBuf> {
    let configured = std::env::var_os("TIERCEL_COMPAT_DIR").map(PathBuf::from);
    let default = || PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../.compat-data");
    let directory = configured.unwrap_or_else(default).join(name);
    if directory.is_dir() {
        return Some(directory);
    }
    tiercel_skip::skip(format!(
        "{} does not exist; set TIERCEL_COMPAT_DIR to run this test",
        directory.display()
    ));
    None
}
