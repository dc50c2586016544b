//! Checks that the mutants used by `make mutants` are up to date. A mutant is a patch that
//! introduces a bug.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Path prefix for third-party sources that the patches modify.
const THIRD_PARTY_PREFIX: &str = "openraft/";

fn patches(root: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(root.join("tests/mutants")).expect("the mutants directory exists");
    let files = files.map(|file| file.expect("the directory can be read").path());
    let mut patches: Vec<_> = files
        .filter(|path| path.extension().is_some_and(|ext| ext == "patch"))
        .collect();
    patches.sort();
    patches
}

/// A mutant's `Test: PACKAGE OPTIONS TEST` line names the test that must catch the bug.
#[test]
fn every_mutant_applies_and_names_an_existing_test() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let patches = patches(root);
    assert!(patches.len() >= 7, "found only {} mutants", patches.len());
    for patch in patches {
        let name = patch.file_name().unwrap().to_string_lossy().into_owned();

        // Exclude changes to third-party sources, which aren't in this repository.
        let check = Command::new("git")
            .args([
                "apply",
                "--check",
                "--exclude",
                &format!("{THIRD_PARTY_PREFIX}*"),
            ])
            .arg(&patch)
            .current_dir(root)
            .output()
            .unwrap();
        assert!(
            check.status.success(),
            "{name}: {}",
            String::from_utf8_lossy(&check.stderr)
        );

        let text = fs::read_to_string(&patch).unwrap();
        let test = text
            .lines()
            .find_map(|line| line.strip_prefix("Test: "))
            .expect("every patch has a `Test:` line");
        let package = test.split(' ').next().expect("a line has a first word");
        let test = test
            .rsplit(' ')
            .next()
            .expect("format is `Test: PACKAGE OPTIONS TEST`");

        // Apart from the agent packages, every package with mutants is under `aggregator`.
        let directory = if package.starts_with("tiercel-agent") {
            "node-agent"
        } else {
            "aggregator"
        };
        let found = Command::new("grep")
            .args(["-rqw", &format!("fn {test}"), directory])
            .current_dir(root)
            .status()
            .unwrap();
        assert!(
            found.success(),
            "{name}: test {test} does not exist in {package}"
        );
    }
}
