//! Paths of the programs under test.

use std::path::PathBuf;

use anyhow::Context;

/// Returns the path of a program: in `TIERCEL_BIN_DIR` if that is set, and otherwise in the
/// directory of the Cargo profile with which the running executable was built.
///
/// # Errors
/// Fails if the program is not built.
pub fn binary(name: &str) -> anyhow::Result<PathBuf> {
    let own = std::env::current_exe().context("failed to read the path of this executable")?;
    // Tests are in target/PROFILE/deps, programs in target/PROFILE.
    let mut directories = own.ancestors().skip(1);
    let profile_directory = directories.find(|directory| !directory.ends_with("deps"));
    let profile_directory = profile_directory.context("this executable has no parent directory")?;

    let path = std::env::var_os("TIERCEL_BIN_DIR")
        .map_or(profile_directory.to_owned(), PathBuf::from)
        .join(name);
    anyhow::ensure!(
        path.is_file(),
        "{} is missing: run `cargo build --workspace` first (`make test` does)",
        path.display()
    );
    Ok(path)
}

/// Returns the path of a program that `dev/setup.sh` has installed for this repository.
pub fn tool(name: &str) -> Option<PathBuf> {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("../.tools/bin")
        .join(name);
    path.exists().then_some(path)
}
