//! The files that changed during an attack, and the processes that were started from them.
//!
//! The journal shows calls that could have changed a file. Whether one did follows from the file's
//! ctime. A path may come from a process's memory, so only an inode proves that the attack created a
//! file.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use rustc_hash::FxHashMap;
use tiercel_agent_enrich::{FileStatus, inspect_files};
use tiercel_alert::{MASK, Text};
use tiercel_detection::event::cgroup::is_managed_by_user;
use tiercel_detection::event::{INIT_PID, Process, file_name};
use tiercel_linux::{Persistence, is_unit_name};
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::lineage_facts::Role;
use tiercel_proto::v1::{Container, JournalEntry, Relation};

use super::gaps::Gaps;
use crate::entry::micros;
use crate::facts::{ProcessId, TICK_MICROS, facts, is_hook, short_command, started_micros};
use crate::outline::Outline;

/// Limits on the path lengths and fixed costs of all files. A busy server can't use up the room for
/// the attack's own files, and those can't use up the room for hooks.
const SERVER_BYTES_MAX: usize = 1 << 19;
const ATTACK_BYTES_MAX: usize = 2 << 20;
const HOOK_BYTES_MAX: usize = 3 << 20;
const FILE_BYTES: usize = 100;

/// A ctime is set before its call is recorded, and some filesystems round it down to a second.
const CTIME_SLACK_MICROS: u64 = 2_000_000;

/// The process that changed a file.
#[derive(Debug)]
pub(super) struct Author {
    pub(super) process: ProcessId,
    pid: u32,
    pub(super) command_line: String,
    /// `Server` for any process of the attacked service, and `Unrelated` for an outsider.
    pub(super) relation: Relation,
    /// `None` for the node's own files.
    pub(super) container: Option<Container>,
    /// Zero if a container reached into the node.
    pub(super) mount_namespace: u32,
    is_package_manager: bool,
}

#[derive(Debug)]
pub(super) struct ChangedFile {
    pub(super) path: String,
    pub(super) author: Arc<Author>,
    pub(super) time_micros: u64,
    /// Zero unless the author created the file.
    created_inode: u64,
    pub(super) was_run: bool,
    /// Whether the call turned out to have changed nothing.
    is_unchanged: bool,
}

#[derive(Debug, Default)]
pub(super) struct Files {
    pub(super) all: Vec<ChangedFile>,
    /// The latest index in `all`, by a hash of the container and path.
    by_path: FxHashMap<u64, usize>,
    /// The same for the host's unit files, by whether they are a user's and by name.
    units: FxHashMap<(bool, String), usize>,
    hasher: RandomState,
    bytes: usize,
}

impl Files {
    pub(super) fn count(&self) -> usize {
        self.all.len()
    }

    pub(super) fn may_concern(&self, entry: &Outline<'_>) -> bool {
        let text = |bytes| str::from_utf8(bytes).unwrap_or_default();
        let was_changed = |path| self.find(text(entry.container_id), text(path)).is_some();
        let may_be_planted = || {
            entry.programs.into_iter().any(was_changed)
                || self.find_unit(text(entry.cgroup)).is_some()
        };
        (entry.kind == Kind::Write && is_hook(text(entry.target)))
            || (entry.kind == Kind::Exec && !self.all.is_empty() && may_be_planted())
    }

    /// Applies a write.
    pub(super) fn add(&mut self, entry: &JournalEntry, relation: Relation, gaps: &mut Gaps) {
        let is_on_node = !entry.node_path.is_empty();
        let path = if is_on_node {
            &entry.node_path
        } else {
            &entry.target
        };
        let bytes_max = match relation {
            Relation::Unrelated if is_hook(path) => ATTACK_BYTES_MAX,
            _ if is_hook(path) => HOOK_BYTES_MAX,
            Relation::Descendant => ATTACK_BYTES_MAX,
            Relation::Unrelated
            | Relation::Server
            | Relation::SessionStartup
            | Relation::Inferred
            | Relation::Runtime
            | Relation::Probe => SERVER_BYTES_MAX,
        };

        let author = self.author(entry, relation, is_on_node);
        let container_id = author.container_id();
        let earlier = self.find(container_id, path).map(|index| &self.all[index]);
        if earlier.is_some_and(|earlier| earlier.covers(&author, facts(entry).created_inode)) {
            return;
        }
        if self.bytes >= bytes_max {
            return gaps.add_overflow("changed files");
        }

        let index = self.all.len();
        self.bytes += FILE_BYTES + path.len();
        self.by_path.insert(self.key(container_id, path), index);
        let kind = Persistence::from_path(path).filter(|_| author.container.is_none());
        if let Some(Persistence::Unit | Persistence::TransientUnit) = kind {
            // Anyone can give a file the name of a system service.
            let is_users = entry.user != "root";
            self.units
                .insert((is_users, file_name(path).to_owned()), index);
        }
        self.all.push(ChangedFile {
            path: path.clone(),
            author,
            time_micros: entry.time_unix_micros,
            created_inode: facts(entry).created_inode,
            was_run: false,
            is_unchanged: false,
        });
    }

    fn author(&self, entry: &JournalEntry, relation: Relation, is_on_node: bool) -> Arc<Author> {
        let facts = facts(entry);
        let mount_namespace = if is_on_node { 0 } else { facts.mount_namespace };
        let identity = (facts.process, relation, mount_namespace);
        let previous =
            self.all.last().map(|file| &file.author).filter(|author| {
                (author.process, author.relation, author.mount_namespace) == identity
            });
        previous.cloned().unwrap_or_else(|| {
            Arc::new(Author {
                process: facts.process,
                pid: entry.pid,
                command_line: short_command(entry),
                relation,
                container: entry.container.clone().filter(|_| !is_on_node),
                mount_namespace,
                is_package_manager: facts.role() == Role::PackageManager,
            })
        })
    }

    fn key(&self, container_id: &str, path: &str) -> u64 {
        self.hasher.hash_one((container_id, path))
    }

    fn find(&self, container_id: &str, path: &str) -> Option<usize> {
        self.by_path.get(&self.key(container_id, path)).copied()
    }

    /// Returns the unit file, or else the template, of the service that has this cgroup.
    fn find_unit(&self, cgroup: &str) -> Option<usize> {
        if self.units.is_empty() {
            return None;
        }
        let unit = cgroup.rsplit('/').find(|name| is_unit_name(name))?;
        let template = unit
            .split_once('@')
            .map(|(name, _)| format!("{name}@.service"));
        let find = |name: String| {
            let by_user = self
                .units
                .get(&(true, name.clone()))
                .filter(|_| is_managed_by_user(cgroup));
            by_user.or(self.units.get(&(false, name))).copied()
        };
        find(unit.to_owned()).or_else(|| find(template?))
    }

    /// Returns the evidence if a process was started from a file that the attack had changed.
    pub(super) fn match_process(&mut self, entry: &JournalEntry) -> Option<Text> {
        if entry.kind() != Kind::Exec || self.all.is_empty() {
            return None;
        }
        let facts = facts(entry);
        let programs = [&entry.script, &entry.exe_path].map(|path| {
            let index = self.find(&facts.container_id, path)?;
            Some((index, entry.time_unix_micros))
        });
        // Without this exception, every service would be started from systemd's helper.
        let unit = self
            .find_unit(&facts.cgroup)
            .filter(|_| facts.role() != Role::Systemd);

        let unit = unit.map(|index| (index, started_micros(entry)));
        programs
            .into_iter()
            .chain([unit])
            .flatten()
            .find_map(|(index, time_micros)| {
                let file = &mut self.all[index];
                file.confirm_run(entry, time_micros).then(|| {
                    format!(
                        "started from {}, which PID {} wrote",
                        file.path, file.author.pid
                    )
                    .into()
                })
            })
    }

    /// Notes that one of the attack's own processes ran a file.
    pub(super) fn note_run(&mut self, entry: &JournalEntry) {
        for path in [&entry.script, &entry.exe_path] {
            if let Some(index) = self.find(&facts(entry).container_id, path) {
                self.all[index].was_run = true;
            }
        }
    }

    pub(super) fn is_installed_init_script(&self, entry: &JournalEntry) -> bool {
        let script = &entry.script;
        (script.starts_with("/etc/init.d/") || script.starts_with("/etc/rc.d/init.d/"))
            && entry.user == "root"
            && !facts(entry).installed_name.is_empty()
            && self.find(&facts(entry).container_id, script).is_none()
    }

    /// Returns whether the executable or the script is the very file that a tracked process created.
    pub(super) fn runs_created_file(&self, process: &Process) -> bool {
        let container_id = process
            .container
            .as_ref()
            .map_or("", |container| &container.id);
        let created = |path: &str| {
            let file = &self.all[self.find(container_id, path)?];
            let is_own = file.author.relation == Relation::Descendant
                && !file.author.is_package_manager
                && file.created_inode != 0;
            is_own.then_some(file)
        };

        let executable = FileStatus::Present {
            inode: process.exe_inode,
            changed_micros: micros(process.exe_changed_at),
        };
        let script = process.script.as_deref().and_then(created);
        created(&process.exe_path).is_some_and(|file| file.is_same_as(executable))
            || script.is_some_and(|file| file.is_same_as(file.inspect(&[process.key.pid])))
    }

    /// Returns whether anyone has created the unit file for this cgroup during the attack.
    pub(super) fn is_new_unit(&self, cgroup: &str) -> bool {
        self.find_unit(cgroup)
            .is_some_and(|index| self.all[index].created_inode != 0)
    }
}

impl Author {
    pub(super) fn container_id(&self) -> &str {
        self.container
            .as_ref()
            .map_or("", |container| &container.id)
    }

    /// Lower values are closer to the attack.
    pub(super) fn distance(&self) -> u8 {
        match self.relation {
            Relation::Descendant | Relation::SessionStartup => 0,
            Relation::Inferred => 1,
            Relation::Server => 2,
            Relation::Unrelated | Relation::Runtime | Relation::Probe => 3,
        }
    }
}

impl ChangedFile {
    /// Returns whether another write to the same path adds nothing to this one.
    fn covers(&self, author: &Author, created_inode: u64) -> bool {
        let is_recreated = created_inode != 0 && created_inode != self.created_inode;
        !self.is_unchanged
            && self.author.mount_namespace == author.mount_namespace
            && self.author.distance() <= author.distance()
            && !(is_recreated && author.relation == Relation::Descendant)
    }

    /// Returns whether starting from this file at the given time is evidence against a process.
    /// Upgrades restart many services, so a package's files are only listed.
    fn confirm_run(&mut self, entry: &JournalEntry, time_micros: u64) -> bool {
        if self.author.relation == Relation::Unrelated
            || self.author.is_package_manager
            || time_micros + 2 * TICK_MICROS < self.time_micros
        {
            return false;
        }
        if !self.was_run && !self.is_unchanged {
            let is_on_node = self.author.container.is_none();
            let pids = [entry.pid]
                .into_iter()
                .chain(is_on_node.then_some(INIT_PID));
            self.is_unchanged = self.is_older(self.inspect(&Vec::from_iter(pids)));
            self.was_run = !self.is_unchanged;
        }
        !self.is_unchanged
    }

    fn inspect(&self, pids: &[u32]) -> FileStatus {
        inspect_files(pids, vec![self.path.clone()])[0]
    }

    /// Returns whether the file at this path was last changed before the call.
    pub(super) fn is_older(&self, status: FileStatus) -> bool {
        matches!(status, FileStatus::Present { changed_micros, .. }
            if changed_micros.saturating_add(CTIME_SLACK_MICROS) < self.time_micros)
    }

    fn is_same_as(&self, status: FileStatus) -> bool {
        matches!(status, FileStatus::Present { inode, .. } if inode == self.created_inode)
            && !self.is_older(status)
    }

    /// A path that was masked, cut short or not valid UTF-8 doesn't lead to its file.
    pub(super) fn has_exact_path(&self) -> bool {
        !self.path.contains(MASK) && !self.path.contains(['…', char::REPLACEMENT_CHARACTER])
    }
}
