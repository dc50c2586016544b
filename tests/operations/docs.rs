//! Checks that the documentation has no broken links and that its commands work.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tiercel_tests::harness::{binary, run_with_timeout, skip, unshare_root_option};

#[test]
fn documented_commands_work() {
    if !Command::new("unshare")
        .args([unshare_root_option(), "--net", "true"])
        .status()
        .unwrap()
        .success()
    {
        return skip(
            "documented_commands_work",
            "cannot create network namespaces",
        );
    }
    let mut script =
        Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../dev/docs/test.sh"));
    script.env(
        "TIERCEL_BIN_DIR",
        binary("tiercelctl").unwrap().parent().unwrap(),
    );
    let output = run_with_timeout(&mut script, Duration::from_secs(240)).unwrap();
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}");
    for reason in text
        .lines()
        .filter_map(|line| line.strip_prefix("SKIPPED: "))
    {
        skip("documented_commands_work", reason);
    }
}
