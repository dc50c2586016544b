//! What is left of an attack: its tracked processes, other new processes and lasting effects.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::activity::describe_location;
use crate::string_enum::string_enum;
use crate::{Container, HostResponse, LineageRelation, ResponseTarget};

/// What no assessment can show.
pub const BLIND_SPOTS: &str = "These lists can't show code inside an older process, most files that \
    untracked processes changed, or what the journal missed.";

/// What is left of an attack, according to the agents. It covers the unresolved incidents in the
/// incident's group, and the logins that they opened on other hosts. It never proves a host clean.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Assessment {
    /// The overall result.
    pub status: AssessmentStatus,
    /// What was checked and found, in sentences that follow the incident's `summary`. Empty if the
    /// status is `not_applicable`.
    pub summary: String,
    /// When the agents were queried.
    pub checked_at: String,
    /// The processes that alerted, and those that descend from the attack's. Up to 100 per host.
    pub tracked: Vec<RunningProcess>,
    /// Every other process that has started since the attack began, and older ones that have
    /// contacted its addresses. Up to 100 per host, most suspicious first.
    pub others: Vec<RunningProcess>,
    /// Number of routine processes that didn't fit in `others`.
    pub omitted_routine: u64,
    /// The attacked servers' own processes, unless they are in `others`.
    pub servers: Vec<RunningProcess>,
    /// What outlasts the processes. Up to 100 per host, most important first.
    pub effects: Vec<Effect>,
    /// Why the lists may be incomplete, one sentence each.
    pub gaps: Vec<String>,
    /// The hosts that responded, and the manual response actions available on each.
    pub hosts: Vec<HostResponse>,
}

impl Assessment {
    /// Returns the title and lines of each list that isn't empty.
    pub fn sections(&self) -> Vec<(&'static str, Vec<String>)> {
        let lines = |processes: &[RunningProcess]| {
            let notable = processes.iter().filter(|process| !process.routine);
            Vec::from_iter(notable.map(RunningProcess::describe))
        };

        let mut others = lines(&self.others);
        let routine = self.omitted_routine + (self.others.len() - others.len()) as u64;
        if routine > 0 {
            others.push(format!(
                "{routine} more of what services were already running"
            ));
        }

        let mut sections = vec![
            ("Tracked processes", lines(&self.tracked)),
            ("Other new processes", others),
            (
                "Lasting effects",
                self.effects.iter().map(Effect::describe).collect(),
            ),
            ("Server processes", lines(&self.servers)),
            ("Not checked", self.gaps.clone()),
        ];
        sections.retain(|(_, lines)| !lines.is_empty());
        sections
    }
}

string_enum! {
    /// `running`: a tracked process is running. `needs_review`: none is, but there are other new
    /// processes, lasting effects or gaps. `nothing_found`: the lists are empty. `not_applicable`:
    /// the alerts aren't about processes.
    pub enum AssessmentStatus {
        Running = "running",
        NeedsReview = "needs_review",
        NothingFound = "nothing_found",
        NotApplicable = "not_applicable",
    }
}

/// A running process.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RunningProcess {
    /// The host.
    pub hostname: String,
    /// The container that the process runs in, if any.
    pub container: Option<Container>,
    /// The PID on the host.
    pub pid: u32,
    /// When the process was started.
    pub started_at: String,
    /// The effective user.
    pub user: String,
    /// The command line.
    pub command: String,
    /// The first eight IP sockets, shown as `CLIENT->SERVER` for connections and as the local
    /// address otherwise.
    pub sockets: Vec<String>,
    /// Whether the process is tracked and triggered one of the alerts.
    pub alerted: bool,
    /// How the process relates to the incident's lineage.
    pub relation: LineageRelation,
    /// Why an untracked process may be involved, such as `started from /tmp/x, which PID 412 wrote`.
    pub evidence: Option<String>,
    /// Whether it's another instance of what its service was running before the attack.
    pub routine: bool,
    /// Whether a kill should include the process unless the user decides otherwise.
    pub checked: bool,
    /// An ID for targeting the process in response actions. Unlike a PID, it is not reused on the
    /// host.
    pub id: String,
    /// The targets that this process can identify in a request for a response.
    pub targets: Vec<ResponseTarget>,
}

impl RunningProcess {
    /// Returns the command line, followed by details such as `PID 412 on web-1`.
    pub fn describe(&self) -> String {
        let mut details = vec![
            format!("PID {} on {}", self.pid, self.hostname),
            self.user.clone(),
        ];
        details.extend(
            self.container
                .iter()
                .map(|container| format!("in {container}")),
        );
        details.extend(self.sockets.iter().cloned());
        details.extend(self.evidence.clone());
        details.extend(self.alerted.then(|| "alerted".to_owned()));
        format!("{} ({})", self.command, details.join(", "))
    }
}

/// Something that may need to be removed, restored, replaced or followed up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Effect {
    /// Why it matters.
    pub kind: EffectKind,
    /// A path as seen by the process, an address and port, a host, or a service or job.
    pub target: String,
    /// The host.
    pub hostname: String,
    /// The container, if any.
    pub container: Option<Container>,
    /// The command line of the process that caused it, or empty.
    pub command: String,
    /// How that process relates to the incident's lineage.
    pub relation: LineageRelation,
    /// For a login, the monitored host that it opened on.
    pub destination: Option<String>,
    /// Who caused it and what isn't known, such as `changed by tee /etc/cron.d/x`.
    pub details: String,
}

impl Effect {
    /// Returns one line, such as `job /etc/cron.d/x on web-1 (changed by tee)`.
    pub fn describe(&self) -> String {
        let kind = self.kind.as_str().replace('_', " ");
        let location = describe_location(&self.hostname, self.container.as_ref());
        format!("{kind} {} {location} ({})", self.target, self.details)
    }
}

string_enum! {
    /// `entry_point`: the attacked service or job, which can run again. `login`: an outgoing SSH
    /// login. `address`: one that the attacked server contacted. `service`: a local socket that the
    /// attack used. `secret`: a credential file that was read. The other kinds are changed files:
    /// `key` (SSH authorized keys), `job` (a scheduled job), `unit` (a service or timer), `account`
    /// (users, groups or privileges), `startup` (a file that is read at every login or program start,
    /// or a Git hook), `program` (a system program, library or web script, or a file that was also
    /// run or made setuid), `config` (a system configuration file) and `file`.
    pub enum EffectKind {
        File = "file",
        EntryPoint = "entry_point",
        Login = "login",
        Address = "address",
        Service = "service",
        Secret = "secret",
        Key = "key",
        Job = "job",
        Unit = "unit",
        Account = "account",
        Startup = "startup",
        Program = "program",
        Config = "config",
    }
}
