//! Locates the binaries under test.

use std::path::PathBuf;

use anyhow::Context;

/// Returns the path to a binary in `TIERCEL_BIN_DIR`, which defaults to the current Cargo profile's
/// target directory.
///
/// # Errors
/// Fails if the binary hasn't been built.
pub fn binary(name: &str) -> anyhow::Result<PathBuf> {
    let current_exe =
        std::env::current_exe().context("failed to read the path of this executable")?;
    // Binaries are in target/PROFILE, and tests are somewhere below it.
    let directories = match std::env::var_os("TIERCEL_BIN_DIR") {
        Some(directory) => vec![PathBuf::from(directory)],
        None => current_exe.ancestors().skip(1).map(PathBuf::from).collect(),
    };
    let mut paths = directories.iter().map(|directory| directory.join(name));
    paths.find(|path| path.is_file()).with_context(|| {
        format!("{name} is missing; run `cargo build --workspace` first, or use `make test`")
    })
}

/// Returns the path to a tool that `dev/setup.sh` installs, or `None` if it's missing.
pub fn tool(name: &str) -> Option<PathBuf> {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("../.tools/bin")
        .join(name);
    path.exists().then_some(path)
}
