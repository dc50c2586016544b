//! Joins the entries of journals and the alerts of an incident into commands.
//!
//! A command begins with an exec, and gets what its process then does. Two habits of shells need
//! care. A shell opens the files of redirections before the exec. And it writes files itself, long
//! after its own start and between the commands that it runs.

use std::collections::HashMap;

use tiercel_alert::{Alert, ProcessSummary, Text};
use tiercel_proto::v1::JournalEntry;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_rest as rest;
use tiercel_state::{Sender, SenderKind};

use crate::resources::activity::time_text;

/// Limit for the commands without an alert. The first and the last ones are kept.
const QUIET_MAX: usize = 1_000;

/// Limit for each list of a command.
const LIST_MAX: usize = 20;

/// Limit for the rows of a command that runs repeatedly with other commands in between. Further
/// runs are counted in the last of these rows, so that a loop stays short. Runs that directly
/// follow each other share one row anyway.
const PLACES_MAX: usize = 3;

/// An entry of the journal of a host.
#[derive(Debug, Clone)]
pub(super) struct Recorded {
    pub(super) hostname: Text,
    pub(super) entry: JournalEntry,
}

/// An alert of the incident.
#[derive(Debug, Clone)]
pub(super) struct Alerted {
    /// The alert with its processes.
    pub(super) alert: Alert,
    pub(super) sender: Sender,
    /// The index of its finding in the timeline.
    pub(super) finding: usize,
    /// Whether it is the first alert of that finding.
    pub(super) is_first: bool,
}

impl Alerted {
    /// Returns whether an agent has reported the alert about a process, which its journal then knows.
    pub(super) fn is_of_journaled_process(&self) -> bool {
        self.sender.kind == SenderKind::Agent && !self.alert.processes.is_empty()
    }
}

/// A command while it is being built.
#[derive(Debug)]
struct Row {
    command: rest::Command,
    time_micros: u64,
    started_millis: u64,
    /// Whether the process has started another one since the row began.
    has_children: bool,
    /// Whether the row has moved to a later exec of its process.
    is_replaced: bool,
}

#[derive(Debug, Default)]
struct Rows<'a> {
    rows: Vec<Row>,
    /// The latest row of each host and PID.
    latest: HashMap<(&'a str, u32), usize>,
}

/// Returns the commands in the order of their start, and the number of those that were left out.
/// `entries` must be sorted by time.
pub(super) fn build(entries: &[Recorded], alerts: &[Alerted]) -> (Vec<rest::Command>, usize) {
    let mut alerts = Vec::from_iter(alerts);
    alerts.sort_by_key(|it| it.alert.time);
    let mut alerts = alerts.into_iter().peekable();

    // An alert comes after the entry of its own event, which has the same time.
    let mut rows = Rows::default();
    for recorded in entries {
        let time = recorded.entry.time_unix_micros;
        while let Some(alerted) = alerts.next_if(|it| it.alert.time.0 / 1_000 < time) {
            rows.add_alert(alerted);
        }
        rows.add_entry(recorded);
    }
    alerts.for_each(|alerted| rows.add_alert(alerted));

    let mut rows = rows.rows;
    rows.retain(|row| !row.is_replaced);
    rows.sort_by_key(|row| row.time_micros);
    shorten(fold(rows.into_iter().map(|row| row.command)))
}

impl<'a> Rows<'a> {
    /// Returns the latest row of a process. The start times of one process can differ by a moment.
    fn find(&self, host: &'a str, pid: u32, started_millis: u64) -> Option<usize> {
        let index = *self.latest.get(&(host, pid))?;
        (self.rows[index].started_millis.abs_diff(started_millis) < 1_000).then_some(index)
    }

    /// Adds a row. `process` is its PID and the start time, if it has a process.
    fn push(
        &mut self,
        host: &'a str,
        process: Option<(u32, u64)>,
        time_micros: u64,
    ) -> &mut rest::Command {
        let (pid, started_millis) = process.unzip();
        self.latest
            .extend(pid.map(|pid| ((host, pid), self.rows.len())));

        let command = rest::Command {
            time: time_text(time_micros),
            last_time: time_text(time_micros),
            runs: 1,
            hostname: host.to_owned(),
            ..rest::Command::default()
        };
        let row = self.rows.push_mut(Row {
            command,
            time_micros,
            started_millis: started_millis.unwrap_or_default(),
            has_children: false,
            is_replaced: false,
        });
        &mut row.command
    }

    fn add_entry(&mut self, Recorded { hostname, entry }: &'a Recorded) {
        let known = self.find(hostname, entry.pid, entry.started_unix_millis);
        let list: fn(&mut rest::Command) -> &mut Vec<String> = match entry.kind() {
            Kind::Gap | Kind::Eviction => return,
            Kind::Exec => return self.add_exec(hostname, entry, known),
            Kind::Exit => {
                if let Some(index) =
                    known.filter(|index| !self.rows[*index].command.started_earlier)
                {
                    self.rows[index].command.failure = failure(entry.exit_status);
                }
                return;
            }
            Kind::Connect => |command| &mut command.connections,
            Kind::Listen => |command| &mut command.listeners,
            Kind::Dns => |command| &mut command.domains,
            Kind::Write => |command| &mut command.written,
            Kind::ReadSecret => |command| &mut command.secrets,
        };

        let command = match known.filter(|index| !self.rows[*index].has_children) {
            Some(index) => &mut self.rows[index].command,
            None => {
                let process = (entry.pid, entry.started_unix_millis);
                let command = self.push(hostname, Some(process), entry.time_unix_micros);
                command.user.clone_from(&entry.user);
                command.command.clone_from(&entry.command_line);
                command.started_earlier = true;
                command
            }
        };
        command.omitted += add_all(list(command), [entry.target.clone()]);
    }

    /// Adds a row for the command that an exec starts. `known` is the index of the latest row of
    /// the same process, if it has one.
    fn add_exec(&mut self, host: &'a str, entry: &JournalEntry, known: Option<usize>) {
        if let Some(parent) = self.latest.get(&(host, entry.parent_pid)) {
            self.rows[*parent].has_children = true;
        }

        // The earlier row is a shell that has only prepared this command: it has opened the files of
        // redirections, or it is the `sh -c` with which SSH and cron run a command.
        let prepared = known.map(|index| &mut self.rows[index]).filter(|row| {
            let shell = &row.command;
            let wraps = shell
                .command
                .split_once(" -c ")
                .is_some_and(|(_, it)| is_same(it, entry));
            !row.has_children && (shell.started_earlier || wraps)
        });
        let prepared = prepared.map(|row| {
            row.is_replaced = true;
            std::mem::take(&mut row.command)
        });

        let process = (entry.pid, entry.started_unix_millis);
        let command = self.push(host, Some(process), entry.time_unix_micros);
        command.user.clone_from(&entry.user);
        command.command.clone_from(&entry.command_line);
        command.program = match &*entry.script {
            "" => entry.exe_path.clone(),
            script => script.to_owned(),
        };
        if let Some(prepared) = prepared {
            merge(command, prepared);
        }
    }

    fn add_alert(&mut self, alerted: &'a Alerted) {
        let alert = &alerted.alert;
        let process = alert.processes.first().map(pid_and_start);
        let known = process.and_then(|(pid, started)| self.find(&alert.hostname, pid, started));
        if let Some(index) = known.filter(|index| !self.rows[*index].has_children) {
            add_findings(&mut self.rows[index].command.findings, [alerted.finding]);
            return;
        }

        // If no row knows the process, as on a host without a journal, only the first alert of a
        // finding gets a row. The finding has the count of its other alerts.
        if !alerted.is_first && known.is_none() {
            return;
        }
        let command = self.push(&alert.hostname, process, alert.time.0 / 1_000);
        command.user = alert.actor().unwrap_or_default();
        command.command = alert
            .command()
            .map_or_else(|| alert.activity(), str::to_owned);
        command.started_earlier = known.is_some();
        command.findings.push(alerted.finding);
    }
}

fn pid_and_start(process: &ProcessSummary) -> (u32, u64) {
    (process.pid, process.started_at.0 / 1_000_000)
}

/// Returns whether the text for a shell is just the command of an exec. The command line of an exec
/// has the name of its program without the directory, and no quotes.
fn is_same(text: &str, exec: &JournalEntry) -> bool {
    let unquoted = text.replace(['\'', '"'], "");
    let before = unquoted.trim().strip_suffix(&exec.command_line);
    before
        .is_some_and(|before| before.is_empty() || (before.ends_with('/') && !before.contains(' ')))
}

/// Describes the status of wait(2), unless the program has succeeded.
fn failure(status: i32) -> Option<String> {
    match (status & 0x7f, status >> 8 & 0xff) {
        (0, 0) => None,
        (0, code) => Some(format!("exit status {code}")),
        (signal, _) => Some(format!("signal {signal}")),
    }
}

/// Adds the items that a list lacks, and returns the number of those that had no room.
fn add_all(list: &mut Vec<String>, items: impl IntoIterator<Item = String>) -> u64 {
    let mut omitted = 0;
    for item in items {
        if list.contains(&item) {
            continue;
        }
        if list.len() < LIST_MAX {
            list.push(item);
        } else {
            omitted += 1;
        }
    }
    omitted
}

/// Adds the findings, connections, domains and files of another command to a command.
fn merge(command: &mut rest::Command, other: rest::Command) {
    add_findings(&mut command.findings, other.findings);
    command.omitted += other.omitted
        + add_all(&mut command.connections, other.connections)
        + add_all(&mut command.listeners, other.listeners)
        + add_all(&mut command.domains, other.domains)
        + add_all(&mut command.written, other.written)
        + add_all(&mut command.secrets, other.secrets);
}

/// Adds the findings that a command lacks. Unlike the other lists of a command, this list has no
/// limit, so that no finding is lost.
fn add_findings(findings: &mut Vec<usize>, more: impl IntoIterator<Item = usize>) {
    for finding in more {
        if !findings.contains(&finding) {
            findings.push(finding);
        }
    }
}

/// Folds the repetitions of each command.
fn fold(commands: impl Iterator<Item = rest::Command>) -> Vec<rest::Command> {
    let mut folded: Vec<rest::Command> = Vec::new();
    let mut places: HashMap<[String; 4], Vec<usize>> = HashMap::new();

    for command in commands {
        let identity = [
            &command.hostname,
            &command.user,
            &command.command,
            &command.program,
        ];
        let places = places.entry(identity.map(String::clone)).or_default();

        // `last` is the earlier row into which this run is folded, if there is one. A run with a
        // finding that this row lacks is not folded, so that the finding keeps its own time. What a
        // shell does between its commands (`started_earlier`) does not count as a loop.
        let last = places.last().copied().filter(|last| {
            let is_known = command
                .findings
                .iter()
                .all(|it| folded[*last].findings.contains(it));
            let is_loop = places.len() >= PLACES_MAX && !command.started_earlier;
            is_known && (*last + 1 == folded.len() || is_loop)
        });
        let Some(last) = last else {
            places.push(folded.len());
            folded.push(command);
            continue;
        };

        let first = &mut folded[last];
        first.runs += u64::from(!command.started_earlier);
        first.last_time.clone_from(&command.time);
        first.failure.clone_from(&command.failure);
        merge(first, command);
    }
    folded
}

/// Removes commands without an alert from the middle, and returns their number too.
fn shorten(mut commands: Vec<rest::Command>) -> (Vec<rest::Command>, usize) {
    let quiet = commands.iter().filter(|it| it.findings.is_empty()).count();
    let omitted = quiet.saturating_sub(QUIET_MAX);
    let middle = QUIET_MAX / 2..QUIET_MAX / 2 + omitted;

    let mut position = 0;
    commands.retain(|command| {
        let is_quiet = command.findings.is_empty();
        let is_omitted = is_quiet && middle.contains(&position);
        position += usize::from(is_quiet);
        !is_omitted
    });
    (commands, omitted)
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use tiercel_alert::Timestamp;
    use tiercel_proto::v1::OriginFields;

    use super::*;

    /// Each line of the script is `PID VERB COMMAND[: TARGET]`, a millisecond after the previous one.
    /// Process 1 is the parent of all others. The target of `alert` is the number of its finding.
    fn check(script: &str, expected: &Expect) {
        let mut entries = Vec::new();
        let mut alerts: Vec<Alerted> = Vec::new();
        for (millis, line) in (0..).zip(script.lines()) {
            let [pid, verb, rest] = Vec::from_iter(line.trim().splitn(3, ' '))
                .try_into()
                .unwrap();
            let (command, target) = rest.split_once(": ").unwrap_or((rest, ""));
            let pid = pid.parse().unwrap();

            if verb == "alert" {
                let finding = target.parse().unwrap();
                let is_first = alerts.iter().all(|it| it.finding != finding);
                alerts.push(alerted(millis, pid, command, finding, is_first));
                continue;
            }
            let entry = JournalEntry {
                time_unix_micros: millis * 1_000,
                kind: Kind::from_str_name(&verb.to_uppercase()).unwrap().into(),
                pid,
                parent_pid: u32::from(pid > 1),
                command_line: command.to_owned(),
                target: target.to_owned(),
                exit_status: target.parse().unwrap_or_default(),
                ..JournalEntry::default()
            };
            let hostname = "web-1".into();
            entries.push(Recorded { hostname, entry });
        }

        let describe = |it: &rest::Command| {
            let earlier = if it.started_earlier { "earlier " } else { "" };
            let details = it.details().join("; ").replace("1970-01-01T00:00:", "");
            format!("{earlier}{} {:?} {details}", it.command, it.findings)
                .trim_end()
                .to_owned()
                + "\n"
        };
        let (commands, _) = build(&entries, &alerts);
        expected.assert_eq(&String::from_iter(commands.iter().map(describe)));
    }

    fn alerted(millis: u64, pid: u32, command: &str, finding: usize, is_first: bool) -> Alerted {
        let fields = [("proc.cmdline".to_owned(), command.to_owned())].into();
        let process = ProcessSummary {
            pid,
            started_at: Timestamp(0),
            exe_path: "".into(),
            command_line: command.into(),
            user: "".into(),
            tree: None,
        };
        Alerted {
            alert: Alert {
                time: Timestamp(millis * 1_000_000),
                processes: vec![process],
                ..OriginFields { fields }.to_alert("web-1")
            },
            sender: Sender::cluster(),
            finding,
            is_first,
        }
    }

    #[test]
    fn redirections_belong_to_their_command_or_to_their_time() {
        check(
            "1 exec bash
             2 write bash: /tmp/loot
             2 exec cat /etc/shadow
             2 alert cat /etc/shadow: 0
             2 exit cat: 256
             1 write bash: /root/.ssh/authorized_keys
             1 alert bash: 1
             3 exec sh -c /usr/bin/curl 'evil.test'
             3 exec curl evil.test
             3 dns curl evil.test: evil.test
             3 connect curl evil.test: 192.0.2.7:80
             4 exec sh -c cd /tmp; id
             4 exec id",
            &expect![[r#"
                bash []
                cat /etc/shadow [0] wrote /tmp/loot; exit status 1
                earlier bash [1] wrote /root/.ssh/authorized_keys
                curl evil.test [] resolved evil.test; connected to 192.0.2.7:80
                sh -c cd /tmp; id []
                id []
            "#]],
        );
    }

    #[test]
    fn loop_is_folded_but_hides_no_new_finding() {
        let rounds = (1..=5).map(|round| format!("1{round} exec date\n2{round} exec sleep 1\n"));
        let script =
            String::from_iter(rounds) + "31 exec date\n31 alert date: 0\n32 exec id\n33 exec id";
        check(
            &script,
            &expect![[r#"
                date []
                sleep 1 []
                date []
                sleep 1 []
                date [] ran 3 times until 00.008Z
                sleep 1 [] ran 3 times until 00.009Z
                date [0]
                id [] ran 2 times until 00.013Z
            "#]],
        );
    }

    #[test]
    fn each_finding_has_one_row_without_a_journal() {
        check(
            "2 alert cat a: 0\n2 alert cat a: 1\n3 alert cat a: 0\n4 alert id: 2",
            &expect![[r#"
                cat a [0, 1]
                id [2]
            "#]],
        );
    }
}
