//! Derives an incident's *lineage*, the processes that are *tracked* because they descend from its
//! roots, and what else may be left of the attack. See `docs/concepts/lineage.md`.
//!
//! A [`Tracer`] takes journal entries in order (`load.rs`), and then the process table
//! (`running.rs`). It doesn't know how launchers work. Every untracked process that is new is listed,
//! and `evidence.rs` only sorts them. `files.rs` and `effects.rs` collect what outlasts a process.

mod effects;
mod evidence;
mod files;
mod gaps;
mod load;
mod logins;
mod running;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use rustc_hash::{FxHashMap, FxHashSet};
use tiercel_alert::{Redactor, SharedSession, Text};
use tiercel_detection::event::cgroup::outermost_unit;
use tiercel_detection::event::{LINEAGE_DEPTH_MAX, ProcessKey};
use tiercel_proto::journal::{ANCESTORS_MAX, SERVER_LOOKBACK_MICROS};
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::lineage_facts::{Event, Role};
use tiercel_proto::v1::{JournalEntry, LineageRoots, OriginFields, Relation};

use self::effects::Effects;
use self::evidence::{Evidence, Reach};
use self::gaps::Gaps;
use self::logins::Logins;
use crate::entry::{EntryBuilder, JOURNAL_ORIGIN, decode_origin, encode_origin};
use crate::facts::{
    ProcessId, TICK_MICROS, ancestor_started_micros, facts, is_hook, pid, process_id,
    started_micros,
};
use crate::outline::Outline;
use crate::root::LISTENER_STARTUP_NS;

pub(crate) use load::IDLE_MICROS;
pub use running::{Lineage, Member, OtherProcess};

/// Limits that keep a tracer under a few megabytes.
const PROCESSES_MAX: usize = 14_000;
const CGROUPS_MAX: usize = 256;

/// What is known about a process. Its descendants inherit it, except where noted.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Link {
    Descendant,
    /// Started from a file that the attack changed. The text is the evidence.
    Planted(Text),
    /// Used one of the attack's addresses or connections.
    Contact(Text),
    /// The same for a process that predates the attack. Its descendants are bystanders.
    OlderContact(Text),
    /// A tracked tmux or screen server that someone else has used. Its new windows are bystanders.
    SharedServer,
    /// Not tracked, even if an ancestor is.
    Bystander,
}

impl Link {
    fn is_tracked(&self) -> bool {
        *self == Self::Descendant
    }

    /// Returns the strong evidence against an untracked process.
    fn evidence(&self) -> Option<&Text> {
        match self {
            Self::Planted(text) | Self::Contact(text) | Self::OlderContact(text) => Some(text),
            Self::Descendant | Self::SharedServer | Self::Bystander => None,
        }
    }

    fn is_involved(&self) -> bool {
        self.is_tracked() || self.evidence().is_some()
    }

    fn for_child(&self) -> Self {
        match self {
            Self::OlderContact(_) | Self::SharedServer => Self::Bystander,
            Self::Descendant | Self::Planted(_) | Self::Contact(_) | Self::Bystander => {
                self.clone()
            }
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
    evidence: Option<Text>,
}

impl Attribution {
    /// Returns whether the entry belongs in the incident's timeline, whatever its origin.
    pub(crate) fn is_member(&self) -> bool {
        self.is_tracked() || self.relation == Relation::Inferred
    }

    fn is_tracked(&self) -> bool {
        matches!(
            self.relation,
            Relation::SessionStartup | Relation::Descendant
        )
    }

    /// Returns the entry as it's sent to the cluster, if it belongs in `origin`'s activity.
    pub(crate) fn activity(&self, entry: &JournalEntry, origin: &Bytes) -> Option<JournalEntry> {
        let is_relevant = self.is_member() || entry.origin == *origin || entry.kind() == Kind::Gap;
        let ancestors = facts(entry).ancestors.iter().take(ANCESTORS_MAX);
        (is_relevant && entry.kind() != Kind::Lineage).then(|| JournalEntry {
            ancestor_pids: ancestors.copied().map(pid).collect(),
            relation: self.relation.into(),
            evidence: self.evidence.as_deref().unwrap_or_default().to_owned(),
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
    /// The same according to the node alone, without trusting the time in `roots`.
    confirmed_micros: Option<u64>,
    boot: u32,

    known: FxHashMap<ProcessId, KnownProcess>,
    /// Redundant processes that have exited or are part of a fork loop. They are forgotten when
    /// `known` is full.
    disposable: FxHashSet<ProcessId>,
    servers: FxHashSet<ProcessId>,
    /// The sockets of tracked tmux and screen servers.
    multiplexers: FxHashMap<String, ProcessId>,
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
    reach: Reach,
    logins: Logins,
    evidence: Evidence,
    effects: Effects,
    gaps: Gaps,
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
            // An attack from another node begins here with its login, if there was one.
            began_micros: if roots.logins.is_empty() {
                roots.since_unix_micros
            } else {
                u64::MAX
            },
            logins: Logins::new(&roots.logins),
            evidence: Evidence::new(&roots.origins),
            ..Self::default()
        }
    }

    /// Returns the number of processes and files that are tracked.
    pub(crate) fn size(&self) -> usize {
        self.known.len() + self.servers.len() + self.effects.files.count()
    }

    pub(crate) fn began_micros(&self) -> u64 {
        self.began_micros
    }

    /// Returns the first command of the logins that the attack opened from other nodes.
    pub fn first_login(&self) -> Option<(OriginFields, &JournalEntry)> {
        let (_, entry) = self.logins.first_command.as_ref()?;
        Some((decode_origin(entry), entry))
    }

    /// Returns whether a process is tracked, or was when it exited.
    pub fn is_tracked(&self, process: ProcessKey) -> bool {
        self.link(process_id(process)).is_some_and(Link::is_tracked)
    }

    fn begin_by(&mut self, time_micros: u64) {
        self.began_micros = self.began_micros.min(time_micros);
        let confirmed = self.confirmed_micros.get_or_insert(time_micros);
        *confirmed = time_micros.min(*confirmed);
    }

    /// A server's first alert often comes some time after it was taken over.
    fn lookback_micros(&self) -> u64 {
        if self.servers.is_empty() {
            0
        } else {
            SERVER_LOOKBACK_MICROS
        }
    }

    /// Adds the root of an alerting process. If earlier entries now need to be observed again,
    /// returns the time at which they begin.
    pub(crate) fn add_root(&mut self, entry: &JournalEntry) -> Option<u64> {
        let facts = facts(entry);
        self.begin_by(entry.time_unix_micros);
        self.reach.extend(entry);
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
                self.gaps.add_overflow("processes");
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
        self.begin_by(started);

        let root = if is_session { facts.process } else { root };
        let is_new = !self.link(root).is_some_and(Link::is_tracked);
        for process in [root, facts.process] {
            if !self.link(process).is_some_and(Link::is_tracked) {
                self.set_link(process, Link::Descendant);
            }
        }
        (is_new && !is_session).then_some(started)
    }

    /// Returns false if observing the entry would have no effect.
    pub(crate) fn may_concern(&self, entry: &Outline<'_>) -> bool {
        let mut chain = entry.ancestors().chain([entry.process]);
        *JOURNAL_ORIGIN == entry.origin
            || self.origins.iter().any(|origin| *origin == entry.origin)
            || chain.any(|process| self.known.contains_key(&process))
            || entry.ancestors().len() >= LINEAGE_DEPTH_MAX
            || self
                .cgroups
                .keys()
                .chain(&self.attacked_cgroups)
                .any(|cgroup| cgroup.as_bytes() == entry.cgroup)
            || (entry.has_event && !self.multiplexers.is_empty())
            || self.logins.may_concern(entry)
            || self.evidence.may_concern(entry)
            || self.effects.files.may_concern(entry)
    }

    /// Applies the next entry. Observing a sequence of entries a second time is harmless.
    pub(crate) fn observe(&mut self, entry: &JournalEntry) -> Attribution {
        let facts = facts(entry);
        if matches!(entry.kind(), Kind::Gap | Kind::Eviction) {
            self.gaps.add_entry(entry);
            return Attribution::default();
        }

        let mut link = self.find_link(entry);
        if link == Some(Link::Descendant) && self.effects.files.is_installed_init_script(entry) {
            // This is how services restart without systemd.
            link = Some(Link::Bystander);
        }
        if let Some(link) = &link {
            self.remember(entry, link);
        }

        let attribution = self.attribute(entry, link.as_ref());
        if attribution.is_tracked() {
            self.begin_by(entry.time_unix_micros);
            self.reach.extend(entry);
        }
        let is_involved = matches!(
            attribution.relation,
            Relation::Descendant | Relation::Inferred
        );
        if is_involved || !facts.is_session_startup {
            self.collect(entry, link.as_ref(), attribution.relation);
        }
        attribution
    }

    /// Notes an entry's effects, and what it says about other processes.
    fn collect(&mut self, entry: &JournalEntry, link: Option<&Link>, relation: Relation) {
        self.evidence.note_exec(entry);
        self.watch_multiplexers(entry, relation);

        let author = match relation {
            Relation::Descendant | Relation::Inferred => relation,
            Relation::Runtime => return,
            _ if self.may_act_for_intruder(entry) => Relation::Server,
            _ if entry.time_unix_micros < self.widen(self.began_micros) => return,
            _ if !self.reach.contains(entry) => return,
            Relation::Unrelated | Relation::Server | Relation::SessionStartup | Relation::Probe => {
                Relation::Unrelated
            }
        };

        // An outsider's file counts if it could be a way back in, or was written for the attack, or
        // is in the container that an exec session entered.
        let is_requested = self
            .evidence
            .may_be_requested(started_micros(entry), entry.time_unix_micros);
        let is_nearby = self.attacked_cgroups.contains(&facts(entry).cgroup)
            && entry.time_unix_micros >= self.began_micros;
        if author == Relation::Unrelated && !(is_requested || is_nearby || is_hook(&entry.target)) {
            return;
        }

        // An older process that contacted the attack may have any number of other reasons to act.
        let is_older = matches!(link, Some(Link::OlderContact(_)));
        let author = if is_older { Relation::Server } else { author };
        self.effects.observe(entry, author, &mut self.gaps);
        if matches!(author, Relation::Descendant | Relation::Inferred) {
            let is_tracked = author == Relation::Descendant;
            self.logins.note_outgoing(entry, is_tracked, &mut self.gaps);
        }
        // Evidence doesn't spread from one contact to the next.
        if matches!(link, Some(Link::Descendant | Link::Planted(_))) {
            self.evidence
                .note_attack(entry, relation == Relation::Descendant);
        }
    }

    /// Stops tracking a tmux or screen server once an outsider connects to it.
    fn watch_multiplexers(&mut self, entry: &JournalEntry, relation: Relation) {
        let facts = facts(entry);
        let is_tracked = relation == Relation::Descendant;
        if facts.event() == Event::Serve {
            self.multiplexers.remove(&entry.target);
            let has_room = self.multiplexers.len() < CGROUPS_MAX;
            if is_tracked && facts.role() == Role::Multiplexer && has_room {
                self.multiplexers
                    .insert(entry.target.clone(), facts.process);
            }
        } else if facts.event() == Event::Request
            && !is_tracked
            && let Some(server) = self.multiplexers.remove(&entry.target)
        {
            self.set_link(server, Link::SharedServer);
        }
    }

    /// Returns whether an entry comes from the attacked service or container, and isn't part of a
    /// startup that preceded the incident. An exec session doesn't take over its container.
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
            None if !self.sessions.is_empty() => false,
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

    /// Links a process by its ancestry, origin, connection or cgroup, and otherwise by evidence.
    fn find_link(&mut self, entry: &JournalEntry) -> Option<Link> {
        let facts = facts(entry);
        if std::mem::replace(&mut self.boot, facts.boot) != facts.boot {
            self.cgroups.clear();
        }

        // Evidence gives way if an ancestor has become a root since.
        let inherited = self.nearest_link(entry).map(Link::for_child);
        let is_superseded =
            |own: &&Link| own.evidence().is_some() && inherited == Some(Link::Descendant);
        let own = self
            .link(facts.process)
            .filter(|own| !is_superseded(own))
            .cloned();
        let link = own.or(inherited);
        let link = link.or_else(|| self.fork_loops.get(&fork_loop_key(entry)?).cloned());
        if link == Some(Link::Descendant) {
            return link;
        }

        // The intruder can log in again through an sshd that an init script has restarted.
        let is_new_login = facts.is_session_startup || facts.parent_role() == Role::Sshd;
        if link.is_none() || is_new_login {
            if self.sessions.contains(&entry.origin) {
                return Some(Link::Descendant);
            }
            if let Some(link) = self.logins.link(entry) {
                self.begin_by(started_micros(entry));
                self.reach.extend(entry);
                return Some(link);
            }
        }
        // Probes and exec sessions share a container's cgroup, but don't descend from its init.
        if link.is_none()
            && let Some(owner) = self.cgroups.get(&facts.cgroup)
            && facts.default_relation() == Relation::Unrelated
            && !is_in_exec_session(entry)
        {
            return Some(owner.clone());
        }

        if matches!(link, Some(Link::Planted(_))) || !self.reach.contains(entry) {
            return link;
        }
        let planted = self.effects.files.match_process(entry).map(Link::Planted);
        planted
            .or_else(|| link.clone().filter(Link::is_involved))
            .or_else(|| self.match_contact(entry))
            .or(link)
    }

    /// A shell loop makes its requests through short-lived children, so a new parent counts too.
    fn match_contact(&mut self, entry: &JournalEntry) -> Option<Link> {
        if entry.time_unix_micros < self.began_micros || !self.evidence.is_contact(entry) {
            return None;
        }
        let text = Text::from(format!("PID {} contacted {}", entry.pid, entry.target));
        if started_micros(entry) + TICK_MICROS < self.began_micros {
            return Some(Link::OlderContact(text));
        }

        if let Some(&parent) = facts(entry).ancestors.first()
            && ancestor_started_micros(entry, parent) + 2 * TICK_MICROS >= self.began_micros
            && self
                .link(parent)
                .is_none_or(|link| *link == Link::Bystander)
        {
            self.set_link(parent, Link::Contact(text.clone()));
        }
        Some(Link::Contact(text))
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
        if link.is_involved()
            && self.fork_loops.len() < CGROUPS_MAX
            && let Some(key) = fork_loop_key(entry)
        {
            self.fork_loops.insert(key, link.clone());
            self.disposable.insert(facts.process);
        }
        if link.is_involved() && has_new_cgroup(entry) && self.cgroups.len() < CGROUPS_MAX {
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
            self.gaps.add_overflow("processes");
        } else if process != 0 {
            self.disposable.remove(&process);
            self.known.insert(process, known);
        }
    }

    fn attribute(&self, entry: &JournalEntry, link: Option<&Link>) -> Attribution {
        let facts = facts(entry);
        let is_forwarded_port = entry.kind() == Kind::Connect && facts.role() == Role::Sshd;
        let is_startup = facts.is_session_startup && !is_forwarded_port;
        let relation = match link {
            _ if self.is_routine_runtime(entry) => Relation::Runtime,
            Some(Link::Descendant) if is_startup => Relation::SessionStartup,
            Some(Link::Descendant) => Relation::Descendant,
            Some(link) if link.is_involved() => Relation::Inferred,
            _ if self.servers.contains(&facts.process) => Relation::Server,
            _ => facts.default_relation(),
        };
        let evidence = link.and_then(Link::evidence);
        Attribution {
            relation,
            evidence: evidence.filter(|_| relation == Relation::Inferred).cloned(),
        }
    }

    /// The runtime's process goes on to become the container's command, so its own link says nothing
    /// about what it did before that.
    fn is_routine_runtime(&self, entry: &JournalEntry) -> bool {
        let facts = facts(entry);
        facts.default_relation() == Relation::Runtime
            && !self.alerted_runtimes.contains(&facts.process)
            && !self.nearest_link(entry).is_some_and(Link::is_tracked)
            && !self.sessions.contains(&entry.origin)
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
