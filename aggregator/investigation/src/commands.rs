//! Reconstructs an incident's commands from its journal entries and alerts.
//!
//! A command starts at an exec and includes everything that its process does afterward. Each
//! command is one row of the result. Shells need special handling for two reasons: they open
//! redirection targets before the exec, and they write files themselves between commands, long
//! after they started.

use std::collections::{HashMap, HashSet};

use tiercel_alert::{Alert, ProcessSummary};
use tiercel_proto::v1::JournalEntry;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_rest as rest;

use crate::describe::{alert_container, describe_container, describe_relation, format_time};
use crate::evidence::{IncidentAlert, JournalRecord};

/// When this limit is exceeded, only the earliest and latest commands without alerts are kept.
/// Background commands are counted separately, so that they can't displace the lineage's.
const COMMANDS_WITHOUT_ALERTS_MAX: usize = 1_000;

/// Maximum length of each per-command list, such as connections or written files.
const LIST_MAX: usize = 20;

/// Maximum number of rows for a command that recurs between other commands. Additional runs are
/// folded into the last row to keep loops short, and consecutive runs share a row even below this
/// limit. A run with a new finding always gets its own row.
const ROWS_PER_COMMAND_MAX: usize = 3;

/// Programs that PAM and systemd run before every `sudo`, job or unit.
const STARTUP_HELPERS: [&str; 2] = ["/usr/sbin/unix_chkpwd", "/usr/lib/systemd/systemd-executor"];

/// A command under construction.
#[derive(Debug)]
struct Row {
    command: rest::Command,
    started_millis: u64,
    /// The index of an earlier row.
    parent: Option<usize>,
    /// Whether the process has spawned a child since this row was created.
    has_children: bool,
    /// Whether the row was merged into a later exec by the same process.
    is_merged: bool,
}

#[derive(Debug, Default)]
struct Rows<'a> {
    rows: Vec<Row>,
    /// The index of the latest row for each host and PID.
    latest: HashMap<(&'a str, u32), usize>,
    /// The same for the row of the process's current program, which its children are listed under.
    programs: HashMap<(&'a str, u32), usize>,
    /// Each finding's index, paired with each pod that it has been seen in.
    pods: HashSet<(usize, &'a str)>,
}

/// Returns the commands in start order, and how many were omitted. `entries` must be sorted by
/// time.
pub fn build(entries: &[JournalRecord], alerts: &[IncidentAlert]) -> (Vec<rest::Command>, usize) {
    let mut alerts = Vec::from_iter(alerts);
    alerts.sort_by_key(|item| item.alert.time);
    let mut alerts = alerts.into_iter().peekable();

    // An alert has the same timestamp as its event's journal entry and must be added after it.
    let mut rows = Rows::default();
    for record in entries {
        let time = record.entry.time_unix_micros;
        while let Some(item) = alerts.next_if(|item| item.alert.time.0 / 1_000 < time) {
            rows.add_alert(item);
        }
        rows.add_entry(record);
    }
    alerts.for_each(|item| rows.add_alert(item));

    let mut rows = rows.rows;
    for Row { command, .. } in &mut rows {
        let has_effects = !command.written.is_empty() || !command.connections.is_empty();
        if STARTUP_HELPERS.contains(&&*command.program)
            && command.container.is_none()
            && !has_effects
        {
            command.relation = rest::LineageRelation::SessionStartup;
        }
    }

    let mut commands = fold(rows);
    let omitted = truncate_middle(&mut commands, rest::Command::is_background)
        + truncate_middle(&mut commands, |command| {
            command.findings.is_empty() && !command.is_background()
        });
    (commands, omitted)
}

/// Returns the containers of the commands that aren't in the background, in order of appearance.
pub(crate) fn containers(commands: &[rest::Command]) -> Vec<rest::Container> {
    let shown = commands.iter().filter(|command| !command.is_background());
    let mut containers = Vec::from_iter(shown.filter_map(|command| command.container.clone()));
    let mut seen = HashSet::new();
    containers.retain(|container| seen.insert(container.describe_with_image()));
    containers
}

impl<'a> Rows<'a> {
    /// Returns a process's latest row, allowing for small differences in its reported start time.
    fn find(&self, host: &'a str, pid: u32, started_millis: u64) -> Option<usize> {
        let index = *self.latest.get(&(host, pid))?;
        (self.rows[index].started_millis.abs_diff(started_millis) < 1_000).then_some(index)
    }

    /// Adds a row under the process's earlier program, or else under its nearest ancestor's.
    /// `process` is the PID and start time, if known.
    fn push(
        &mut self,
        host: &'a str,
        process: Option<(u32, u64)>,
        ancestor_pids: impl Iterator<Item = u32>,
        time_micros: u64,
    ) -> &mut rest::Command {
        let (pid, started_millis) = process.unzip();
        let is_known =
            process.is_some_and(|(pid, started)| self.find(host, pid, started).is_some());
        let mut lineage = pid.filter(|_| is_known).into_iter().chain(ancestor_pids);
        let parent = lineage.find_map(|pid| self.programs.get(&(host, pid)).copied());
        if let Some(pid) = pid {
            self.latest.insert((host, pid), self.rows.len());
            if !is_known {
                self.programs.insert((host, pid), self.rows.len());
            }
        }

        let command = rest::Command {
            pid,
            time: format_time(time_micros),
            last_time: format_time(time_micros),
            runs: 1,
            hostname: host.to_owned(),
            ..rest::Command::default()
        };
        let row = self.rows.push_mut(Row {
            command,
            started_millis: started_millis.unwrap_or_default(),
            parent,
            has_children: false,
            is_merged: false,
        });
        &mut row.command
    }

    fn push_entry(&mut self, host: &'a str, entry: &JournalEntry) -> &mut rest::Command {
        let process = (entry.pid, entry.started_unix_millis);
        let ancestors = entry
            .ancestor_pids
            .iter()
            .chain([&entry.parent_pid])
            .copied();
        let command = self.push(host, Some(process), ancestors, entry.time_unix_micros);
        command.container = entry.container.as_ref().map(describe_container);
        command.user.clone_from(&entry.user);
        command.command.clone_from(&entry.command_line);
        command.relation = describe_relation(entry.relation());
        command.evidence = Some(entry.evidence.clone()).filter(|reason| !reason.is_empty());
        command
    }

    fn add_entry(&mut self, JournalRecord { hostname, entry }: &'a JournalRecord) {
        let latest_row = self.find(hostname, entry.pid, entry.started_unix_millis);
        let list: fn(&mut rest::Command) -> &mut Vec<String> = match entry.kind() {
            Kind::Gap | Kind::Eviction | Kind::Lineage => return,
            Kind::Exec => return self.add_exec(hostname, entry, latest_row),
            Kind::Exit => {
                if let Some(index) =
                    latest_row.filter(|index| !self.rows[*index].command.started_earlier)
                {
                    self.rows[index].command.failure = describe_failure(entry.exit_status);
                }
                return;
            }
            Kind::Connect | Kind::Upload => |command| &mut command.connections,
            Kind::Listen => |command| &mut command.listeners,
            Kind::Dns => |command| &mut command.domains,
            Kind::Write | Kind::TemporaryFiles => |command| &mut command.written,
            Kind::ReadSecret => |command| &mut command.secrets,
        };

        let relation = describe_relation(entry.relation());
        // An upload is reported late, and belongs in the row that has its connection.
        let is_upload = entry.kind() == Kind::Upload;
        let is_current =
            |row: &Row| (!row.has_children || is_upload) && row.command.relation == relation;
        let command = match latest_row.filter(|index| is_current(&self.rows[*index])) {
            Some(index) => &mut self.rows[index].command,
            None => {
                let command = self.push_entry(hostname, entry);
                command.started_earlier = true;
                command
            }
        };
        let target = match entry.file_count {
            0 => entry.target.clone(),
            count => format!("{}* ({count} deleted)", entry.target),
        };
        if is_upload {
            return add_bytes_sent(command, target, entry.bytes_sent);
        }
        command.omitted += add_all(list(command), [target]);
        let ssh_connection = entry.outgoing_ssh_connection().map(ToString::to_string);
        command.omitted += add_all(&mut command.ssh_connections, ssh_connection);
    }

    /// Adds a row for the command started by an exec.
    fn add_exec(&mut self, host: &'a str, entry: &JournalEntry, latest_row: Option<usize>) {
        if let Some(parent) = self.latest.get(&(host, entry.parent_pid)) {
            self.rows[*parent].has_children = true;
        }

        // Merge the previous row into the new one if it is a shell that merely set up this command,
        // either by opening redirection targets or by acting as the `sh -c` wrapper for SSH or
        // cron.
        let setup_row = latest_row.map(|index| &mut self.rows[index]).filter(|row| {
            let shell = &row.command;
            let is_wrapper = shell
                .command
                .split_once(" -c ")
                .is_some_and(|(_, argument)| is_same_command(argument, entry));
            let is_runtime = shell.relation == rest::LineageRelation::Runtime;
            !row.has_children && !is_runtime && (shell.started_earlier || is_wrapper)
        });
        let setup = setup_row.map(|row| {
            row.is_merged = true;
            std::mem::take(&mut row.command)
        });

        let index = self.rows.len();
        let command = self.push_entry(host, entry);
        command.program = match &*entry.script {
            "" => entry.exe_path.clone(),
            script => script.to_owned(),
        };
        if let Some(setup) = setup {
            merge(command, setup);
        }
        self.programs.insert((host, entry.pid), index);
    }

    fn add_alert(&mut self, item: &'a IncidentAlert) {
        let alert = &item.alert;
        let is_first_in_pod = alert
            .pod()
            .is_some_and(|(_, pod)| self.pods.insert((item.finding_index, pod)));
        let process = alert.processes.first().map(pid_and_start);
        let latest_row =
            process.and_then(|(pid, started)| self.find(&alert.hostname, pid, started));
        if let Some(index) = latest_row.filter(|index| !self.rows[*index].has_children) {
            add_findings(&mut self.rows[index].command.findings, [item.finding_index]);
            return self.name_ancestors(index, alert);
        }

        // If the process has no row, for example on a host without a journal, only a finding's
        // first alert in each pod creates one. The finding's alert count covers the rest.
        if !item.is_first_in_finding && !is_first_in_pod && latest_row.is_none() {
            return;
        }
        let ancestors = alert.processes.iter().skip(1).map(|ancestor| ancestor.pid);
        let command = self.push(&alert.hostname, process, ancestors, alert.time.0 / 1_000);
        command.container = alert_container(alert);
        command.user = alert.actor().unwrap_or_default();
        command.command = describe_alert(alert);
        command.started_earlier = latest_row.is_some();
        command.relation = rest::LineageRelation::Descendant;
        command.findings.push(item.finding_index);
        self.name_ancestors(self.rows.len() - 1, alert);
    }

    /// Notes the alert's processes that are above the root of its row.
    fn name_ancestors(&mut self, row: usize, alert: &Alert) {
        let lineage = std::iter::successors(Some(row), |row| self.rows[*row].parent);
        let root = lineage.filter(|row| !self.rows[*row].is_merged).last();
        let command = &mut self.rows[root.unwrap_or(row)].command;

        let mut processes = alert.processes.iter();
        if processes.any(|process| Some(process.pid) == command.pid) && command.ancestors.is_empty()
        {
            let ancestors = processes
                .rev()
                .map(|process| process.command_line.to_string());
            command.ancestors = ancestors.collect();
        }
    }
}

fn describe_alert(alert: &Alert) -> String {
    if let Some((_, pod)) = alert.target_pod()
        && let Some(action) = alert.text("ka.target.subresource")
    {
        let request = format!("{action} request for pod {pod}");
        let command = alert.text("ka.req.exec.command");
        let first_word = alert.text("ka.uri.param[command]");
        return match (action, command, first_word) {
            ("exec", Some(command), _) => format!("{request}: {command}"),
            ("exec", None, Some(program)) => format!("{request}: {program} (arguments unknown)"),
            // The API server ignores any `command` that a client adds to other requests.
            _ => request,
        };
    }
    // An escalation has no command of its own, and can arrive before the alert that completed it.
    let process = alert.processes.first();
    let command = alert
        .command()
        .or(process.map(|process| &*process.command_line));
    command.map_or_else(|| alert.activity(), str::to_owned)
}

fn pid_and_start(process: &ProcessSummary) -> (u32, u64) {
    (process.pid, process.started_at.0 / 1_000_000)
}

/// Returns whether a `sh -c` argument consists solely of the executed command. An exec's command
/// line has no quotes and omits the program's directory.
fn is_same_command(argument: &str, exec: &JournalEntry) -> bool {
    let unquoted = argument.replace(['\'', '"'], "");
    let before = unquoted.trim().strip_suffix(&exec.command_line);
    before
        .is_some_and(|before| before.is_empty() || (before.ends_with('/') && !before.contains(' ')))
}

/// Describes a wait(2) status, or returns `None` on success.
fn describe_failure(status: i32) -> Option<String> {
    match (status & 0x7f, status >> 8 & 0xff) {
        (0, 0) => None,
        (0, code) => Some(format!("exit status {code}")),
        (signal, _) => Some(format!("signal {signal}")),
    }
}

/// Appends items that aren't already in the list and returns how many didn't fit.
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

/// Keeps the figure of every listed connection. Of the connections that were counted as omitted, it
/// keeps those that received the most.
fn add_bytes_sent(command: &mut rest::Command, address: String, bytes: u64) {
    let total = command.bytes_sent.entry(address).or_default();
    *total = total.saturating_add(bytes);
    if command.bytes_sent.len() <= 2 * LIST_MAX {
        return;
    }

    let figures = command.bytes_sent.iter();
    let unlisted = figures.filter(|(address, _)| !command.connections.contains(address));
    if let Some((smallest, _)) = unlisted.min_by_key(|(_, bytes)| **bytes) {
        command.bytes_sent.remove(&smallest.clone());
    }
}

/// Merges the ancestors, findings, connections, listeners, domains and files from `other` into `command`.
fn merge(command: &mut rest::Command, other: rest::Command) {
    if command.ancestors.is_empty() {
        command.ancestors = other.ancestors;
    }
    add_findings(&mut command.findings, other.findings);
    command.omitted += other.omitted
        + add_all(&mut command.connections, other.connections)
        + add_all(&mut command.ssh_connections, other.ssh_connections)
        + add_all(&mut command.listeners, other.listeners)
        + add_all(&mut command.domains, other.domains)
        + add_all(&mut command.written, other.written)
        + add_all(&mut command.secrets, other.secrets);
    for (address, bytes) in other.bytes_sent {
        add_bytes_sent(command, address, bytes);
    }
}

/// Appends new findings. Unlike a command's other lists, this one is unbounded so that no finding
/// is lost.
fn add_findings(findings: &mut Vec<usize>, more: impl IntoIterator<Item = usize>) {
    for finding in more {
        if !findings.contains(&finding) {
            findings.push(finding);
        }
    }
}

/// Folds repeated runs of the same command under the same parent into one row.
fn fold(all_rows: Vec<Row>) -> Vec<rest::Command> {
    let mut folded: Vec<rest::Command> = Vec::new();
    let mut rows_by_command: HashMap<_, Vec<usize>> = HashMap::new();
    // For each of `all_rows`, the position in `folded` that its children are listed under.
    let mut positions: Vec<Option<usize>> = Vec::new();

    for row in all_rows {
        let parent = row.parent.and_then(|parent| positions[parent]);
        if row.is_merged {
            positions.push(parent);
            continue;
        }

        let parent = respawning_ancestor(&row.command, parent, &folded)
            .map_or(parent, |ancestor| ancestor.parent);
        let command = rest::Command {
            parent,
            ..row.command
        };
        let identity = [
            &command.location(),
            &command.user,
            &command.command,
            &command.program,
            &command.relation.to_string(),
        ];
        let rows = rows_by_command
            .entry((parent, identity.map(String::clone)))
            .or_default();

        // Find an earlier row to fold this run into. A run with a new finding gets its own row so
        // that the finding keeps its timestamp. A shell's own activity between commands doesn't
        // count as a loop.
        let last = rows.last().copied().filter(|last| {
            let has_no_new_findings = command
                .findings
                .iter()
                .all(|finding| folded[*last].findings.contains(finding));
            let is_loop = rows.len() >= ROWS_PER_COMMAND_MAX && !command.started_earlier;
            has_no_new_findings && (*last + 1 == folded.len() || is_loop)
        });
        positions.push(Some(last.unwrap_or(folded.len())));
        let Some(last) = last else {
            rows.push(folded.len());
            folded.push(command);
            continue;
        };

        let row = &mut folded[last];
        row.runs += u64::from(!command.started_earlier);
        row.last_time.clone_from(&command.time);
        row.pid = command.pid;
        row.failure.clone_from(&command.failure);
        merge(row, command);
    }
    folded
}

/// If a command keeps starting itself, returns its previous run. Listing it next to that run instead
/// of under it lets the loop fold.
fn respawning_ancestor<'a>(
    command: &rest::Command,
    parent: Option<usize>,
    rows: &'a [rest::Command],
) -> Option<&'a rest::Command> {
    /// Enough for a loop that passes through three other programs.
    const ANCESTORS_MAX: usize = 4 * ROWS_PER_COMMAND_MAX;

    let ancestors = std::iter::successors(parent, |row| rows[*row].parent).take(ANCESTORS_MAX);
    let runs = ancestors
        .map(|row| &rows[row])
        .filter(|ancestor| ancestor.command == command.command);
    let runs = Vec::from_iter(runs);
    (runs.len() >= ROWS_PER_COMMAND_MAX).then(|| runs[0])
}

/// Drops excess matching commands from the middle of the list, and returns how many were dropped.
/// Their children move up to the nearest ancestor that remains.
fn truncate_middle(
    commands: &mut Vec<rest::Command>,
    matches: fn(&rest::Command) -> bool,
) -> usize {
    let count = commands.iter().filter(|command| matches(command)).count();
    let omitted = count.saturating_sub(COMMANDS_WITHOUT_ALERTS_MAX);
    let middle = COMMANDS_WITHOUT_ALERTS_MAX / 2..COMMANDS_WITHOUT_ALERTS_MAX / 2 + omitted;

    let mut matched = 0;
    let mut positions: Vec<Option<usize>> = Vec::new();
    for mut command in std::mem::take(commands) {
        command.parent = command.parent.and_then(|parent| positions[parent]);
        let is_match = matches(&command);
        if is_match && middle.contains(&matched) {
            positions.push(command.parent);
        } else {
            positions.push(Some(commands.len()));
            commands.push(command);
        }
        matched += usize::from(is_match);
    }
    omitted
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use tiercel_alert::Timestamp;
    use tiercel_proto::v1::{OriginFields, Relation};
    use tiercel_state::Sender;

    use super::*;

    /// Script lines have the form `PID[<ANCESTOR]... VERB COMMAND[: TARGET]` and are 1ms apart. PID 1
    /// is the oldest ancestor of all other processes. For `alert`, the target is the finding index.
    fn check(script: &str, expected: &Expect) {
        let mut entries = Vec::new();
        let mut alerts: Vec<IncidentAlert> = Vec::new();
        for (millis, line) in (0..).zip(script.lines()) {
            let [pid, verb, rest] = Vec::from_iter(line.trim().splitn(3, ' '))
                .try_into()
                .unwrap();
            let (command, target) = rest.split_once(": ").unwrap_or((rest, ""));
            let mut pids = pid.split('<').map(|pid| pid.parse().unwrap());
            let pid = pids.next().unwrap();

            if verb == "alert" {
                let finding = target.parse().unwrap();
                let is_first = alerts.iter().all(|alert| alert.finding_index != finding);
                alerts.push(incident_alert(millis, pid, command, finding, is_first));
                continue;
            }
            let entry = JournalEntry {
                time_unix_micros: millis * 1_000,
                kind: Kind::from_str_name(&verb.to_uppercase()).unwrap().into(),
                pid,
                parent_pid: u32::from(pid > 1),
                ancestor_pids: pids.collect(),
                command_line: command.to_owned(),
                target: target.to_owned(),
                exit_status: target.parse().unwrap_or_default(),
                ..JournalEntry::default()
            };
            let hostname = "web-1".into();
            entries.push(JournalRecord { hostname, entry });
        }

        let (commands, _) = build(&entries, &alerts);
        let describe = |command: &rest::Command| {
            let ancestors = std::iter::successors(command.parent, |row| commands[*row].parent);
            let indent = "  ".repeat(ancestors.count());
            let earlier = if command.started_earlier {
                "earlier "
            } else {
                ""
            };
            let details = command
                .details()
                .join("; ")
                .replace("1970-01-01T00:00:", "");
            format!(
                "{indent}{earlier}{} {:?} {details}",
                command.command, command.findings
            )
            .trim_end()
            .to_owned()
                + "\n"
        };
        expected.assert_eq(&String::from_iter(commands.iter().map(describe)));
    }

    fn incident_alert(
        millis: u64,
        pid: u32,
        command: &str,
        finding_index: usize,
        is_first_in_finding: bool,
    ) -> IncidentAlert {
        let fields = [("proc.cmdline".to_owned(), command.to_owned())].into();
        let process = ProcessSummary {
            pid,
            started_at: Timestamp(0),
            exe_path: "".into(),
            command_line: command.into(),
            user: "".into(),
            tree: None,
        };
        IncidentAlert {
            alert: Alert {
                time: Timestamp(millis * 1_000_000),
                processes: vec![process],
                ..OriginFields { fields }.to_alert("web-1")
            },
            sender: Sender::cluster(),
            finding_index,
            is_first_in_finding,
        }
    }

    #[test]
    fn request_shows_only_the_command_that_it_ran() {
        for (action, command_field, suffix) in [
            ("exec", "ka.req.exec.command", ": ls"),
            ("exec", "ka.uri.param[command]", ": ls (arguments unknown)"),
            ("attach", "ka.req.exec.command", ""),
        ] {
            let fields = [
                ("ka.target.resource", "pods"),
                ("ka.target.subresource", action),
                ("ka.target.namespace", "shop"),
                ("ka.target.name", "web"),
                (command_field, "ls"),
            ];
            let fields = fields
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into();
            let alert = Alert {
                source: "k8s_audit".into(),
                ..OriginFields { fields }.to_alert("audit")
            };
            assert_eq!(
                describe_alert(&alert),
                format!("{action} request for pod web{suffix}")
            );
        }
    }

    #[test]
    fn attributes_redirections_to_command_or_shell() {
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
                  curl evil.test [] resolved evil.test; connected to 192.0.2.7:80 (not measured)
                  sh -c cd /tmp; id []
                    id []
            "#]],
        );
    }

    #[test]
    fn commands_are_listed_under_their_nearest_listed_ancestor() {
        check(
            "1 exec bash
             2 exec sh -c ./loop
             2 exec loop
             4<3<2 exec sleep 1
             5<2 exec sleep 1
             6 exec sleep 1",
            &expect![[r#"
                bash []
                  loop []
                    sleep 1 [] ran 2 times, last at 00.004Z
                  sleep 1 []
            "#]],
        );
    }

    #[test]
    fn command_that_restarts_itself_is_folded() {
        let runs = (2..100).map(|pid| format!("{pid}<{} exec loop\n", pid - 1));
        check(
            &String::from_iter(runs),
            &expect![[r#"
                loop []
                  loop []
                    loop [] ran 96 times, last at 00.097Z
            "#]],
        );
    }

    #[test]
    fn children_of_omitted_commands_move_up() {
        let chain = (0..1_500_usize).map(|index| rest::Command {
            parent: index.checked_sub(1),
            ..rest::Command::default()
        });
        let mut commands = Vec::from_iter(chain);

        assert_eq!(truncate_middle(&mut commands, |_| true), 500);
        let parents = commands.iter().map(|command| command.parent);
        assert!(parents.eq((0..1_000_usize).map(|index| index.checked_sub(1))));
    }

    #[test]
    fn folding_loop_preserves_new_findings() {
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
                date [] ran 3 times, last at 00.008Z
                sleep 1 [] ran 3 times, last at 00.009Z
                date [0]
                id [] ran 2 times, last at 00.013Z
            "#]],
        );
    }

    #[test]
    fn busy_server_cannot_hide_the_lineage_or_an_alert() {
        let mut entries = Vec::from_iter((0..3_000).map(|pid| JournalRecord {
            hostname: "web-1".into(),
            entry: JournalEntry {
                time_unix_micros: u64::from(pid) * 1_000,
                kind: Kind::Exec.into(),
                pid,
                command_line: format!("job {}", pid / 2),
                ..JournalEntry::default()
            },
        }));
        entries[1_501].entry.set_relation(Relation::Inferred);
        let alert = incident_alert(1_600, 1_600, "job 800", 0, true);

        let (commands, _) = build(&entries, &[alert]);
        let shown = commands.iter().filter(|command| !command.is_background());
        assert_eq!(
            Vec::from_iter(shown.map(|command| &*command.command)),
            ["job 750", "job 800"]
        );
    }

    #[test]
    fn without_journal_only_first_alert_of_finding_adds_row() {
        check(
            "2 alert cat a: 0\n2 alert cat a: 1\n3 alert cat a: 0\n4 alert id: 2",
            &expect![[r#"
                cat a [0, 1]
                id [2]
            "#]],
        );
    }

    #[test]
    fn large_uploads_elsewhere_do_not_displace_a_listed_figure() {
        let mut command = rest::Command::default();
        command.connections.push("192.0.2.7:80".to_owned());
        add_bytes_sent(&mut command, "192.0.2.7:80".to_owned(), 1);
        for port in 1_000..1_100 {
            add_bytes_sent(&mut command, format!("192.0.2.8:{port}"), port);
        }

        assert_eq!(command.bytes_sent.len(), 2 * LIST_MAX);
        assert_eq!(command.bytes_sent["192.0.2.7:80"], 1);
        assert_eq!(command.bytes_sent["192.0.2.8:1099"], 1_099);
    }
}
