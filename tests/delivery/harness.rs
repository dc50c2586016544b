//! Tests for the harness itself.

use std::path::Path;
use std::time::Duration;

use tiercel_tests::harness::{
    Container, Rootfs, Scope, Scratch, missing_kernel_support, run_with_timeout, skip,
};

const TIMEOUT: Duration = Duration::from_secs(30);

/// An ID in the format that container runtimes use.
const CONTAINER_ID: &str = "0f1e2d3c4b5a69788796a5b4c3d2e1f00f1e2d3c4b5a69788796a5b4c3d2e1f0";

/// A test's agent monitors only the scope's cgroup, so the test's commands and containers must run
/// inside it.
#[test]
fn commands_and_containers_run_inside_the_scope() {
    if let Some(reason) = missing_kernel_support() {
        return skip("commands_and_containers_run_inside_the_scope", &reason);
    }
    let scratch = Scratch::new("harness").unwrap();
    let scope = Scope::create("harness").unwrap();
    let Scope::Cgroup { name, .. } = &scope else {
        return skip(
            "commands_and_containers_run_inside_the_scope",
            "cannot create a v2 cgroup",
        );
    };

    // Commands run in the scope's cgroup. The cgroup v2 line starts with `0::`.
    let output = run_with_timeout(
        scope
            .command(Path::new("/bin/cat"))
            .arg("/proc/self/cgroup"),
        TIMEOUT,
    )
    .unwrap();
    let cgroups = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        cgroups.lines().any(|line| line == format!("0::/{name}")),
        "{cgroups}"
    );

    // Containers run in a child cgroup with a Docker-style name, and have an `/etc/passwd`.
    let rootfs = Rootfs::build(&scratch.join("rootfs"), &["cat"]).unwrap();
    let command = ["/usr/bin/cat", "/proc/self/cgroup", "/etc/passwd"];
    let container = Container::prepare(
        &scratch.join("bundle"),
        CONTAINER_ID,
        &rootfs,
        &scope,
        &command,
    )
    .unwrap();
    let output = container.run(TIMEOUT).unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert!(
        stdout
            .lines()
            .any(|line| line == format!("0::/{name}/docker-{CONTAINER_ID}.scope")),
        "{stdout}"
    );
    assert!(
        stdout.lines().any(|line| line.starts_with("root:x:0:0")),
        "{stdout}"
    );
}
