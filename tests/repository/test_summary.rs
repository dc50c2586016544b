//! Tests `dev/test-summary.py`, which prints the `make test` summary. It must count a test as
//! passed only if the test ran to completion.

use std::fs;
use std::process::Command;

use serde_json::json;

use crate::sources::root;

const PASSED_CASE: &str = r#"<testcase classname="suite" name="public"><system-out/></testcase>"#;

/// Summarizes a run of two tests: one whose result is `junit_case`, and one that is ignored because
/// it needs private data. Returns whether the script succeeded, and its output.
fn summarize(junit_case: &str, require_private: bool) -> (bool, String) {
    let tests = json!({ "rust-suites": { "suite": { "testcases": {
        "public": { "ignored": false, "filter-match": { "status": "matches" } },
        "private": { "ignored": true, "filter-match": { "status": "mismatch", "reason": "ignored" } },
    } } } });
    let junit = format!("<testsuites>{junit_case}</testsuites>");
    let directory = tempfile::tempdir().expect("/tmp is writable");
    for (name, text) in [("tests.json", tests.to_string()), ("junit.xml", junit)] {
        fs::write(directory.path().join(name), text).expect("/tmp is writable");
    }

    let output = Command::new("python3")
        .arg(root().join("dev/test-summary.py"))
        .args(["tests.json", "junit.xml"])
        .env(
            "TIERCEL_REQUIRE_PRIVATE_TESTS",
            if require_private { "1" } else { "" },
        )
        .current_dir(directory.path())
        .output()
        .expect("Python is installed");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    (output.status.success(), text)
}

#[test]
fn early_return_counts_as_skipped() {
    let skipped = PASSED_CASE.replace("</", "<system-err>SKIPPED: needs root</system-err></");
    let (success, text) = summarize(&skipped, false);
    assert!(success, "{text}");
    assert!(text.contains("needs root\n    suite public"), "{text}");
    assert!(text.ends_with("0 passed, 0 failed, 2 skipped\n"), "{text}");
}

#[test]
fn failed_or_missing_result_fails_the_run() {
    for case in [PASSED_CASE.replace("</", "<failure/></"), String::new()] {
        let (success, text) = summarize(&case, false);
        assert!(!success, "{text}");
        assert!(text.ends_with("0 passed, 1 failed, 1 skipped\n"), "{text}");
    }
}

#[test]
fn required_private_suite_cannot_be_skipped() {
    let (success, text) = summarize(PASSED_CASE, true);
    assert!(!success, "{text}");
    assert!(text.ends_with("1 passed, 1 failed, 0 skipped\n"), "{text}");
}
