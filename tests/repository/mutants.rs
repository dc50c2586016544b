//! Checks that the patches of `make mutants` apply to the current sources.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Third-party sources changed by patches.
const EXTERNAL: &str = "openraft/";

fn patches(root: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(root.join("tests/mutants")).expect("the directory of mutants exists");
    let files = files.map(|file| file.expect("the directory can be read").path());
    let mut patches: Vec<_> = files
        .filter(|path| path.extension().is_some_and(|end| end == "patch"))
        .collect();
    patches.sort();
    patches
}

/// A mutant is a patch that plants a bug. Its line `Test: PACKAGE OPTIONS TEST` names the test that
/// must find the bug.
#[test]
fn every_mutant_applies_and_names_an_existing_test() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let patches = patches(root);
    assert!(patches.len() >= 7, "found only {} mutants", patches.len());
    for patch in patches {
        let name = patch.file_name().unwrap().to_string_lossy().into_owned();

        // The patch must apply, except for its part below `EXTERNAL`: that part changes third-party
        // sources, which are not in this repository.
        let check = Command::new("git")
            .args(["apply", "--check", "--exclude", &format!("{EXTERNAL}*")])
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
            .expect("a patch contains its test");
        let package = test.split(' ').next().expect("a line has a first word");
        let test = test
            .rsplit(' ')
            .next()
            .expect("format is `Test: PACKAGE OPTIONS TEST`");

        // All packages with mutants other than the agent's are below `aggregator`.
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
