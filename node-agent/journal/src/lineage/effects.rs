//! Lists what outlasts an attack's processes: the changed files that still exist, the secrets that
//! were read, the local services that were used, and the addresses that the attacked server contacted.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

use tiercel_agent_enrich::{FileStatus, inspect_files};
use tiercel_detection::event::{INIT_PID, Process};
use tiercel_linux::{Persistence, is_private_address};
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::{Effect, JournalEntry, Relation, effect};

use super::evidence::ip_address;
use super::files::{Author, ChangedFile, Files};
use super::gaps::Gaps;
use crate::facts::{is_authenticator, is_hook, is_request, short_command};

/// The limit for each kind of effect other than files.
const ITEMS_MAX: usize = 24;

/// Beyond this many, one process's files in one directory share a row.
const FILES_PER_DIRECTORY_MAX: usize = 8;

/// Small enough that a lookup doesn't hold up those for events.
const PATHS_PER_LOOKUP: usize = 128;
const VIEWERS_MAX: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Effects {
    pub(super) files: Files,
    secrets: Vec<Effect>,
    services: Vec<Effect>,
    addresses: Vec<Effect>,
}

impl Effects {
    /// `relation` is as in [`Author::relation`].
    pub(super) fn observe(&mut self, entry: &JournalEntry, relation: Relation, gaps: &mut Gaps) {
        let is_attack = matches!(relation, Relation::Descendant | Relation::Inferred);
        let is_remote = || ip_address(&entry.target).is_some_and(|address| !address.is_loopback());
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "other entries have no lasting effect"
        )]
        let (list, kind, name) = match entry.kind() {
            Kind::Write => return self.files.add(entry, relation, gaps),
            Kind::Exec if is_attack => return self.files.note_run(entry),
            Kind::ReadSecret if is_attack && !is_authenticator(entry) => {
                (&mut self.secrets, effect::Kind::Secret, "secrets")
            }
            Kind::Connect if relation == Relation::Server && is_remote() => {
                (&mut self.addresses, effect::Kind::Address, "connections")
            }
            // Whatever listens there can act for the attack, even on another host.
            _ if is_attack && is_request(entry) => {
                (&mut self.services, effect::Kind::Service, "local services")
            }
            _ => return,
        };

        let (target, container) = match &*entry.node_path {
            "" => (&*entry.target, entry.container.as_ref()),
            path => (path, None),
        };
        let is_same =
            |known: &Effect| known.target == target && known.container.as_ref() == container;
        if list.iter().any(is_same) {
            return;
        }
        if list.len() >= ITEMS_MAX {
            return gaps.add_overflow(name);
        }
        list.push(Effect {
            kind: kind.into(),
            target: target.to_owned(),
            container: container.cloned(),
            command_line: short_command(entry),
            relation: relation.into(),
            ..Effect::default()
        });
    }

    /// Returns the effects, most important first. Among equals, that is the one closest in time to
    /// the first alert.
    pub(super) fn list(
        &self,
        table: &[Arc<Process>],
        alert_micros: u64,
        deadline: Instant,
    ) -> Vec<Effect> {
        let mut files = self.remaining_files(table, deadline);
        files.sort_by_cached_key(|(file, _)| {
            let kind = Persistence::from_path(&file.path);
            let kind = kind.or(file.was_run.then_some(Persistence::Program));
            let delay = file.time_micros.abs_diff(alert_micros);
            (kind.is_none(), file.author.distance(), kind, delay)
        });
        let mut seen = HashSet::new();
        files.retain(|(file, _)| seen.insert((file.author.container_id(), &file.path)));

        let mut addresses = self.addresses.clone();
        addresses.sort_by_key(|effect| ip_address(&effect.target).is_some_and(is_private_address));

        let mut effects = fold(&files);
        let is_special = |effect: &Effect| {
            effect.kind() == effect::Kind::Program
                || Persistence::from_path(&effect.target).is_some()
        };
        let plain = effects.split_off(effects.partition_point(is_special));
        [
            effects,
            self.secrets.clone(),
            self.services.clone(),
            addresses,
            plain,
        ]
        .concat()
    }

    /// Returns the files that aren't known to be gone or unchanged, and whether each was found.
    fn remaining_files(
        &self,
        table: &[Arc<Process>],
        deadline: Instant,
    ) -> Vec<(&ChangedFile, bool)> {
        let mut by_view: BTreeMap<_, Vec<&ChangedFile>> = BTreeMap::new();
        for file in &self.files.all {
            let view = (file.author.container_id(), file.author.mount_namespace);
            by_view.entry(view).or_default().push(file);
        }

        let mut remaining = Vec::new();
        for files in by_view.values() {
            let pids = viewers(&files[0].author, table);
            for batch in files.chunks(PATHS_PER_LOOKUP) {
                let pids = if Instant::now() < deadline {
                    &pids[..]
                } else {
                    &[]
                };
                let paths = batch.iter().map(|file| file.path.clone()).collect();
                for (file, status) in batch.iter().zip(inspect_files(pids, paths)) {
                    let is_gone = status == FileStatus::Missing && file.has_exact_path();
                    if !is_gone && !file.is_older(status) {
                        remaining.push((*file, matches!(status, FileStatus::Present { .. })));
                    }
                }
            }
        }
        remaining
    }
}

/// Returns the oldest processes that have the same mounts as an author had.
fn viewers(author: &Author, table: &[Arc<Process>]) -> Vec<u32> {
    if author.mount_namespace == 0 {
        return vec![INIT_PID];
    }
    let mut processes = Vec::from_iter(table.iter().filter(|process| {
        let container_id = process
            .container
            .as_ref()
            .map_or("", |container| &container.id);
        process.mount_namespace == author.mount_namespace && container_id == author.container_id()
    }));
    processes.sort_by_key(|process| (process.key.started_boot_ns, process.key.pid));
    let oldest = processes.into_iter().take(VIEWERS_MAX);
    oldest.map(|process| process.key.pid).collect()
}

/// Folds bulk changes by process and directory. Hooks and files that ran keep their own rows.
fn fold(files: &[(&ChangedFile, bool)]) -> Vec<Effect> {
    fn group(file: &ChangedFile) -> Option<(u64, &str)> {
        let (directory, _) = file.path.rsplit_once('/')?;
        (!file.was_run && !is_hook(&file.path)).then_some((file.author.process, directory))
    }

    let mut sizes = HashMap::<_, usize>::new();
    for group in files.iter().filter_map(|(file, _)| group(file)) {
        *sizes.entry(group).or_default() += 1;
    }

    let mut shown = HashSet::new();
    let mut effects = Vec::new();
    for (file, is_present) in files {
        let bulk = group(file).filter(|group| sizes[group] > FILES_PER_DIRECTORY_MAX);
        if bulk.is_some_and(|group| !shown.insert(group)) {
            continue;
        }
        let is_program = file.was_run && !is_hook(&file.path);
        let kind = if is_program {
            effect::Kind::Program
        } else {
            effect::Kind::File
        };
        let similar = bulk.map_or(0, |group| sizes[&group] - 1);
        effects.push(Effect {
            kind: kind.into(),
            target: file.path.clone(),
            container: file.author.container.clone(),
            command_line: file.author.command_line.clone(),
            relation: file.author.relation.into(),
            is_unverified: !is_present,
            similar: u32::try_from(similar).unwrap_or(u32::MAX),
        });
    }
    effects
}
