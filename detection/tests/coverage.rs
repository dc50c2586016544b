//! Generates `docs/reference/coverage.md` from the built-in rules. Run with `UPDATE_EXPECT=1` after changing
//! them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;

use tiercel_detection::{LoadOptions, RuleFile, RuleSet};

const INTRODUCTION: &str = "# What the built-in rules detect

## Results on public test suites

`make bench-detection` runs [Atomic Red Team](https://github.com/redcanaryco/atomic-red-team) tests on disposable Debian systems. A test
*notifies* if an alert reports the technique itself, rather than a side effect, at Warning priority or higher. Those are the alerts that
the default route sends to a person. These results are from January 10, 2027, with all three rule sets running on the Tiercel agent:

| Rule set | Malicious tests that notify (out of 84) | Detected at any priority | Benign-looking tests flagged (out of 18) |
|---|---|---|---|
| Built-in rules | 68 (81%) | 74 | 0 |
| Falco's stable rules | 7 (8%) | 7 | 0 |
| Falco's stable, incubating and sandbox rules | 22 (26%) | 31 | 2 |

**The built-in rules and their priorities were developed against these tests and Falco's weren't,** so expect a lower rate for other
attacks. The tests run on a host, while many of Falco's rules target containers. Six tests are FreeBSD or Red Hat variants of other
tests, and five of those are detected.

Six tests raise only a notice: T1078.003#8 and T1136.001#1 create an account, T1548.001#5 and T1548.001#6 set a setgid bit, and T1685#3
and T1686#16 edit a file under `/etc` during a login.

The built-in rules miss these tests:

| Test | What it does | Why it's missed |
|---|---|---|
| T1056.001#5, T1546.005#4, T1546.005#5 | Uses a shell trap to log commands or run a script | Setting a trap doesn't run a program or touch a file. |
| T1685#43, T1690#1, T1690#6, T1690#7, T1690#10 | Disables shell history | Changing a shell option or variable doesn't make a system call. |
| T1059.004#15 | Starts a shell from `cpan` | It looks like any other Perl script that runs a command. |
| T1105#14 | Downloads a file with `whois` | The rules only cover common file transfer tools. |

Another 20 malicious tests were run once, with an earlier version of the rules: 18 from Falco's event-generator (commit 09fdcda0)
and 2 from Elastic's cortado (352ac27d). The built-in rules detect 19, compared with 11 for Falco's stable rules and 18 for all Falco rules.
The built-in rules initially missed a search for `.aws/credentials`, which has since been fixed. They still miss a shell that closes its
connection before it becomes interactive. One of the four benign event-generator tests raises a notice.

## Noise

`make bench-noise` runs an ordinary fleet for six simulated days, with no tuning and no triage. Its two hosts run containers, a cloud SDK,
CI jobs, applications that shell out, cron jobs and monitoring agents, and an administrator works on them. A real aggregator sends warnings
to chat and critical alerts to a pager:

| | New threads | Replies | Pages |
|---|---|---|---|
| Day 1 | 4 | 3 | 0 |
| Days 2 to 6 | 0 | 0 | 0 |

The first day's threads are about undeclared CI jobs and a backup of `/etc`.

`make test-workloads` runs 61 routine workloads using real tools such as Ansible, certbot, restic and PostgreSQL. None of them
raises an Error alert, and none raises a Warning alert once you [declare your automation](../tasks/automation.md).

The rules were developed against this fleet and these workloads too, so expect [false positives](known-limitations.md#false-positives).
If you see one, [add an exception](../tasks/writing-rules.md#disable-or-modify-a-rule).

## ATT&CK techniques

The following table is generated from the [MITRE ATT&CK](https://attack.mitre.org) tags on the built-in rules. Correlations are shown in
*italics*. A tag means that the rule detects one way of using the technique, not every way.

A few Linux techniques have no built-in rule, even though two of the three rule sets from SigmaHQ, Elastic and Falco cover them. System calls don't reveal clipboard
access (T1115) or whether a remote login is legitimate (T1133). They show what happens after an exploit, but not the exploit itself
(T1203, T1212), and they can't distinguish abuse of native APIs (T1106) or remote support tools (T1219) from normal use. There's also
no rule for generated or fast-changing DNS names (T1568).

| Technique | Rules |
|---|---|
";

#[test]
fn coverage_page_is_up_to_date() {
    let mut paths: Vec<_> = fs::read_dir("rules")
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    paths.sort();
    let read = |path: &std::path::PathBuf| RuleFile {
        name: path.display().to_string(),
        text: fs::read_to_string(path).unwrap(),
    };
    let (rules, report) = RuleSet::load(
        &Vec::from_iter(paths.iter().map(read)),
        &LoadOptions::default(),
    );
    assert!(report.is_ok(), "{report}");

    // Tags that start with `T1` are MITRE ATT&CK techniques. Correlations are shown in italics.
    let mut techniques: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for rule in rules.rules().iter().filter(|rule| rule.enabled) {
        let emphasis = if rule.correlation.is_some() { "*" } else { "" };
        for tag in rule.tags.iter().filter(|tag| tag.starts_with("T1")) {
            techniques
                .entry(tag)
                .or_default()
                .push(format!("{emphasis}{}{emphasis}", rule.name));
        }
    }

    let mut page = INTRODUCTION.to_owned();
    for (id, names) in techniques {
        writeln!(
            page,
            "| [{id}](https://attack.mitre.org/techniques/{}/) | {} |",
            id.replace('.', "/"),
            names.join("; ")
        )
        .unwrap();
    }
    expect_test::expect_file!["../../docs/reference/coverage.md"].assert_eq(&page);
}
