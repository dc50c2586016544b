//! Runs 66 known attacks, each of which must trigger a specific Falco rule.
//!
//! About half run on the host and the rest in a container. The two sets run in parallel, in
//! separate network namespaces where every address that an attack connects to is assigned to the
//! loopback device. Each attack cleans up after itself.

mod container;
mod host;

use std::path::Path;
use std::thread;
use std::time::Duration;

use serde_json::Value;
use tiercel_tests::harness::workloads::attack_steps::{
    AttackStep, AttackTest, HASH_GRACE_PERIOD, STEPS_TIMEOUT, is_complete, missed_steps,
    print_stderr, write_script,
};
use tiercel_tests::harness::{
    Container, Rootfs, falco_rule_files, missing_kernel_support, run_with_timeout, skip, wait_for,
};

/// How long to wait for alerts after the last attack.
const ALERTS_TIMEOUT: Duration = Duration::from_secs(20);

const DISABLED_BY_DEFAULT: [&str; 8] = [
    "Container Drift Detected (chmod)",
    "Container Drift Detected (open+create)",
    "Create Hidden Files or Directories",
    "Interpreted procs inbound network activity",
    "Interpreted procs outbound network activity",
    "Java Process Class File Download",
    "Modify Container Entrypoint",
    "Read Shell Configuration File",
];

/// Assigns the attacks' destination addresses to the loopback device, so that no packets leave the
/// machine. Then listens on ports 80 and 443 and runs the attack script.
const NETWORK_WRAPPER: &str = r#"
ip link set lo up
for address in 203.0.113.9 169.254.169.254 10.2.3.4; do ip address add $address/32 dev lo; done
exec /usr/bin/python3 -c '
import socket, subprocess, sys
listeners = [socket.create_server(("0.0.0.0", port)) for port in (80, 443)]
sys.exit(subprocess.call(sys.argv[1:]))' "$0" "$1"
"#;

/// Programs needed in the container.
const PROGRAMS: &[&str] = &[
    "base64", "bash", "cat", "chmod", "cp", "ip", "mkdir", "mount", "mv", "python3", "setpriv",
    "sh", "sleep", "tee", "touch", "true", "unshare",
];

#[test]
fn every_attack_triggers_its_rule() {
    const TEST: &str = "every_attack_triggers_its_rule";
    if let Some(reason) = missing_kernel_support() {
        return skip(TEST, &reason);
    }
    let Some(falco_rules) = falco_rule_files() else {
        return skip(
            TEST,
            "Falco rule files not found; set TIERCEL_COMPAT_DIR to a directory containing rules/",
        );
    };

    // Some attacks need rules that Falco disables by default. These overrides enable them.
    let overrides = DISABLED_BY_DEFAULT
        .map(|rule| format!("- rule: {rule}\n  enabled: true\n  override: {{enabled: replace}}\n"));

    // An attack can match several rules, so use the `all` matching mode to report every match.
    let test = AttackTest::start("known-attacks", falco_rules, &overrides.concat(), "all").unwrap();
    thread::scope(|threads| {
        threads.spawn(|| attack_host(&test));
        threads.spawn(|| attack_container(&test));
    });

    // Each set of attacks ends with a marker alert. The agent holds some alerts back while it
    // hashes a file, so sleep until those are released. After that, the two markers prove that all
    // alerts have arrived.
    thread::sleep(HASH_GRACE_PERIOD);
    let is_on_host = |alert: &Value| alert["output_fields"]["container.id"] == "host";
    let alerts = wait_for(
        "the final host and container markers",
        ALERTS_TIMEOUT,
        || {
            let (host, container): (Vec<_>, Vec<_>) =
                test.agent.alerts().into_iter().partition(is_on_host);
            (is_complete(&host) && is_complete(&container)).then_some((host, container))
        },
    );
    let (host, container) =
        alerts.unwrap_or_else(|error| panic!("{error}{}", test.agent.daemon().log_tail()));

    let missed = [
        missed_steps(host::ATTACKS, &host),
        missed_steps(container::ATTACKS, &container),
    ]
    .concat();
    assert!(missed.is_empty(), "{missed:#?}");
}

fn attack_host(test: &AttackTest) {
    let script = test.scratch.join("host.sh");
    write_script(
        &script,
        host::ATTACKS.iter().map(AttackStep::name_and_script),
    )
    .unwrap();
    let mut command = test.scope.command(Path::new("/usr/bin/unshare"));
    command
        .args(["--net", "bash", "-c", NETWORK_WRAPPER])
        .arg(&script)
        .arg(test.scratch.join("host"));
    print_stderr(&run_with_timeout(&mut command, STEPS_TIMEOUT).unwrap());
}

fn attack_container(test: &AttackTest) {
    let rootfs = Rootfs::build(&test.scratch.join("rootfs"), PROGRAMS).unwrap();
    rootfs.copy_python().unwrap();
    rootfs
        .write(
            "/etc/passwd",
            "root:x:0:0::/root:/bin/bash\ndaemon:x:1:1::/:/bin/false\n",
        )
        .unwrap();
    let script = rootfs.host_path(Path::new("/usr/bin/container.sh"));
    write_script(
        &script,
        container::ATTACKS.iter().map(AttackStep::name_and_script),
    )
    .unwrap();
    let name = format!("tiercel-attacked-{}", std::process::id());
    let command = [
        "/usr/bin/bash",
        "-c",
        NETWORK_WRAPPER,
        "/usr/bin/container.sh",
        "/tmp/attacks",
    ];
    let bundle = test.scratch.join("bundle");
    let container =
        Container::prepare_named(&bundle, &name, &rootfs, &test.scope, &command).unwrap();
    print_stderr(&container.run(STEPS_TIMEOUT).unwrap());
}
