//! Test cases and rule files of other projects: see `docs/reference/compatibility-data.md`.

use std::path::PathBuf;

/// Returns the subdirectory `part` of the test data, which is in `TIERCEL_COMPAT_DIR` or in the
/// default location. If it does not exist, prints `SKIPPED` and returns `None`.
pub(crate) fn directory(part: &str) -> Option<PathBuf> {
    let named = std::env::var_os("TIERCEL_COMPAT_DIR").map(PathBuf::from);
    let default = || PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../.compat-data");
    let directory = named.unwrap_or_else(default).join(part);
    if directory.is_dir() {
        return Some(directory);
    }
    tiercel_skip::skip(format!(
        "{} does not exist; set TIERCEL_COMPAT_DIR to run this test",
        directory.display()
    ));
    None
}
