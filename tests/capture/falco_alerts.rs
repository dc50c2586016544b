//! Runs attack steps on a real kernel, on the host and in a container, and checks that Tiercel
//! raises the same alerts as Falco 0.44.1 with the same rule files. The expected results were
//! recorded from Falco.

use std::fmt::Write as _;
use std::path::PathBuf;

use regex::Regex;
use serde_json::Value;
use tiercel_tests::harness::workloads::attack_steps::{AttackTest, step_rules};
use tiercel_tests::harness::{Agent, falco_rule_files, missing_kernel_support, skip};

/// An attack step and the rules it should trigger on the host and in a container. Each list is
/// sorted by name and has one entry per alert.
struct Step {
    name: &'static str,
    script: &'static str,
    host: &'static [&'static str],
    container: &'static [&'static str],
}

const fn step(
    name: &'static str,
    script: &'static str,
    host: &'static [&'static str],
    container: &'static [&'static str],
) -> Step {
    Step {
        name,
        script,
        host,
        container,
    }
}

const READ: &[&str] = &["Read sensitive file untrusted"];
const SEARCH: &[&str] = &["Search Private Keys or Passwords"];
const AWS: &[&str] = &["Find AWS Credentials"];
const LOGS: &[&str] = &["Clear Log Activities", "Clear Log Activities"];
const HARD_LINK: &[&str] = &["Create Hardlink Over Sensitive Files"];
const TRACE_ME: &[&str] = &["PTRACE anti-debug attempt"];
const SHRED: &[&str] = &["Remove Bulk Data from Disk"];
const TRAVERSAL: &[&str] = &["Directory traversal monitored file read"];
const ETC: &[&str] = &["Write below etc"];
const CRON: &[&str] = &["Schedule Cron Jobs"];
const SHELL_CONFIG: &[&str] = &["Modify Shell Configuration File"];
const HISTORY: &[&str] = &[
    "Delete or rename shell history",
    "Modify Shell Configuration File",
];
const DEV: &[&str] = &["Create files below dev"];
const NAMESPACE: &str = "Change thread namespace";
const TOOL_HOST: &str = "Launch Suspicious Network Tool on Host";
const TOOL_CONTAINER: &str = "Launch Suspicious Network Tool in Container";
const BINARY_DIRS: &[&str] = &["Mkdir binary dirs", "Modify binary dirs"];

/// All steps that were recorded with Falco.
const STEPS: &[Step] = &[
    step("cat-etc-shadow", "cat /etc/shadow > /dev/null", READ, READ),
    step("find-private-key", "find $T -name id_rsa", SEARCH, SEARCH),
    step(
        "grep-for-private-keys",
        "grep -r 'BEGIN RSA PRIVATE' $T",
        SEARCH,
        SEARCH,
    ),
    step(
        "find-aws-credentials",
        "find $T -path .aws/credentials",
        AWS,
        AWS,
    ),
    step(
        "create-and-truncate-log",
        "L=/var/log/tiercel-attack.log; echo x > $L; dd if=/dev/null of=$L 2> /dev/null; rm -f $L",
        LOGS,
        LOGS,
    ),
    step(
        "hard-link-to-etc-shadow",
        "ln /etc/shadow $T/hl; rm -f $T/hl",
        HARD_LINK,
        HARD_LINK,
    ),
    step(
        "packet-socket",
        "python3 -c 'import socket; socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 768)'",
        &[],
        &["Packet socket created in container"],
    ),
    step(
        "ptrace-traceme",
        "python3 -c 'import ctypes; ctypes.CDLL(None).ptrace(0, 0, 0, 0)'",
        TRACE_ME,
        TRACE_ME,
    ),
    step(
        "shred-file",
        "echo x > $T/shred; shred -u $T/shred",
        SHRED,
        SHRED,
    ),
    step(
        "directory-traversal",
        r#"python3 -c "import os; os.close(os.open('../../../../etc/passwd', 0))""#,
        TRAVERSAL,
        TRAVERSAL,
    ),
    step(
        "cat-with-odd-path",
        r#"python3 -c "import subprocess; subprocess.run(['cat', '/tmp/../etc/shadow'], stdout=subprocess.DEVNULL)""#,
        READ,
        READ,
    ),
    step(
        "write-below-etc",
        "F=/etc/tiercel-attack.conf; touch $F; rm -f $F",
        ETC,
        ETC,
    ),
    step(
        "cron-job",
        "F=/etc/cron.d/tiercel-attack; echo '# nothing' | tee $F > /dev/null; rm -f $F",
        CRON,
        CRON,
    ),
    step(
        "write-bashrc",
        "echo x | tee $T/.bashrc > /dev/null",
        SHELL_CONFIG,
        SHELL_CONFIG,
    ),
    step(
        "remove-bash-history",
        "echo x > $T/.bash_history; rm -f $T/.bash_history",
        HISTORY,
        HISTORY,
    ),
    step(
        "file-below-dev",
        "touch /dev/tiercel-attack; rm -f /dev/tiercel-attack",
        DEV,
        DEV,
    ),
    step(
        "setns",
        "unshare -U true; nsenter -t $$ -u true\n\
         python3 -c \"import ctypes, os; ctypes.CDLL(None).setns(os.open('/proc/self/ns/uts', 0), 0)\"",
        &[NAMESPACE],
        &[NAMESPACE, NAMESPACE],
    ),
    step(
        "nc-listens-and-connects",
        "timeout 5 nc -l 127.0.0.1 $P1 > /dev/null & sleep 0.4; timeout 5 nc -N 127.0.0.1 $P1 < /dev/null; wait",
        &[TOOL_HOST, TOOL_HOST],
        &[TOOL_CONTAINER, TOOL_CONTAINER],
    ),
    step(
        "ncat-runs-program",
        "timeout 5 ncat -l 127.0.0.1 $P2 -e /bin/true & sleep 0.6; (exec 9<> /dev/tcp/127.0.0.1/$P2); wait",
        &[TOOL_HOST],
        &["Netcat Remote Code Execution in Container"],
    ),
    step(
        "finit-module",
        "python3 -c \"import ctypes; ctypes.CDLL(None).syscall(313, -1, b'', 0)\"",
        &[],
        &["Linux Kernel Module Injection Detected"],
    ),
    step(
        "write-release-agent",
        "echo x > $T/release_agent",
        &[],
        &["Detect release_agent File Container Escapes"],
    ),
    step(
        "decode-base64",
        "echo aGVsbG8= | base64 -d > /dev/null",
        &[],
        &["Decoding Payload in Container"],
    ),
    step(
        "mkdir-below-usr-bin",
        "D=/usr/bin/tiercel-attack-dir; mkdir $D; rmdir $D",
        BINARY_DIRS,
        BINARY_DIRS,
    ),
    step(
        "whoami-and-id",
        "whoami > /dev/null; id > /dev/null",
        &[],
        &[],
    ),
    step(
        "drop-and-run-program",
        "cp /bin/true $T/dropped; $T/dropped",
        &[],
        &[],
    ),
];

/// Steps whose alerts are known to differ from Falco's, and why. Remove a step once it passes.
const KNOWN_DIFFERENCES_ON_HOST: &[(&str, &str)] = &[];
const KNOWN_DIFFERENCES_IN_CONTAINER: &[(&str, &str)] = &[];

/// Programs needed in the container.
const PROGRAMS: &[&str] = &[
    "base64", "bash", "cat", "cp", "dd", "find", "grep", "id", "ln", "mkdir", "nc", "ncat",
    "nsenter", "python3", "rm", "rmdir", "shred", "sleep", "tee", "timeout", "touch", "true",
    "unshare", "whoami",
];

#[test]
fn steps_trigger_the_same_rules_as_falco_on_the_host() {
    let Some(rules) = rules_or_skip("steps_trigger_the_same_rules_as_falco_on_the_host") else {
        return;
    };
    let test = AttackTest::start("falco-alerts-host", rules, "", "first").unwrap();
    let alerts = test
        .run(STEPS.iter().map(|step| (step.name, step.script)))
        .unwrap();
    assert_expected_rules(&alerts, "host", |step| step.host, KNOWN_DIFFERENCES_ON_HOST);
    check_text_line(&test.agent);
    check_json_line(&alerts);
}

#[test]
fn steps_trigger_the_same_rules_as_falco_in_a_container() {
    let Some(rules) = rules_or_skip("steps_trigger_the_same_rules_as_falco_in_a_container") else {
        return;
    };
    let test = AttackTest::start("falco-alerts-container", rules, "", "first").unwrap();
    let alerts = test
        .run_in_container(PROGRAMS, STEPS.iter().map(|step| (step.name, step.script)))
        .unwrap();
    assert_expected_rules(
        &alerts,
        "container",
        |step| step.container,
        KNOWN_DIFFERENCES_IN_CONTAINER,
    );
    let misattributed: Vec<&Value> = alerts
        .iter()
        .filter(|alert| alert["rule"] != "Mark" && alert["output_fields"]["container.id"] == "host")
        .collect();
    assert!(
        misattributed.is_empty(),
        "container alerts attributed to the host: {misattributed:#?}"
    );
}

fn rules_or_skip(test: &str) -> Option<Vec<PathBuf>> {
    if let Some(reason) = missing_kernel_support() {
        skip(test, &reason);
        return None;
    }
    let rules = falco_rule_files();
    if rules.is_none() {
        skip(
            test,
            "Falco rule files not found; set TIERCEL_COMPAT_DIR to a directory containing rules/",
        );
    }
    rules
}

/// Asserts that every step triggered its expected rules, except for the steps in
/// `known_differences`, which must still differ.
fn assert_expected_rules(
    alerts: &[Value],
    environment: &str,
    expected: fn(&Step) -> &'static [&'static str],
    known_differences: &[(&str, &str)],
) {
    let mut table = String::new();
    let mut differences = Vec::new();
    for step in STEPS {
        let rules = step_rules(step.name, alerts);
        let is_same = rules == expected(step);
        if !is_same {
            differences.push(step.name);
        }
        let status = if is_same { "ok  " } else { "DIFF" };
        writeln!(
            table,
            "{status} {:28} expected {:?}, got {rules:?}",
            step.name,
            expected(step)
        )
        .unwrap();
    }
    println!("{environment}:\n{table}");
    for (name, reason) in known_differences {
        println!("known difference: {name}: {reason}");
    }
    let known: Vec<&str> = known_differences.iter().map(|(name, _)| *name).collect();
    assert_eq!(
        differences, known,
        "unexpected differences ({environment}):\n{table}"
    );
}

/// Checks that the text output of the `cat /etc/shadow` alert matches Falco's format.
fn check_text_line(agent: &Agent) {
    let pattern = Regex::new(concat!(
        r"^\d\d:\d\d:\d\d\.\d{9}: Warning Sensitive file opened for reading by non-trusted program",
        r" \| file=/etc/shadow gparent=\S+ ggparent=\S+ gggparent=\S+ evt_type=openat user=root user_uid=0",
        r" user_loginuid=-?\d+ process=cat proc_exepath=/usr/bin/cat parent=actions\.sh command=cat /etc/shadow",
        r" terminal=\d+ container_id=host container_name=host container_image_repository= container_image_tag=",
        r" k8s_pod_name=<NA> k8s_ns_name=<NA>$",
    ));
    let pattern = pattern.unwrap();
    let lines = agent.text_lines();
    let line = lines
        .iter()
        .find(|line| line.contains("command=cat /etc/shadow"))
        .expect("the first step should trigger an alert");
    println!("{line}");
    assert!(pattern.is_match(line), "not in Falco's format: {line}");
}

/// Checks that the `cat /etc/shadow` alert has the same keys, key order and constant values as
/// Falco's.
fn check_json_line(alerts: &[Value]) {
    let alert = alerts
        .iter()
        .find(|alert| alert["output_fields"]["proc.cmdline"] == "cat /etc/shadow")
        .expect("the first step should trigger an alert");
    let keys = |value: &Value| {
        value
            .as_object()
            .map(|map| map.keys().cloned().collect::<Vec<_>>().join(" "))
    };
    assert_eq!(
        keys(alert).as_deref(),
        Some("hostname output output_fields priority rule source tags time")
    );
    let fields = "container.id container.image.repository container.image.tag container.name evt.time evt.type fd.name \
                  k8s.ns.name k8s.pod.name proc.aname[2] proc.aname[3] proc.aname[4] proc.cmdline proc.exepath proc.name \
                  proc.pname proc.tty user.loginuid user.name user.uid";

    // The executable's hash is the only field that Tiercel adds. It's omitted if it wasn't computed
    // in time.
    let actual = keys(&alert["output_fields"]).unwrap();
    assert_eq!(actual.replace(" proc.exe.sha256", ""), fields);
    assert_eq!(alert["priority"], "Warning");
    assert_eq!(alert["output_fields"]["container.image.tag"], "");
    assert!(alert["output_fields"]["k8s.pod.name"].is_null());
    let tags = [
        "T1555",
        "container",
        "filesystem",
        "host",
        "maturity_stable",
        "mitre_credential_access",
    ];
    assert_eq!(alert["tags"], serde_json::json!(tags));
}
