//! Derives an incident's *lineage*: the processes involved in it, and the *open ends* where there
//! may be more. See `docs/concepts/lineage.md`.
//!
//! A [`Tracer`] is a pure state machine that takes journal entries in order, and then the process
//! table (`running.rs`). It follows descendants itself. `files.rs` follows handoffs through files,
//! and `requests.rs` follows handoffs through sockets. Only `load.rs` does I/O.

mod configuration;
mod files;
mod load;
mod open_ends;
mod requests;
mod running;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use rustc_hash::{FxHashMap, FxHashSet};
use tiercel_alert::{Redactor, SharedSession, Text, split_at_boundary};
use tiercel_detection::event::LINEAGE_DEPTH_MAX;
use tiercel_detection::event::cgroup::outermost_unit;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::lineage_facts::{Event, Role};
use tiercel_proto::v1::{JournalEntry, LineageRoots, OriginFields, Relation};

use self::configuration::Configuration;
use self::files::Files;
use self::open_ends::OpenEnds;
use self::requests::Requests;
use crate::entry::{EntryBuilder, JOURNAL_ORIGIN, decode_origin, encode_origin};
use crate::facts::{JobFile, ProcessId, ancestor_started_micros, facts, started_micros};
use crate::outline::Outline;
use crate::root::LISTENER_STARTUP_NS;

pub(crate) use load::IDLE_MICROS;
pub use running::{Lineage, Member};

/// Limits that keep a tracer under a few megabytes. Reaching one is an open end.
const PROCESSES_MAX: usize = 14_000;
const CGROUPS_MAX: usize = 256;

/// What is known about a process. Its descendants inherit it, except where noted.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Link {
    Descendant,
    Handoff(Text),
    /// The fork of atd that runs the lineage's job. Its descendants are handoffs.
    JobRunner(Text),
    /// A member's tmux or screen server that someone else has used. Its new windows are bystanders
    /// unless a member requested them.
    SharedServer,
    Bystander,
    /// Started by an installed init script, which is how services restart without systemd.
    Service,
}

impl Link {
    fn is_member(&self) -> bool {
        matches!(self, Self::Descendant | Self::Handoff(_))
    }

    fn for_child(&self) -> Self {
        match self {
            Self::JobRunner(reason) => Self::Handoff(reason.clone()),
            Self::SharedServer => Self::Bystander,
            Self::Descendant | Self::Handoff(_) | Self::Bystander | Self::Service => self.clone(),
        }
    }
}

#[derive(Debug)]
struct KnownProcess {
    link: Link,
    /// Whether its descendants would get the same link without it.
    is_redundant: bool,
}

/// How an entry relates to the lineage.
#[derive(Debug, Default)]
pub(crate) struct Attribution {
    pub(crate) relation: Relation,
    handoff: Option<Text>,
}

impl Attribution {
    pub(crate) fn is_member(&self) -> bool {
        matches!(
            self.relation,
            Relation::SessionStartup | Relation::Descendant | Relation::Handoff
        )
    }

    /// Returns the entry as it's sent to the cluster, if it belongs in `origin`'s activity.
    pub(crate) fn activity(&self, entry: &JournalEntry, origin: &Bytes) -> Option<JournalEntry> {
        let is_relevant = self.is_member() || entry.origin == *origin || entry.kind() == Kind::Gap;
        (is_relevant && entry.kind() != Kind::Lineage).then(|| JournalEntry {
            relation: self.relation.into(),
            handoff: self.handoff.as_deref().unwrap_or_default().to_owned(),
            facts: None,
            ..entry.clone()
        })
    }
}

/// Follows one incident's lineage.
#[derive(Debug, Default)]
pub struct Tracer {
    roots: LineageRoots,
    origins: Vec<Bytes>,
    /// The logins, exec sessions and jobs among `origins`. All of their processes are roots.
    sessions: Vec<Bytes>,
    builder: EntryBuilder,
    /// When the oldest known member started, or the time of the first alert if that is earlier.
    began_micros: u64,
    boot: u32,

    known: FxHashMap<ProcessId, KnownProcess>,
    /// Redundant processes that have exited or are part of a fork loop. They are forgotten when
    /// `known` is full.
    disposable: FxHashSet<ProcessId>,
    servers: FxHashSet<ProcessId>,
    /// Servers that have executed a program since the first alert.
    replaced_servers: FxHashSet<ProcessId>,
    /// Processes that alerted while they were the runtime or a sandbox.
    alerted_runtimes: FxHashSet<ProcessId>,
    /// The cgroups of the services and containers that alerted.
    attacked_cgroups: FxHashSet<String>,
    alerted_containers: FxHashSet<String>,
    /// The cgroups of the lineage's logins and containers. They identify processes whose ancestry
    /// was lost.
    cgroups: FxHashMap<String, Link>,
    /// Members that fork in a loop, by [`fork_loop_key`]. Between two process tables, a loop can
    /// leave every known ancestor behind.
    fork_loops: FxHashMap<(Bytes, String), Link>,
    files: Files,
    configuration: Configuration,
    requests: Requests,
    open_ends: OpenEnds,
}

impl Tracer {
    pub(crate) fn new(roots: &LineageRoots, redactor: Option<&Redactor>) -> Self {
        let sessions = roots.origins.iter().filter(|origin| is_session(origin));
        let mut sorted = roots.clone();
        sorted.alerted.sort_by_key(|alerted| alerted.pid);
        Self {
            roots: sorted,
            origins: roots.origins.iter().map(encode_origin).collect(),
            sessions: sessions.map(encode_origin).collect(),
            builder: EntryBuilder::new(redactor.cloned()),
            began_micros: roots.since_unix_micros,
            ..Self::default()
        }
    }

    /// Returns the number of processes and files that are tracked.
    pub(crate) fn size(&self) -> usize {
        self.known.len() + self.servers.len() + self.files.count()
    }

    pub(crate) fn began_micros(&self) -> u64 {
        self.began_micros
    }

    /// Adds the root of an alerting process. If earlier entries now need to be observed again,
    /// returns the time at which they begin.
    pub(crate) fn add_root(&mut self, entry: &JournalEntry) -> Option<u64> {
        let facts = facts(entry);
        if self.servers.len() < PROCESSES_MAX {
            self.servers.extend(&facts.servers);
        }
        if !facts.container_id.is_empty() && self.alerted_containers.len() < CGROUPS_MAX {
            self.alerted_containers.insert(facts.container_id.clone());
        }
        if facts.default_relation() == Relation::Runtime {
            if self.alerted_runtimes.len() < PROCESSES_MAX {
                self.alerted_runtimes.insert(facts.process);
            } else {
                self.open_ends.add_overflow("processes");
            }
        }

        let is_session = self.sessions.contains(&entry.origin);
        let is_service = !facts.servers.is_empty() || !facts.container_id.is_empty();
        if (is_service && !is_session || is_in_exec_session(entry))
            && self.attacked_cgroups.len() < CGROUPS_MAX
        {
            self.attacked_cgroups.insert(facts.cgroup.clone());
        }

        let root = match facts.root {
            0 if facts.event() == Event::Alert => return None,
            // A worker that has exited since an earlier alert is no longer recognizable.
            root if root == 0 || self.servers.contains(&root) => facts.process,
            root => root,
        };
        let started = ancestor_started_micros(entry, root);
        self.began_micros = self.began_micros.min(started);

        let root = if is_session { facts.process } else { root };
        let is_new = !self.link(root).is_some_and(Link::is_member);
        for process in [root, facts.process] {
            if !self.link(process).is_some_and(Link::is_member) {
                self.set_link(process, Link::Descendant);
            }
        }
        (is_new && !is_session).then_some(started)
    }

    /// Returns false if observing the entry would have no effect.
    pub(crate) fn may_concern(&self, entry: &Outline<'_>) -> bool {
        let mut chain = entry.ancestors().chain([entry.process]);
        entry.has_event_or_role
            || *JOURNAL_ORIGIN == entry.origin
            || self.origins.iter().any(|origin| *origin == entry.origin)
            || chain.any(|process| self.known.contains_key(&process))
            || entry.ancestors().len() >= LINEAGE_DEPTH_MAX
            || self
                .cgroups
                .keys()
                .chain(&self.attacked_cgroups)
                .any(|cgroup| cgroup.as_bytes() == entry.cgroup)
            || self.requests.may_concern(entry)
            || self.files.may_concern(entry)
    }

    /// Applies the next entry. Observing a sequence of entries a second time is harmless.
    pub(crate) fn observe(&mut self, entry: &JournalEntry) -> Attribution {
        let facts = facts(entry);
        if matches!(entry.kind(), Kind::Gap | Kind::Eviction) {
            self.open_ends.add_gap(entry);
            return Attribution::default();
        }

        let mut link = self.find_link(entry);
        if entry.kind() == Kind::Exec {
            link = self.link_after_exec(entry, link);
        } else if facts.role() == Role::Atd
            && link.is_none()
            && let Some(reason) = self.files.match_at_job(entry)
        {
            link = Some(Link::JobRunner(reason));
        }
        if let Some(link) = &link {
            self.remember(entry, link);
        }

        let attribution = self.attribute(entry, link);
        let is_member = attribution.is_member();
        if is_member {
            self.began_micros = self.began_micros.min(entry.time_unix_micros);
        }
        if facts.is_session_startup {
            return attribution;
        }

        if entry.kind() == Kind::Exec
            && entry.time_unix_micros > self.roots.since_unix_micros
            && self.servers.contains(&facts.process)
        {
            self.replaced_servers.insert(facts.process);
        }
        if is_member || self.may_act_for_intruder(entry) {
            self.configuration
                .observe(entry, is_member, &mut self.open_ends);
        }
        self.files.observe(entry, is_member, &mut self.open_ends);
        if let Some(server) = self.requests.observe(entry, is_member, &mut self.open_ends) {
            self.set_link(server, Link::SharedServer);
        }
        self.claim_transient_unit(entry).unwrap_or(attribution)
    }

    /// Returns whether an entry comes from the attacked service or container, and isn't part of a
    /// startup that preceded the incident.
    fn may_act_for_intruder(&self, entry: &JournalEntry) -> bool {
        let facts = facts(entry);
        if !self.attacked_cgroups.contains(&facts.cgroup) {
            return false;
        }

        let time = entry.time_unix_micros;
        match self.oldest_server(entry) {
            Some(server) => {
                let uptime = time.saturating_sub(ancestor_started_micros(entry, server));
                time >= self.began_micros || uptime > LISTENER_STARTUP_NS / 1_000
            }
            None => time >= self.began_micros && !facts.container_id.is_empty(),
        }
    }

    /// Searches the entry's process and its ancestors, which may have exited.
    fn oldest_server(&self, entry: &JournalEntry) -> Option<ProcessId> {
        let facts = facts(entry);
        let mut chain = facts.ancestors.iter().rev().chain([&facts.process]);
        chain.find(|id| self.servers.contains(*id)).copied()
    }

    fn link(&self, process: ProcessId) -> Option<&Link> {
        self.known.get(&process).map(|known| &known.link)
    }

    fn nearest_link(&self, entry: &JournalEntry) -> Option<&Link> {
        let mut ancestors = facts(entry).ancestors.iter();
        ancestors.find_map(|ancestor| self.link(*ancestor))
    }

    /// Links a process by its ancestry, origin, cgroup or program.
    fn find_link(&mut self, entry: &JournalEntry) -> Option<Link> {
        let facts = facts(entry);
        if std::mem::replace(&mut self.boot, facts.boot) != facts.boot {
            self.cgroups.clear();
            self.files.handle_reboot();
        }

        let own = self.link(facts.process).cloned();
        let link = own.or_else(|| self.nearest_link(entry).map(Link::for_child));
        let link = link.or_else(|| self.fork_loops.get(&fork_loop_key(entry)?).cloned());
        if link.as_ref().is_some_and(Link::is_member) {
            return link;
        }

        // The intruder can log in again through an sshd that an init script has restarted.
        let is_new_login = facts.is_session_startup || facts.parent_role() == Role::Sshd;
        if (link.is_none() || is_new_login) && self.sessions.contains(&entry.origin) {
            return Some(Link::Descendant);
        }
        // Probes and exec sessions share a container's cgroup, but don't descend from its init.
        if link.is_none()
            && let Some(owner) = self.cgroups.get(&facts.cgroup)
            && facts.default_relation() == Relation::Unrelated
            && !is_in_exec_session(entry)
        {
            return Some(owner.clone());
        }
        let reason = self.files.match_process(entry, &mut self.open_ends);
        reason.map(Link::Handoff).or(link)
    }

    fn link_after_exec(&mut self, entry: &JournalEntry, link: Option<Link>) -> Option<Link> {
        // A process that is already linked may still be the answer to a request.
        let requested = self.requests.match_exec(entry, &mut self.open_ends);
        if link.as_ref().is_some_and(Link::is_member) {
            if requests::has_exempt_name(entry) && self.files.wrote_executable(entry) {
                self.open_ends.add_unfollowed(format!(
                    "PID {} ran {}, which this incident wrote and named after a system program",
                    entry.pid, entry.exe_path
                ));
            }
            let is_service = self.files.is_installed_init_script(entry);
            return if is_service {
                Some(Link::Service)
            } else {
                link
            };
        }

        if self.nearest_link(entry) == Some(&Link::SharedServer)
            && self.link(facts(entry).process).is_none()
            && facts(entry).installed_name != "utempter"
            && !self.requests.has_window_request(entry)
        {
            self.open_ends.add_unfollowed(format!(
                "PID {} started in a tmux or screen server that this incident shares with someone else",
                entry.pid
            ));
        }
        requested.map(Link::Handoff).or(link)
    }

    fn remember(&mut self, entry: &JournalEntry, link: &Link) {
        let facts = facts(entry);
        if entry.kind() == Kind::Exit {
            let known = self.known.get(&facts.process);
            if known.is_some_and(|known| known.is_redundant) {
                self.disposable.insert(facts.process);
            }
            return;
        }

        if self.link(facts.process) != Some(link) {
            let is_redundant =
                self.nearest_link(entry) == Some(link) && facts.ancestors.len() < LINEAGE_DEPTH_MAX;
            self.insert(
                facts.process,
                KnownProcess {
                    link: link.clone(),
                    is_redundant,
                },
            );
        }
        if link.is_member()
            && self.fork_loops.len() < CGROUPS_MAX
            && let Some(key) = fork_loop_key(entry)
        {
            self.fork_loops.insert(key, link.clone());
            self.disposable.insert(facts.process);
        }
        if link.is_member() && has_new_cgroup(entry) && self.cgroups.len() < CGROUPS_MAX {
            self.cgroups.insert(facts.cgroup.clone(), link.clone());
        }
    }

    fn set_link(&mut self, process: ProcessId, link: Link) {
        self.insert(
            process,
            KnownProcess {
                link,
                is_redundant: false,
            },
        );
    }

    fn insert(&mut self, process: ProcessId, known: KnownProcess) {
        if self.known.len() >= PROCESSES_MAX {
            for exited in std::mem::take(&mut self.disposable) {
                self.known.remove(&exited);
            }
        }

        if self.known.len() >= PROCESSES_MAX && !self.known.contains_key(&process) {
            self.open_ends.add_overflow("processes");
        } else if process != 0 {
            self.disposable.remove(&process);
            self.known.insert(process, known);
        }
    }

    fn attribute(&self, entry: &JournalEntry, link: Option<Link>) -> Attribution {
        let facts = facts(entry);
        let is_forwarded_port = entry.kind() == Kind::Connect && facts.role() == Role::Sshd;
        let (relation, handoff) = match link {
            _ if self.is_routine_runtime(entry) => (Relation::Runtime, None),
            Some(Link::Descendant) if facts.is_session_startup && !is_forwarded_port => {
                (Relation::SessionStartup, None)
            }
            Some(Link::Descendant) => (Relation::Descendant, None),
            Some(Link::Handoff(reason)) => (Relation::Handoff, Some(reason)),
            Some(Link::SharedServer) => (Relation::Server, None),
            _ if self.servers.contains(&facts.process) => (Relation::Server, None),
            Some(Link::JobRunner(_) | Link::Bystander | Link::Service) | None => {
                (facts.default_relation(), None)
            }
        };
        Attribution { relation, handoff }
    }

    /// The runtime's process goes on to become the container's command, so its own link says nothing
    /// about what it did before that.
    fn is_routine_runtime(&self, entry: &JournalEntry) -> bool {
        let facts = facts(entry);
        facts.default_relation() == Relation::Runtime
            && !self.alerted_runtimes.contains(&facts.process)
            && !self.nearest_link(entry).is_some_and(Link::is_member)
            && !self.sessions.contains(&entry.origin)
    }

    /// Attributes a unit file that systemd wrote to the member that requested it.
    fn claim_transient_unit(&mut self, entry: &JournalEntry) -> Option<Attribution> {
        let is_new_unit = entry.kind() == Kind::Write
            && facts(entry).role() == Role::Systemd
            && JobFile::from_path(&entry.target) == Some(JobFile::TransientUnit);
        let request = is_new_unit.then(|| self.requests.match_unit(entry))??;

        self.files.add_transient_unit(
            entry,
            request.pid,
            request.may_restart(),
            &mut self.open_ends,
        );
        Some(Attribution {
            relation: Relation::Handoff,
            handoff: Some(format!("requested by PID {}", request.pid).into()),
        })
    }

    /// Returns the indices in `roots.alerted` that refer to the entry's process.
    fn alerted_indices(&self, entry: &JournalEntry) -> impl Iterator<Item = usize> {
        const CLOCK_DRIFT_MICROS: u64 = 1_000_000;

        let alerted = &self.roots.alerted;
        (alerted.partition_point(|alerted| alerted.pid < entry.pid)..alerted.len())
            .take_while(move |index| alerted[*index].pid == entry.pid)
            .filter(move |index| {
                let started = alerted[*index].started_unix_millis.saturating_mul(1_000);
                started.abs_diff(started_micros(entry)) < CLOCK_DRIFT_MICROS
            })
    }
}

fn is_session(origin: &OriginFields) -> bool {
    let field = |name: &str| origin.fields.get(name).map_or("", String::as_str);
    match field("origin.kind") {
        "login" => field("origin.name").parse::<SharedSession>().is_err(),
        kind => matches!(kind, "exec" | "job"),
    }
}

fn is_in_exec_session(entry: &JournalEntry) -> bool {
    let origin = decode_origin(entry);
    origin
        .fields
        .get("origin.kind")
        .is_some_and(|kind| kind == "exec")
}

/// Returns the origin and user of a process that has too many ancestors to list.
fn fork_loop_key(entry: &JournalEntry) -> Option<(Bytes, String)> {
    (facts(entry).ancestors.len() >= LINEAGE_DEPTH_MAX)
        .then(|| (entry.origin.clone(), entry.user.clone()))
}

/// Returns whether the process's cgroup was created for it: it starts a login or a container.
fn has_new_cgroup(entry: &JournalEntry) -> bool {
    let facts = facts(entry);
    if facts.parent_role() == Role::Sshd {
        return outermost_unit(&facts.cgroup).is_some_and(|unit| unit.starts_with("session-"));
    }
    facts.parent_role() == Role::Runtime
        && facts.is_namespace_init
        && !facts.container_id.is_empty()
}

/// Returns `COMMAND` for `sh -c COMMAND`, and otherwise the whole command line.
fn command(entry: &JournalEntry) -> &str {
    match entry.command_line.split_once(" -c ") {
        Some((shell, command)) if shell.ends_with("sh") && !shell.contains(' ') => command.trim(),
        _ => &entry.command_line,
    }
}

/// Returns whether `text` contains `phrase`, and not as part of a longer name.
fn mentions(text: &str, phrase: &str) -> bool {
    let is_name_part = |ch: char| ch.is_alphanumeric() || matches!(ch, '-' | '_');
    !phrase.is_empty()
        && text.match_indices(phrase).any(|(start, _)| {
            let (before, rest) = split_at_boundary(text, start);
            let (_, after) = split_at_boundary(rest, phrase.len());
            !before.ends_with(is_name_part) && !after.starts_with(is_name_part)
        })
}
