//! A plain clone needs nothing outside of the repository.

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
fn only_the_ci_script_knows_where_the_private_data_is() {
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
