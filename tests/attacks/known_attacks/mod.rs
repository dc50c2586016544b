//! Executes 66 known attacks, each of which must trigger a specific Falco rule.
//!
//! Half of them run on the host and half in a container, in parallel and in separate networks,
//! where the contacted addresses are on the loopback device. Each attack removes what it creates.

#![expect(clippy::unwrap_used, reason = "tests panic on errors")]

mod container;
mod host;

use std::path::Path;
use std::thread;
use std::time::Duration;

use serde_json::Value;
use tiercel_tests::harness::workloads::attack_steps::{
    AttackStep, AttackTest, HASHES_LIMIT, STEPS_LIMIT, is_complete, missed, print_errors,
    write_script,
};
use tiercel_tests::harness::{
    Container, Rootfs, missing_kernel_support, official_rules, run_bounded, skip, wait_for,
};

/// Time limit for the alerts after the last attack.
const ALERTS_LIMIT: Duration = Duration::from_secs(20);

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

/// Runs a script in a network where all contacted addresses are on the loopback device, with
/// listeners on two ports. No packet leaves the machine.
const NETWORK: &str = r#"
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
    if let Some(why) = missing_kernel_support() {
        return skip(TEST, &why);
    }
    let Some(official) = official_rules() else {
        return skip(
            TEST,
            "Falco's rule files not found; set TIERCEL_COMPAT_DIR to a directory with rules/",
        );
    };

    // Some attacks need rules that Falco disables by default. These overrides enable them.
    let enabled = DISABLED_BY_DEFAULT
        .map(|rule| format!("- rule: {rule}\n  enabled: true\n  override: {{enabled: replace}}\n"));

    // An attack can match several rules. With the matching mode `all`, each of them reports it, and
    // not only the first.
    let test = AttackTest::start("known-attacks", official, &enabled.concat(), "all").unwrap();
    thread::scope(|threads| {
        threads.spawn(|| attack_host(&test));
        threads.spawn(|| attack_container(&test));
    });

    // Each series of attacks ends with a marker alert. Once both have arrived, so have all others,
    // because even an alert that waits for a hash has had enough time.
    thread::sleep(HASHES_LIMIT);
    let is_on_host = |alert: &Value| alert["output_fields"]["container.id"] == "host";
    let alerts = wait_for(
        "the last markers of host and container",
        ALERTS_LIMIT,
        || {
            let (host, container): (Vec<_>, Vec<_>) =
                test.agent.alerts().into_iter().partition(is_on_host);
            (is_complete(&host) && is_complete(&container)).then_some((host, container))
        },
    );
    let (host, container) =
        alerts.unwrap_or_else(|error| panic!("{error}{}", test.agent.daemon().log_tail()));

    // Each attack names the rule that must report it. `missed` returns the attacks that lack an
    // alert of their rule.
    let missed = [
        missed(host::ATTACKS, &host),
        missed(container::ATTACKS, &container),
    ]
    .concat();
    assert!(missed.is_empty(), "{missed:#?}");
}

fn attack_host(test: &AttackTest) {
    let script = test.scratch.join("host.sh");
    write_script(&script, host::ATTACKS.iter().map(AttackStep::script)).unwrap();
    let mut command = test.scope.command(Path::new("/usr/bin/unshare"));
    command
        .args(["--net", "bash", "-c", NETWORK])
        .arg(&script)
        .arg(test.scratch.join("host"));
    print_errors(&run_bounded(&mut command, STEPS_LIMIT).unwrap());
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
    let script = rootfs.inside(Path::new("/usr/bin/container.sh"));
    write_script(&script, container::ATTACKS.iter().map(AttackStep::script)).unwrap();
    let name = format!("tiercel-attacked-{}", std::process::id());
    let command = [
        "/usr/bin/bash",
        "-c",
        NETWORK,
        "/usr/bin/container.sh",
        "/tmp/attacks",
    ];
    let bundle = test.scratch.join("bundle");
    let container =
        Container::prepare_named(&bundle, &name, &rootfs, &test.scope, &command).unwrap();
    print_errors(&container.run(STEPS_LIMIT).unwrap());
}
