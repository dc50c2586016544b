//! The Helm chart accepts existing Falco chart values and renders valid manifests.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tiercel_tests::harness::{binary, run_with_timeout};

#[test]
fn chart_renders_valid_manifests() {
    run_check("install");
}

#[test]
fn chart_values_have_their_intended_effects() {
    run_check("effects");
}

#[test]
fn chart_renders_the_same_manifests_with_reused_values() {
    run_check("reuse-values");
}

/// Runs the named check from `test.py`.
fn run_check(name: &str) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the crate is in the workspace");
    let tools = root.join(".tools");
    let path = std::env::var("PATH").unwrap_or_default();
    let path = format!("{}:{path}", tools.join("kubernetes/bin").display());
    let is_installed = tools.join("bin/kubernetes-validate").exists()
        && std::env::split_paths(&path).any(|directory| directory.join("helm").exists());
    if !is_installed {
        tiercel_skip::skip("helm or kubernetes-validate is missing; run `make setup`");
        return;
    }
    let mut test = Command::new(tools.join("bin/python"));
    test.arg(root.join("tests/operations/helm/test.py"))
        .arg(binary("tiercelctl").expect("failed to find tiercelctl"))
        .arg(name)
        .env("PATH", path);
    let output =
        run_with_timeout(&mut test, Duration::from_secs(280)).expect("failed to run test.py");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr)
    );
}
