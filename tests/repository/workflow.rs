//! Checks the properties of the GitHub workflow that protect a release.

use regex::Regex;

const WORKFLOW: &str = include_str!("../../.github/workflows/ci.yaml");

fn find_all<'a>(pattern: &str, text: &'a str) -> Vec<&'a str> {
    let pattern = Regex::new(pattern).expect("the pattern is valid");
    let matches = pattern.find_iter(text);
    matches.map(|found| found.as_str()).collect()
}

#[test]
fn actions_are_pinned_by_commit() {
    assert_eq!(
        find_all("uses: .*", WORKFLOW),
        find_all(r"uses: \S+@[0-9a-f]{40} # v.*", WORKFLOW)
    );
}

#[test]
fn all_jobs_use_one_compiler() {
    assert_eq!(find_all("RUSTUP_TOOLCHAIN[:=]", WORKFLOW).len(), 1);
    assert!(WORKFLOW.contains("\n  RUSTUP_TOOLCHAIN: "));
}

#[test]
fn credentials_are_used_only_to_publish_tested_artifacts() {
    let (other_jobs, publish) = WORKFLOW.split_once("\n  publish:\n").unwrap();

    let credentials = find_all(r"secrets\.|environment:|: write", other_jobs);
    assert!(credentials.is_empty(), "{credentials:?}");

    assert!(publish.contains("needs: [test, build, test-artifacts]\n"));
    assert_eq!(
        find_all(
            r"uses: [^@]+|\S+\.sh( \w+)?|\b(cargo|make|npm|pip)\b",
            publish
        ),
        [
            "uses: actions/checkout",
            "uses: actions/download-artifact",
            "dev/setup.sh publish",
            "deploy/packages/sign.sh",
            "deploy/packages/publish.sh",
        ]
    );
}
