//! Tests of the default rules: they load without warnings, their examples hold, they report attacks
//! on the real kernel, and benign work triggers no alerts.

#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests print their results and panic on errors"
)]

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::ValueEnum;
use regex::Regex;
use serde_json::Value;
use tiercel_tests::attacks::Suite;
use tiercel_tests::harness::workloads::attack_steps::{AttackTest, rules_of};
use tiercel_tests::harness::{binary, default_rules, missing_kernel_support, run_bounded, skip};

const TOOL_LIMIT: Duration = Duration::from_secs(30);

/// Reported for the first process of a container with all capabilities.
const AT_START: &str = "Privileged container started";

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
fn default_rules_load_without_warnings() {
    let output = agent(&["rules", "check"]);
    let text = String::from_utf8_lossy(&output.stdout).into_owned()
        + &String::from_utf8_lossy(&output.stderr);
    println!("{text}");
    assert!(output.status.success());
    assert!(!text.to_lowercase().contains("warning"), "{text}");
}

/// The kernel truncates process names to 15 bytes, so a longer name would never match.
#[test]
fn process_names_fit_into_15_bytes() {
    let text: String = rule_files()
        .iter()
        .map(|file| std::fs::read_to_string(file).unwrap())
        .collect();

    // Collect the items of each list of the rule files.
    let lists = Regex::new(r"(?s)- list: (\w+)\n  items: \[(.*?)\]\n").unwrap();
    let lists: HashMap<&str, &str> = lists
        .captures_iter(&text)
        .map(|list| list.extract())
        .map(|(_, [name, items])| (name, items))
        .collect();

    // Collect the names that `proc.name`, `proc.pname` and `proc.aname` are compared with, and
    // replace each list with its items.
    let compared = Regex::new(r"proc\.a?p?name in \(([^)]*)\)").unwrap();
    let mut names: Vec<&str> = Vec::new();
    for words in compared.captures_iter(&text) {
        for word in words.get(1).unwrap().as_str().split(',').map(str::trim) {
            names.extend(
                lists
                    .get(word)
                    .map_or_else(|| vec![word], |items| items.split(',').collect()),
            );
        }
    }

    // Names of nested lists are skipped, because they may be longer. The minimum of 500 names only
    // proves that the regular expressions still match the files.
    let trimmed = names.iter().map(|name| {
        name.trim_matches(|letter: char| letter.is_whitespace() || "'\"".contains(letter))
    });
    let long: Vec<&str> = trimmed
        .filter(|name| name.len() > 15 && !lists.contains_key(name))
        .collect();
    assert!(names.len() > 500, "found only {} names", names.len());
    assert!(long.is_empty(), "{long:?}");
}

/// The rules about system calls that no step of a suite triggers.
const RULES_WITHOUT_A_STEP: [&str; 5] = [
    // These rules have tests of their own in this file.
    AT_START,
    PATH_CHANGED,
    // This rule needs Docker, so its test is in tests/capture/containers.
    "Container started with a sensitive host mount",
    // This rule needs a module for the running kernel: see dev/kernels/guest/scenarios/smoke.sh.
    "Kernel module loaded by unexpected program",
    // Only an exploit of the kernel triggers this rule, so no test with a real program exists.
    "Program started with unexplained privileges",
];

/// The examples of a rule are invented events, so only a real program shows that it can match.
#[test]
fn new_rule_needs_an_attack_with_a_real_program() {
    let steps = Suite::value_variants()
        .iter()
        .flat_map(|suite| suite.steps());
    let attacked: BTreeSet<&str> = steps.map(|step| step.rule).collect();

    let texts = rule_files()
        .into_iter()
        .map(|file| std::fs::read_to_string(file).unwrap());
    let text: String = texts
        .filter(|text| !text.contains("source: k8s_audit"))
        .collect();
    let names = Regex::new(r"(?m)^- (?:rule|correlation): (.*)$").unwrap();
    let rules = names
        .captures_iter(&text)
        .map(|name| name.extract::<1>().1[0]);

    let without_a_step: BTreeSet<&str> = rules.filter(|rule| !attacked.contains(rule)).collect();
    assert_eq!(without_a_step, BTreeSet::from(RULES_WITHOUT_A_STEP));
}

/// The alerts of a step are looked up by its name. If two steps had the same name, both would get
/// the alerts of the first, and the second would not be tested.
#[test]
fn steps_of_a_suite_have_different_names() {
    for suite in Suite::value_variants() {
        let mut names = BTreeSet::new();
        for step in suite.steps() {
            let name = step.script().0.to_owned();
            assert!(names.insert(name.clone()), "{suite:?} has {name} twice");
        }
    }
}

#[test]
fn examples_hold() {
    let output = agent(&["rules", "test"]);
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
    if let Some(why) = missing_kernel_support() {
        skip(&format!("attacks: {suite:?}"), &why);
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
fn all_ways_to_put_a_file_into_place_are_reported() {
    check(Suite::Persistence);
}

#[test]
fn reverse_shells_are_reported() {
    check(Suite::ReverseShells);
}

#[test]
fn attacks_of_several_events_are_reported() {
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
            .filter(|alert| alert["rule"] == AT_START)
            .count(),
        1,
        "{AT_START}"
    );
}

#[test]
fn path_that_changes_during_a_call_is_reported_once_its_rule_is_enabled() {
    // While Python has a lease on the file, the call of its second thread waits in the kernel.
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
    if let Some(why) = missing_kernel_support() {
        return skip("path_that_changes_during_a_call", &why);
    }

    let enabled =
        format!("- {{rule: {PATH_CHANGED}, enabled: true, override: {{enabled: replace}}}}");
    let test = AttackTest::start("path-change", rule_files(), &enabled, "first").unwrap();
    let alerts = test.run([("race", RACE)]).unwrap();
    assert_eq!(rules_of("race", &alerts), [PATH_CHANGED]);
}

#[test]
fn benign_steps_trigger_no_alerts() {
    if let Some(why) = missing_kernel_support() {
        return skip("benign_steps_trigger_no_alerts", &why);
    }
    let test = AttackTest::start("default-rules", rule_files(), "", "first").unwrap();
    let alerts = test.run(BENIGN.iter().copied()).unwrap();
    for (step, _) in BENIGN {
        assert_eq!(rules_of(step, &alerts), [""; 0], "{step}");
    }
}

/// Runs the quick workloads in a disposable host. `make test-workloads` runs all of them.
#[test]
fn benign_workloads_trigger_no_alerts() {
    if let Some(why) = missing_kernel_support() {
        return skip("benign_workloads_trigger_no_alerts", &why);
    }
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let recipe = repository.join(".tools/images/detection-quick.recipe");
    if !recipe.exists() {
        let why = "the test-host image is missing; run `dev/setup.sh test`";
        return skip("benign_workloads_trigger_no_alerts", why);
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

fn agent(arguments: &[&str]) -> std::process::Output {
    let mut command = Command::new(binary("tiercel-agent").unwrap());
    run_bounded(command.args(arguments).args(rule_files()), TOOL_LIMIT).unwrap()
}

fn rule_files() -> Vec<PathBuf> {
    let entries = std::fs::read_dir(default_rules()).unwrap();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}
