//! The shared configuration's version history and owner.
//!
//! Only the owner, which is either the API or a file, can create versions. Members validate each
//! version, and the replicated state determines which one is current.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use crate::audit::{Author, Change};
use crate::error::UserActionError;
use crate::time::UnixMillis;

/// The number of versions to keep. A file that matches an evicted version is treated as new.
const VERSIONS_MAX: usize = 100;

/// The number of recent versions whose full text is kept for rollbacks. Each can be up to 128 KiB.
const FULL_VERSIONS_MAX: usize = 10;

/// A validated configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewConfig {
    /// The source text.
    pub text: Text,
    /// A hash of the content, ignoring formatting and comments.
    pub digest: u128,
    /// The keys that differ from the current version.
    pub changed_keys: Vec<String>,
    pub source: ConfigSource,
}

/// Where a configuration comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigSource {
    /// An edit of `base_version`, which is 0 for a cluster's first configuration.
    Api { base_version: u64 },
    /// A member's copy of the owning file. Members report their copies after each edit and after
    /// each new version.
    File { member_id: u64, path: Text },
    /// A request to replace `base_version` and set the owner.
    Transfer {
        base_version: u64,
        owner: ConfigOwner,
    },
}

/// The only source that can change the shared configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigOwner {
    Api,
    /// `path` is the file's location on the member that supplied the version.
    File {
        path: Text,
    },
}

/// A current or past configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigVersion {
    /// The version number, starting at 1.
    pub number: u64,
    /// When it was applied.
    pub at: UnixMillis,
    /// Who applied it: a user, or the member whose file was changed.
    pub author: Author,
    pub owner: ConfigOwner,
    /// The keys that differ from the previous version.
    pub changed_keys: Vec<String>,
    /// A hash of the content.
    pub digest: u128,
    /// The source text, or `None` if it's no longer stored.
    pub text: Option<Text>,
}

/// The version history and each member's file digest.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ConfigVersions {
    versions: VecDeque<ConfigVersion>,
    /// The last digest that each member has reported since the current version was created.
    file_digests: BTreeMap<u64, u128>,
    member_count: usize,
}

impl ConfigVersions {
    /// Returns the current version; `None` until the first leader has created one.
    pub fn current(&self) -> Option<&ConfigVersion> {
        self.versions.back()
    }

    /// Returns the versions, newest first.
    pub fn iter(&self) -> impl Iterator<Item = &ConfigVersion> {
        self.versions.iter().rev()
    }

    /// Returns the digest of a member's file, if it was reported during the current version.
    pub fn file_digest(&self, member_id: u64) -> Option<u128> {
        self.file_digests.get(&member_id).copied()
    }

    /// Returns whether a member's file differs from the current version.
    pub fn is_outdated(&self, member_id: u64) -> bool {
        let current = self.current().map(|version| version.digest);
        self.file_digest(member_id)
            .is_some_and(|digest| Some(digest) != current)
    }

    /// Makes `new` the current version and returns the audit log entry. Returns `None` if it's
    /// already current, as it is for a retried proposal, or if it comes from an ignored file.
    pub(crate) fn apply(
        &mut self,
        new: NewConfig,
        author: &Author,
        at: UnixMillis,
    ) -> Result<Option<Change>, UserActionError> {
        let current_owner = self.current().map(|version| &version.owner);

        let (base_version, owner) = match new.source.clone() {
            ConfigSource::File { .. } if current_owner == Some(&ConfigOwner::Api) => {
                return Ok(None);
            }
            ConfigSource::File { member_id, path } => {
                let digest = new.digest;
                let is_accepted = self.accepts_file(member_id, digest);
                let change =
                    is_accepted.then(|| self.push(new, ConfigOwner::File { path }, author, at));
                self.file_digests.insert(member_id, digest);
                return Ok(change);
            }
            ConfigSource::Api { .. } if matches!(current_owner, Some(ConfigOwner::File { .. })) => {
                return Err(UserActionError::ConfigChanged);
            }
            ConfigSource::Api { base_version } => (base_version, ConfigOwner::Api),
            ConfigSource::Transfer {
                base_version,
                owner,
            } => (base_version, owner),
        };

        let is_same =
            |current: &ConfigVersion| current.digest == new.digest && current.owner == owner;
        if self.current().is_some_and(is_same) {
            return Ok(None);
        }
        if base_version != self.current_number() {
            return Err(UserActionError::ConfigChanged);
        }
        Ok(Some(self.push(new, owner, author, at)))
    }

    /// Returns the current version's number, or 0 if there is none yet.
    pub fn current_number(&self) -> u64 {
        self.current().map_or(0, |version| version.number)
    }

    /// Returns whether a member's copy of the owning file is newer than the current version.
    ///
    /// Files have no version numbers, so the evidence is what the copy contained before and what
    /// the other members have.
    fn accepts_file(&self, member_id: u64, digest: u128) -> bool {
        let Some(current) = self.current() else {
            return true;
        };
        let previous = self.file_digest(member_id);
        if digest == current.digest || previous == Some(digest) {
            return false;
        }

        let was_current = previous == Some(current.digest);
        let other_copies = self.file_digests.values().filter(|other| **other == digest);
        let copies = other_copies.count() + 1;
        let has_majority = copies > self.member_count / 2;

        // On a single member, a rollback is indistinguishable from a stale copy. On a majority, the
        // direction tells them apart: a copy that is catching up only moves forward.
        if let Some(target) = self.iter().find(|version| version.digest == digest) {
            let source = self
                .versions
                .iter()
                .find(|version| Some(version.digest) == previous);
            let moved_back =
                was_current || source.is_some_and(|source| source.number > target.number);
            let is_unanimous = previous.is_some() && copies >= self.member_count;
            return (moved_back && has_majority) || is_unanimous;
        }
        match previous {
            Some(_) => was_current || has_majority,
            // The member is new or was down, so its copy could be of any age. After a restore,
            // however, it has the only copy.
            None => self.member_count == 1,
        }
    }

    fn push(
        &mut self,
        new: NewConfig,
        owner: ConfigOwner,
        author: &Author,
        at: UnixMillis,
    ) -> Change {
        let number = self.current_number() + 1;
        self.versions.push_back(ConfigVersion {
            number,
            at,
            author: author.clone(),
            owner,
            changed_keys: new.changed_keys.clone(),
            digest: new.digest,
            text: Some(new.text),
        });
        self.file_digests.clear();

        if self.versions.len() > VERSIONS_MAX {
            self.versions.pop_front();
        }
        for version in self.versions.iter_mut().rev().skip(FULL_VERSIONS_MAX) {
            version.text = None;
        }

        let object = format!("version {number}");
        Change::new(
            "apply configuration",
            object,
            "",
            new.changed_keys.join(", "),
        )
    }

    /// Records the cluster's size and drops the file digests of former members.
    pub(crate) fn set_members(&mut self, members: &BTreeSet<u64>) {
        self.member_count = members.len();
        self.file_digests
            .retain(|member_id, _| members.contains(member_id));
    }

    /// Forgets the old cluster's files. The new member may reuse an ID on another machine.
    pub(crate) fn start_new_cluster(&mut self) {
        self.member_count = 1;
        self.file_digests.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::ada;

    /// Applies one step:
    ///
    /// - `1:a`: member 1 reports that its file contains `a`.
    /// - `edit@1:a`: a user changes version 1 to `a`.
    /// - `api@1:a` or `file@1:a`: a user does the same and sets the owner.
    fn apply(config: &mut ConfigVersions, step: &str) -> Result<(), UserActionError> {
        let (source, text) = step.split_once(':').unwrap();
        let (kind, number) = source.split_once('@').unwrap_or(("", source));
        let number = number.parse().unwrap();

        let path = "shared.yaml".into();
        let transfer = |owner| ConfigSource::Transfer {
            base_version: number,
            owner,
        };
        let source = match kind {
            "edit" => ConfigSource::Api {
                base_version: number,
            },
            "api" => transfer(ConfigOwner::Api),
            "file" => transfer(ConfigOwner::File { path }),
            _ => ConfigSource::File {
                member_id: number,
                path,
            },
        };

        let new = NewConfig {
            text: text.into(),
            digest: u128::from_str_radix(text, 36).unwrap(),
            changed_keys: Vec::new(),
            source,
        };
        config.apply(new, &ada(), UnixMillis(1)).map(drop)
    }

    /// Runs steps on a three-member cluster and checks the contents of all versions, oldest first.
    /// Steps that start with `!` must be rejected.
    #[track_caller]
    fn check(steps: &str, expected: &str) {
        let mut config = ConfigVersions::default();
        config.set_members(&[1, 2, 3].into());

        for step in steps.split_whitespace() {
            if step == "restore" {
                config.start_new_cluster();
                continue;
            }
            let result = apply(&mut config, step.trim_start_matches('!'));
            assert_eq!(result.is_err(), step.starts_with('!'), "{step}");
        }

        let texts = config
            .versions
            .iter()
            .map(|version| version.text.as_deref().unwrap());
        assert_eq!(Vec::from_iter(texts).join(" "), expected);
    }

    #[test]
    fn only_the_owner_creates_versions() {
        check("edit@0:a  1:a 2:a 3:a  1:b 2:b 3:b", "a");
        check("1:a !edit@0:b !edit@1:b", "a");
    }

    #[test]
    fn changing_the_owner_creates_a_version() {
        check("edit@0:a file@1:a !edit@1:b !edit@2:b 1:a 1:c", "a a c");
        check("1:a api@1:a 1:b edit@2:c", "a a c");
        check("edit@0:a edit@1:b !file@1:c", "a b");
    }

    #[test]
    fn concurrent_edits_conflict_but_retries_do_not() {
        check("edit@0:a edit@1:b !edit@1:c edit@1:b edit@2:a", "a b a");
    }

    #[test]
    fn rolling_file_update_creates_one_version() {
        check("1:a 2:a 3:a  2:b 1:a 3:a  3:b 1:b", "a b");
    }

    #[test]
    fn rollback_needs_a_majority() {
        check("1:a  1:b 2:b 3:b  2:a", "a b");
        check("1:a  1:b 2:b 3:b  2:a 1:a 3:b 2:a 3:a", "a b a");
        // The change only ever reached member 1.
        check("1:a  1:b 2:a 3:a  1:a", "a b a");
    }

    #[test]
    fn rollback_applies_after_an_incomplete_rollout() {
        // Only member 1 has `c`. The order doesn't matter, and member 1 may be down.
        for edits in ["1:a 2:a", "2:a 1:a", "2:a 3:a"] {
            check(&format!("1:a 1:b 1:c 2:b 3:b  {edits}"), "a b c a");
        }
        check("1:a 1:b 1:c 2:b 3:b  2:a", "a b c");

        // Copies that move forward, or that had unknown contents, must all agree.
        check("1:a 1:b 1:c 2:a 3:x  1:b 2:b", "a b c");
        check("1:a 1:b 1:c 2:a 3:x  1:b 2:b 3:b", "a b c b");
    }

    #[test]
    fn stale_files_are_ignored() {
        // Two members receive the first of two changes late.
        check("1:a 1:b 1:c  2:a 3:a  2:b 3:b", "a b c");
        // Member 3 was down and has contents that the cluster skipped or rolled back.
        check("1:a 3:a  1:c  3:b", "a c");
        check("1:a 3:a  1:b 2:b  1:a 2:a  3:b", "a b a");
        // Two members join with an unrelated file.
        check("1:a  2:x 3:x", "a");
    }

    #[test]
    fn edit_of_a_stale_file_needs_a_majority() {
        check("1:a  1:b 2:a 3:a  2:c", "a b");
        check("1:a  1:b 2:a 3:a  2:c 3:c", "a b c");
    }

    #[test]
    fn restored_cluster_uses_the_file_unless_it_predates_the_backup() {
        check("1:a 1:b restore 4:c", "a b c");
        check("1:a 1:b restore 1:a", "a b");
    }

    /// Only the newest versions are kept. Only the last few of those, including the current
    /// version, keep their text.
    #[test]
    fn version_history_is_limited() {
        let mut config = ConfigVersions::default();
        for number in 0..200 {
            apply(&mut config, &format!("edit@{number}:{number}")).unwrap();
        }
        assert_eq!(config.iter().count(), VERSIONS_MAX);
        assert_eq!(
            config
                .iter()
                .filter(|version| version.text.is_some())
                .count(),
            FULL_VERSIONS_MAX
        );
        assert!(
            config
                .current()
                .is_some_and(|version| version.number == 200 && version.text.is_some())
        );
    }
}
