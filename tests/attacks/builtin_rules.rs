//! Checks that the built-in rules load without warnings, pass their examples, detect attacks on a
//! real kernel, and ignore benign activity.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::ValueEnum;
use regex::Regex;
use serde_json::Value;
use tiercel_tests::attacks::Suite;
use tiercel_tests::harness::workloads::attack_steps::{AttackTest, step_rules};
use tiercel_tests::harness::{
    binary, builtin_rules_dir, missing_kernel_support, run_with_timeout, skip,
};

const TOOL_TIMEOUT: Duration = Duration::from_secs(30);

/// The rule that matches the first process of a container with all capabilities.
const PRIVILEGED_CONTAINER: &str = "Privileged container started";

/// This rule is disabled by default.
const PATH_CHANGED: &str = "Path changed during a system call";

/// Names and scripts of benign steps.
const BENIGN: &[(&str, &str)] = &[
    (
        "look-around",
        "ls -lR /etc > /dev/null 2>&1; cat /etc/hostname /etc/passwd > /dev/null; id > /dev/null; ps aux > /dev/null",
    ),
    (
        "build",
        "echo 'int main(void) { return 0; }' > $T/a.c; cc -o $T/a.out $T/a.c 2> /dev/null && $T/a.out; true",
    ),
    (
        "archive",
        "tar -czf $T/a.tgz -C /etc hostname; tar -xzf $T/a.tgz -C $T; rm -rf $T/hostname",
    ),
    (
        "package-query",
        "dpkg -l > /dev/null; dpkg -L coreutils > /dev/null; apt-cache policy bash > /dev/null 2>&1",
    ),
    (
        "script",
        "python3 -c 'import json, subprocess; subprocess.run([\"true\"]); print(json.dumps({}))' > /dev/null",
    ),
    (
        "trace",
        "strace -fqq -o /dev/null mkdir -p $T/1; strace -qq -o /dev/null ps -p 1 > /dev/null",
    ),
    (
        "key-pair",
        "ssh-keygen -q -t ed25519 -N '' -f $T/own-key < /dev/null > /dev/null; true",
    ),
    (
        "look-for-words",
        "grep -rl localhost /etc/hosts > /dev/null; find /usr/share/doc -maxdepth 1 > /dev/null",
    ),
    (
        "loopback",
        "timeout 3 python3 -m http.server --bind 127.0.0.1 18999 > /dev/null 2>&1 & sleep 1; curl -s http://127.0.0.1:18999/ > /dev/null; kill $!; wait",
    ),
    (
        "temporary",
        "f=$(mktemp); echo x > $f; mv $f $f.2; chmod 600 $f.2; rm $f.2; mkdir -p $T/d/e; rm -r $T/d",
    ),
    (
        "other-user",
        "setpriv --reuid nobody --clear-groups id > /dev/null",
    ),
];

#[test]
fn builtin_rules_load_without_warnings() {
    let output = run_agent(&["rules", "check"]);
    let text = String::from_utf8_lossy(&output.stdout).into_owned()
        + &String::from_utf8_lossy(&output.stderr);
    println!("{text}");
    assert!(output.status.success());
    assert!(!text.to_lowercase().contains("warning"), "{text}");
}

/// The kernel truncates process names to 15 bytes, so a longer name would never match.
#[test]
fn process_names_fit_in_15_bytes() {
    let text: String = rule_files()
        .iter()
        .map(|file| std::fs::read_to_string(file).unwrap())
        .collect();

    // Map each list name to its items.
    let list_regex = Regex::new(r"(?s)- list: (\w+)\n  items: \[(.*?)\]\n").unwrap();
    let lists: HashMap<&str, &str> = list_regex
        .captures_iter(&text)
        .map(|list| list.extract())
        .map(|(_, [name, items])| (name, items))
        .collect();

    // Collect the names that `proc.name`, `proc.pname` and `proc.aname` are compared against,
    // expanding lists.
    let comparison_regex = Regex::new(r"proc\.(?:a|p|real_)?name in \(([^)]*)\)").unwrap();
    let mut names: Vec<&str> = Vec::new();
    for captures in comparison_regex.captures_iter(&text) {
        for word in captures.get(1).unwrap().as_str().split(',').map(str::trim) {
            names.extend(
                lists
                    .get(word)
                    .map_or_else(|| vec![word], |items| items.split(',').collect()),
            );
        }
    }

    // Skip the names of nested lists, which may exceed 15 bytes. The 500-name minimum is only a
    // sanity check that the regexes still match the files.
    let trimmed = names
        .iter()
        .map(|name| name.trim_matches(|ch: char| ch.is_whitespace() || "'\"".contains(ch)));
    let too_long: Vec<&str> = trimmed
        .filter(|name| name.len() > 15 && !lists.contains_key(name))
        .collect();
    assert!(names.len() > 500, "found only {} names", names.len());
    assert!(too_long.is_empty(), "{too_long:?}");
}

/// Syscall rules that no attack suite triggers.
const RULES_WITHOUT_A_STEP: [&str; 17] = [
    // These need older files, separate origins and a public server. See dev/detection/data.py.
    "Data uploaded after an alert",
    "Data uploaded by a network service's command",
    "Data uploaded from a session",
    "Many files removed or rewritten",
    "Many files replaced",
    "Many files rewritten by unexpected program",
    "SSH connection after a private key was read",
    // These rules have their own tests in this file.
    PRIVILEGED_CONTAINER,
    PATH_CHANGED,
    // This rule needs an SSH login, so its test is in lab.rs.
    "Agent restarted from another session after an alert",
    // This rule needs Kubernetes, so its test is in dev/kubernetes/incidents.sh.
    "Interactive shell in a pod",
    // These rules need Docker, so their tests are in tests/capture/containers.
    "Container escaped to its node",
    "Node credentials read from a container",
    "Node persistence changed from a container",
    "Container started with a sensitive host mount",
    // This rule needs a module for the running kernel: see dev/kernels/guest/scenarios/smoke.sh.
    "Kernel module loaded by unexpected program",
    // Only a kernel exploit triggers this rule, so it can't be tested with a real program.
    "Program started with unexplained privileges",
];

/// Rule examples use synthetic events, so only a real program can prove that a rule matches in
/// practice.
#[test]
fn syscall_rules_are_covered_by_attack_steps() {
    let steps = Suite::value_variants()
        .iter()
        .flat_map(|suite| suite.steps());
    let covered_rules: BTreeSet<&str> = steps.map(|step| step.rule).collect();

    let contents = rule_files()
        .into_iter()
        .map(|file| std::fs::read_to_string(file).unwrap());
    let text: String = contents
        .filter(|text| !text.contains("source: k8s_audit"))
        .collect();
    let name_regex = Regex::new(r"(?m)^- (?:rule|correlation): (.*)$").unwrap();
    let rules = name_regex
        .captures_iter(&text)
        .map(|captures| captures.extract::<1>().1[0]);

    let without_a_step: BTreeSet<&str> =
        rules.filter(|rule| !covered_rules.contains(rule)).collect();
    assert_eq!(without_a_step, BTreeSet::from(RULES_WITHOUT_A_STEP));
}

/// Alerts are looked up by step name. If two steps shared a name, both would see the first step's
/// alerts, and the second would go untested.
#[test]
fn step_names_are_unique_within_a_suite() {
    for suite in Suite::value_variants() {
        let mut names = BTreeSet::new();
        for step in suite.steps() {
            let name = step.name_and_script().0.to_owned();
            assert!(
                names.insert(name.clone()),
                "duplicate step {name} in {suite:?}"
            );
        }
    }
}

#[test]
fn examples_pass() {
    let output = run_agent(&["rules", "test"]);
    println!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    assert!(output.status.success());
}

/// Runs a suite of attacks, all of which must be reported. Returns all alerts, or `None` if the
/// test is skipped.
#[track_caller]
fn check(suite: Suite) -> Option<Vec<Value>> {
    if let Some(reason) = missing_kernel_support() {
        skip(&format!("attacks: {suite:?}"), &reason);
        return None;
    }
    let report = suite.run().unwrap();
    println!("{report}");
    assert_eq!(report.missed(), [""; 0]);
    Some(report.alerts)
}

#[test]
fn attacks_on_the_host_are_reported() {
    check(Suite::Host);
}

#[test]
fn persistence_techniques_are_reported() {
    check(Suite::Persistence);
}

#[test]
fn reverse_shells_are_reported() {
    check(Suite::ReverseShells);
}

#[test]
fn multi_step_attacks_are_reported() {
    check(Suite::Correlations);
}

#[test]
fn evasions_are_reported() {
    check(Suite::Evasion);
}

#[test]
fn reads_during_floods_and_races_are_reported() {
    check(Suite::Races);
}

#[test]
fn attacks_in_a_container_are_reported() {
    let Some(alerts) = check(Suite::Container) else {
        return;
    };
    assert_eq!(
        alerts
            .iter()
            .filter(|alert| alert["rule"] == PRIVILEGED_CONTAINER)
            .count(),
        1,
        "{PRIVILEGED_CONTAINER}"
    );
}

#[test]
fn path_change_during_syscall_is_reported_when_enabled() {
    // The main thread holds a lease on the file, so the second thread's `truncate` syscall blocks
    // in the kernel. The main thread then overwrites the path and releases the lease.
    const RACE: &str = r#"touch calm; python3 -c "
import ctypes, fcntl, os, signal, threading
leased = os.open('calm', os.O_RDONLY)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGIO])
fcntl.fcntl(leased, fcntl.F_SETLEASE, fcntl.F_RDLCK)
path = ctypes.create_string_buffer(b'calm')
threading.Thread(target=ctypes.CDLL(None).truncate, args=(path, 0)).start()
signal.sigwait([signal.SIGIO])
path.value = b'wild'
os.close(leased)""#;
    if let Some(reason) = missing_kernel_support() {
        return skip(
            "path_change_during_syscall_is_reported_when_enabled",
            &reason,
        );
    }

    let rule_override =
        format!("- {{rule: {PATH_CHANGED}, enabled: true, override: {{enabled: replace}}}}");
    let test = AttackTest::start("path-change", rule_files(), &rule_override, "first").unwrap();
    let alerts = test.run([("race", RACE)]).unwrap();
    assert_eq!(step_rules("race", &alerts), [PATH_CHANGED]);
}

#[test]
fn benign_steps_trigger_no_alerts() {
    if let Some(reason) = missing_kernel_support() {
        return skip("benign_steps_trigger_no_alerts", &reason);
    }
    let test = AttackTest::start("builtin-rules", rule_files(), "", "first").unwrap();
    let alerts = test.run(BENIGN.iter().copied()).unwrap();
    for (step, _) in BENIGN {
        assert_eq!(step_rules(step, &alerts), [""; 0], "{step}");
    }
}

/// Runs the quick workloads on a disposable host. `make test-workloads` runs the full set.
#[test]
fn benign_workloads_trigger_no_alerts() {
    if let Some(reason) = missing_kernel_support() {
        return skip("benign_workloads_trigger_no_alerts", &reason);
    }
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let recipe = repository.join(".tools/images/detection-quick.recipe");
    if !recipe.exists() {
        let reason = "the test-host image is missing; run `make setup`";
        return skip("benign_workloads_trigger_no_alerts", reason);
    }

    let agent = binary("tiercel-agent").unwrap();
    let status = Command::new("/usr/bin/python3")
        .args(["-B", "dev/detection/workloads.py", "--quick"])
        .current_dir(repository)
        .env("TIERCEL_BIN_DIR", agent.parent().unwrap())
        .status()
        .unwrap();
    assert!(status.success());
}

fn run_agent(arguments: &[&str]) -> std::process::Output {
    let mut command = Command::new(binary("tiercel-agent").unwrap());
    run_with_timeout(command.args(arguments).args(rule_files()), TOOL_TIMEOUT).unwrap()
}

fn rule_files() -> Vec<PathBuf> {
    let entries = std::fs::read_dir(builtin_rules_dir()).unwrap();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}
