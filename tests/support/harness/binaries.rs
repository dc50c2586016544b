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
    // Tests are in target/PROFILE/deps, and binaries are in target/PROFILE.
    let mut directories = current_exe.ancestors().skip(1);
    let profile_directory = directories.find(|directory| !directory.ends_with("deps"));
    let profile_directory = profile_directory.context("this executable has no parent directory")?;

    let path = std::env::var_os("TIERCEL_BIN_DIR")
        .map_or(profile_directory.to_owned(), PathBuf::from)
        .join(name);
    anyhow::ensure!(
        path.is_file(),
        "{} is missing; run `cargo build --workspace` first, or use `make test`",
        path.display()
    );
    Ok(path)
}

/// Returns the path to a tool that `dev/setup.sh` installs, or `None` if it's missing.
pub fn tool(name: &str) -> Option<PathBuf> {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("../.tools/bin")
        .join(name);
    path.exists().then_some(path)
}
