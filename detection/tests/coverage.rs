//! Generates `docs/reference/coverage.md` from the default rules. Run with `UPDATE_EXPECT=1` after changing
//! them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;

use tiercel_detection::{LoadOptions, RuleFile, RuleSet};

const INTRODUCTION: &str = "# What the default rules detect

## Measured with public tests

`make bench-detection` runs tests of [Atomic Red Team](https://github.com/redcanaryco/atomic-red-team) in throw-away Debian machines. A
test counts as detected only if an alert is about its point, and not about a side effect. These results are from 30 December 2026, with
all three sets of rules on our agent:

| rules | detected, of 84 tests that deserve an alert | reported, of 18 tests that look like ordinary work |
|---|---|---|
| the default rules | 74 (88 %) | 0 |
| Falco's stable rules | 7 (8 %) | 0 |
| Falco's stable, incubating and sandbox rules | 31 (37 %) | 2 |

**The default rules were developed with these tests, and Falco's were not.** So expect a lower rate for other attacks. Some detections are
notices, which the queue of incidents does not show by themselves. The tests run on a host, while many of Falco's rules are for containers.
Six tests are variants of others for FreeBSD or Red Hat, and five of these are detected.

The default rules miss these tests:

| test | what it does | why it is missed |
|---|---|---|
| T1056.001#5, T1546.005#4, T1546.005#5 | records typed commands, or runs a script, with a trap of the shell | Setting a trap needs no program and no file. |
| T1685#43, T1690#1, T1690#6, T1690#7, T1690#10 | stops the history of the shell | An option or a variable of the shell changes without a system call. |
| T1059.004#15 | starts a shell from `cpan` | It looks like any Perl script that runs a command. |
| T1105#14 | downloads a file with `whois` | The rules know only the usual transfer tools. |

Another 20 tests that deserve an alert were run once, and `make bench-detection` does not repeat them: 18 of Falco's event-generator
(commit 09fdcda0) and 2 of Elastic's cortado (352ac27d). The default rules detect 19, Falco's stable rules 11, and all of Falco's rules 18.
The default rules first missed a search for `.aws/credentials`, and were corrected. They still miss a shell that closes its connection
before it becomes interactive. Of 4 harmless tests of the event-generator, one raises a notice.

`make test-workloads` runs 45 kinds of ordinary work with real tools, such as Ansible, certbot, restic and PostgreSQL. None of them
raises an error, and none raises a warning once [automation is declared](../tasks/automation.md).

Other software can still raise false alarms. These were not run, but the conditions of the rules suggest that they do: the state transfer
of Galera, WAL-G behind `envdir`, kube-proxy with IPVS, `lxc-attach`, vsftpd in a container, EC2 Instance Connect, and SSSD with Kerberos.
If they do, [add an exception](../tasks/writing-rules.md#disable-or-modify-a-rule).

## Techniques of ATT&CK

The table lists the techniques of [MITRE ATT&CK](https://attack.mitre.org) that the default rules and *correlations* are tagged with. A
tag means that one way to use the technique is detected, not all of them. The table is generated from the rules.

Of the techniques that two of SigmaHQ, Elastic and Falco cover for Linux, these have no default rule. System calls do not show the
clipboard (T1115), or whether a login from outside is legitimate (T1133). They show what follows an exploit,
but not the exploit (T1203, T1212). Nothing in them separates the use of a system's API (T1106) or a tool for remote support (T1219) from
ordinary work. Generated or quickly changing names in DNS (T1568) have no rule either.

| technique | rules |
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

    // Tags that begin with `T1` are techniques of MITRE ATT&CK. Correlations are shown in italics.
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

    // The page has one row per technique, with the enabled rules that detect it.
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
