//! Checks that a fresh clone doesn't depend on anything outside the repository.

use std::process::Command;

use crate::sources::root;

fn git_grep(arguments: &[&str]) -> String {
    let output = Command::new("git")
        .args(["grep", "--extended-regexp", "--no-color"])
        .args(arguments)
        .current_dir(root())
        .output()
        .expect("git is installed");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn only_ci_script_references_private_data_path() {
    let files = git_grep(&["--files-with-matches", r"(\.\.|/work)/shared"]);
    assert_eq!(files, ".ci/run\n", "use TIERCEL_COMPAT_DIR");
}

#[test]
fn only_tests_that_need_private_data_are_ignored() {
    for line in git_grep(&[r"^ *#\[ignore", "--", "*.rs"]).lines() {
        assert!(
            line.ends_with(r#"#[ignore = "needs private data"]"#),
            "{line}: `#[ignore]` is reserved for the private suite"
        );
    }
}
