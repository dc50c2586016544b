//! Notes the configuration and shared programs that changed during an incident. A setting can name
//! a command. Like a library, it can stay in effect after its file is gone.

use std::collections::{BTreeMap, BTreeSet};

use tiercel_linux::Persistence;
use tiercel_proto::journal::is_config_file;
use tiercel_proto::v1::JournalEntry;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::lineage_facts::Role;

use super::open_ends::OpenEnds;
use crate::facts::{JobFile, ProcessId, facts};

const FILES_MAX: usize = 8;
const PACKAGE_MANAGERS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Configuration {
    /// The PID that first wrote each path.
    authors: BTreeMap<String, u32>,
    package_managers: BTreeSet<ProcessId>,
}

impl Configuration {
    /// Applies an entry from a member or from the attacked service.
    pub(super) fn observe(
        &mut self,
        entry: &JournalEntry,
        is_member: bool,
        open_ends: &mut OpenEnds,
    ) {
        let facts = facts(entry);
        if facts.role() == Role::PackageManager {
            if self.package_managers.len() >= PACKAGE_MANAGERS_MAX {
                self.package_managers.pop_first();
            }
            self.package_managers.insert(facts.process);
            return;
        }
        let mut ancestors = facts.ancestors.iter();
        if entry.kind() != Kind::Write || ancestors.any(|id| self.package_managers.contains(id)) {
            return;
        }

        // Members' jobs are followed in `files.rs`.
        let path = &entry.target;
        let is_open_end = match Persistence::from_path(path) {
            Some(kind) => !is_member || JobFile::from_persistence(kind).is_none(),
            None => is_config_file(path),
        };
        if !is_open_end || self.authors.contains_key(path) {
            return;
        }
        if self.authors.len() < FILES_MAX {
            self.authors.insert(path.clone(), entry.pid);
        } else {
            open_ends.add_overflow("configuration files");
        }
    }

    pub(super) fn report(&self, open_ends: &mut OpenEnds) {
        for (path, pid) in &self.authors {
            let risk = if Persistence::from_path(path) == Some(Persistence::Program) {
                "other processes may run"
            } else {
                "may name a command to run"
            };
            open_ends.add_unfollowed(format!("PID {pid} wrote {path}, which {risk}"));
        }
    }
}
