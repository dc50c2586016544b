//! Version history for the shared configuration: the configuration sections that apply to the whole
//! cluster.
//!
//! A new version comes from either a user or a member's configuration file. Members validate each
//! version, and the replicated state determines which one is current.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use crate::{Author, Change, UnixMillis};

/// The number of versions to keep. A file that matches an evicted version is treated as new.
const VERSIONS_MAX: usize = 100;

/// The number of recent versions whose full text is kept for rollbacks. Each can be up to 128 KiB.
const FULL_VERSIONS_MAX: usize = 10;

/// A validated configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewConfig {
    /// The source text of the shared sections.
    pub text: Text,
    /// A hash of the content, ignoring formatting and comments.
    pub digest: u128,
    /// The keys that differ from the current version.
    pub changed_keys: Text,
    /// The member whose file this came from, or `None` if a user applied it.
    pub source_member: Option<u64>,
    /// The version that this edit is based on. The edit is rejected if that version is no longer
    /// current.
    pub base_version: Option<u64>,
}

impl NewConfig {
    /// The digest of a file with no shared sections. A member with such a file uses the cluster's
    /// current version.
    pub const NO_SECTIONS_DIGEST: u128 = 0;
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
    /// The keys that differ from the previous version.
    pub changed_keys: Text,
    /// A hash of the content.
    pub digest: u128,
    /// The source text of the shared sections, or `None` if it's no longer stored.
    pub text: Option<Text>,
}

/// The version history and each member's file digest.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ConfigVersions {
    versions: VecDeque<ConfigVersion>,
    /// The digest of each member's last valid file, by member ID.
    file_digests: BTreeMap<u64, u128>,
}

impl ConfigVersions {
    /// Returns the current version; `None` until the first leader has applied its file.
    pub fn current(&self) -> Option<&ConfigVersion> {
        self.versions.back()
    }

    /// Returns the versions, newest first.
    pub fn iter(&self) -> impl Iterator<Item = &ConfigVersion> {
        self.versions.iter().rev()
    }

    /// Returns the digest of a member's file, if the member has reported one.
    pub fn file_digest(&self, member_id: u64) -> Option<u128> {
        self.file_digests.get(&member_id).copied()
    }

    /// Returns whether a member's file has shared sections that differ from the current version.
    pub fn is_outdated(&self, member_id: u64) -> bool {
        let current = self.current().map(|version| version.digest);
        let digest = self
            .file_digest(member_id)
            .filter(|digest| *digest != NewConfig::NO_SECTIONS_DIGEST);
        current.is_some() && digest.is_some() && digest != current
    }

    /// Returns whether any member's file has shared sections. If so, a change applied by a user
    /// would leave that file outdated.
    pub fn is_managed_by_files(&self) -> bool {
        self.file_digests
            .values()
            .any(|digest| *digest != NewConfig::NO_SECTIONS_DIGEST)
    }

    /// Returns whether `new` would overwrite a concurrent change. A retried proposal doesn't
    /// conflict, because its content is already current.
    pub(crate) fn conflicts_with(&self, new: &NewConfig) -> bool {
        let (Some(base_version), Some(current)) = (new.base_version, self.current()) else {
            return false;
        };
        base_version != current.number && new.digest != current.digest
    }

    /// Makes `new` the current version and returns the audit log entry. Returns `None` if it's
    /// already current or comes from an outdated file.
    ///
    /// An outdated file must not undo changes that were made while its member was down. A file is
    /// outdated if it's a new member's first file or if it matches an earlier version. The
    /// exception is a deliberate rollback, where the member's previous file matched the current
    /// version.
    pub(crate) fn apply(
        &mut self,
        new: NewConfig,
        author: &Author,
        at: UnixMillis,
    ) -> Option<Change> {
        let current = self.current().map(|version| version.digest);

        if let Some(member_id) = new.source_member {
            let previous = self.file_digests.insert(member_id, new.digest);
            if new.digest == NewConfig::NO_SECTIONS_DIGEST {
                return None;
            }

            let matches_earlier_version = self
                .versions
                .iter()
                .any(|version| version.digest == new.digest);
            let is_first_file = previous.is_none();
            let was_up_to_date = previous == current;
            let is_outdated = is_first_file || (matches_earlier_version && !was_up_to_date);
            if current.is_some() && is_outdated {
                return None;
            }
        }
        if current == Some(new.digest) {
            return None;
        }

        let number = self.current().map_or(0, |version| version.number) + 1;
        self.versions.push_back(ConfigVersion {
            number,
            at,
            author: author.clone(),
            changed_keys: new.changed_keys.clone(),
            digest: new.digest,
            text: Some(new.text),
        });

        if self.versions.len() > VERSIONS_MAX {
            self.versions.pop_front();
        }
        for version in self.versions.iter_mut().rev().skip(FULL_VERSIONS_MAX) {
            version.text = None;
        }

        let object = format!("version {number}");
        Some(Change::new(
            "apply configuration",
            object,
            "",
            new.changed_keys,
        ))
    }

    /// Drops the file digests of former members.
    pub(crate) fn set_members(&mut self, members: &BTreeSet<u64>) {
        self.file_digests
            .retain(|member_id, _| members.contains(member_id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::ada;

    /// Applies each step and checks the resulting version number and content. `1:a` means that
    /// member 1's file contains `a`; a bare `a` is applied by a user.
    #[track_caller]
    fn check(steps: &[(&str, &str)]) {
        let mut config = ConfigVersions::default();
        for (step, expected) in steps {
            let (source_member, text) = step
                .split_once(':')
                .map_or((None, *step), |(member, text)| (member.parse().ok(), text));
            let digest = text
                .bytes()
                .fold(0, |digest, byte| digest << 8 | u128::from(byte));
            config.apply(
                NewConfig {
                    text: text.into(),
                    digest,
                    changed_keys: "".into(),
                    source_member,
                    base_version: None,
                },
                &ada(),
                UnixMillis(1),
            );
            let current = config
                .current()
                .map(|version| format!("{} {}", version.number, version.text.as_ref().unwrap()));
            assert_eq!(current.as_deref(), Some(*expected), "{step}");
        }
    }

    #[test]
    fn file_is_ignored_until_it_has_shared_sections() {
        check(&[
            ("1:a", "1 a"),
            ("1:", "1 a"),
            ("2:", "1 a"),
            ("b", "2 b"),
            ("2:c", "3 c"),
        ]);
    }

    #[test]
    fn rolling_file_update_creates_one_version() {
        check(&[
            ("1:a", "1 a"),
            ("2:a", "1 a"),
            ("3:a", "1 a"),
            ("2:b", "2 b"),
            ("3:b", "2 b"),
            ("1:b", "2 b"),
        ]);
    }

    #[test]
    fn reverting_a_current_file_rolls_back() {
        check(&[
            ("1:a", "1 a"),
            ("2:a", "1 a"),
            ("1:b", "2 b"),
            ("2:b", "2 b"),
            ("2:a", "3 a"),
            ("1:a", "3 a"),
        ]);
    }

    #[test]
    fn outdated_files_are_ignored() {
        // Member 2 was down for two changes and receives the first one late. Member 3 is new.
        check(&[
            ("1:a", "1 a"),
            ("2:a", "1 a"),
            ("1:b", "2 b"),
            ("1:c", "3 c"),
            ("2:b", "3 c"),
            ("3:x", "3 c"),
        ]);
        // A subsequent change does take effect.
        check(&[("1:a", "1 a"), ("3:x", "1 a"), ("3:y", "2 y")]);
    }

    #[test]
    fn users_can_apply_any_content() {
        check(&[
            ("1:a", "1 a"),
            ("b", "2 b"),
            ("b", "2 b"),
            ("a", "3 a"),
            ("1:a", "3 a"),
        ]);
    }

    #[test]
    fn concurrent_edits_conflict() {
        let edit = |digest, base_version| NewConfig {
            text: "".into(),
            digest,
            changed_keys: "".into(),
            source_member: None,
            base_version,
        };
        let mut config = ConfigVersions::default();
        config.apply(edit(1, None), &ada(), UnixMillis(1));
        assert!(!config.conflicts_with(&edit(2, Some(1))));

        config.apply(edit(2, Some(1)), &ada(), UnixMillis(2));

        assert!(config.conflicts_with(&edit(3, Some(1))));
        assert!(
            !config.conflicts_with(&edit(2, Some(1))),
            "a retry should not conflict"
        );
        assert!(!config.conflicts_with(&edit(3, None)));
    }

    /// Only the newest versions are kept. Only the last few of those, including the current
    /// version, keep their text.
    #[test]
    fn version_history_is_limited() {
        let mut config = ConfigVersions::default();
        for digest in 0..200 {
            config.apply(
                NewConfig {
                    text: "".into(),
                    digest,
                    changed_keys: "".into(),
                    source_member: None,
                    base_version: None,
                },
                &ada(),
                UnixMillis(1),
            );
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
