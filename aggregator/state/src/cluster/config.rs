//! The versions of the configuration that all members share. The members validate them; the state
//! decides which one is current.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use crate::{Author, Change, UnixMillis};

/// Limit for versions. A file with the content of a version that is no longer kept counts as new.
const VERSIONS_MAX: usize = 100;

/// Number of the latest versions whose text is kept, for rollbacks. Each text can have 128 KiB.
const TEXTS_MAX: usize = 10;

/// A validated configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewConfig {
    /// The shared sections as written.
    pub text: Text,
    /// Identifies the content, without formatting and comments.
    pub digest: u128,
    /// The keys that differ from the current version.
    pub changes: Text,
    /// The member whose file has this configuration; `None` if a user applies it.
    pub file_of: Option<u64>,
    /// The version that was edited. The configuration is refused if another version is current.
    pub base_version: Option<u64>,
}

impl NewConfig {
    /// The digest of a file without shared sections. Its member leaves them to the cluster.
    pub const NO_SECTIONS: u128 = 0;
}

/// A configuration that is current, or was current earlier.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigVersion {
    /// Number, starting at 1.
    pub number: u64,
    /// When it was applied.
    pub at: UnixMillis,
    /// Who applied it: a user, or the member whose file was changed.
    pub author: Author,
    /// The keys that differ from the version before.
    pub changes: Text,
    /// Identifies the content.
    pub digest: u128,
    /// The shared sections as written; `None` if they are no longer stored.
    pub text: Option<Text>,
}

/// All versions, and the contents of the files of the members.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ConfigVersions {
    versions: VecDeque<ConfigVersion>,
    /// Digest of the last valid file of each member.
    files: BTreeMap<u64, u128>,
}

impl ConfigVersions {
    /// Returns the current version; `None` until the first leader has applied its file.
    pub fn current(&self) -> Option<&ConfigVersion> {
        self.versions.back()
    }

    /// Returns the versions, the latest first.
    pub fn iter(&self) -> impl Iterator<Item = &ConfigVersion> {
        self.versions.iter().rev()
    }

    /// Returns the digest of the file of a member, once the member has reported it.
    pub fn file_of(&self, node: u64) -> Option<u128> {
        self.files.get(&node).copied()
    }

    /// Whether the file of a member differs from the current version.
    pub fn is_outdated(&self, node: u64) -> bool {
        let current = self.current().map(|version| version.digest);
        let file = self
            .file_of(node)
            .filter(|file| *file != NewConfig::NO_SECTIONS);
        current.is_some() && file.is_some() && file != current
    }

    /// Whether any member has shared sections in its file, which a change by a user would outdate.
    pub fn is_from_files(&self) -> bool {
        self.files
            .values()
            .any(|file| *file != NewConfig::NO_SECTIONS)
    }

    /// Whether the configuration would undo a change that was made after its author had read it.
    /// A repeated proposal undoes nothing, because its content is current.
    pub(crate) fn conflicts_with(&self, new: &NewConfig) -> bool {
        let (Some(base_version), Some(current)) = (new.base_version, self.current()) else {
            return false;
        };
        base_version != current.number && new.digest != current.digest
    }

    /// Makes the configuration the current version, and returns the entry for the audit log.
    /// Returns `None` if the configuration is current already, or comes from an outdated file.
    ///
    /// An outdated file must not undo changes that were made while its member was down. A file is
    /// outdated if it is the first file of a new member, or if it equals an earlier version. The
    /// exception is a deliberate rollback: the member's previous file was the current version.
    pub(crate) fn apply(
        &mut self,
        new: NewConfig,
        author: &Author,
        at: UnixMillis,
    ) -> Option<Change> {
        let current = self.current().map(|version| version.digest);

        // `file_of` is the member whose file has this configuration, or `None` if a user applies
        // it. `files` has the digest of the last file of each member.
        if let Some(node) = new.file_of {
            let previous = self.files.insert(node, new.digest);
            if new.digest == NewConfig::NO_SECTIONS {
                return None;
            }

            let is_earlier = self
                .versions
                .iter()
                .any(|version| version.digest == new.digest);
            let is_first_file = previous.is_none();
            let was_up_to_date = previous == current;
            let is_outdated = is_first_file || (is_earlier && !was_up_to_date);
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
            changes: new.changes.clone(),
            digest: new.digest,
            text: Some(new.text),
        });

        if self.versions.len() > VERSIONS_MAX {
            self.versions.pop_front();
        }
        for version in self.versions.iter_mut().rev().skip(TEXTS_MAX) {
            version.text = None;
        }

        let object = format!("version {number}");
        Some(Change::new("apply configuration", object, "", new.changes))
    }

    /// Removes the files of nodes that are no longer members.
    pub(crate) fn set_members(&mut self, members: &BTreeSet<u64>) {
        self.files.retain(|node, _| members.contains(node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::ada;

    /// Applies contents from files (`1:a` is `a` in the file of node 1) or of users, and returns
    /// the current contents.
    #[track_caller]
    fn check(steps: &[(&str, &str)]) {
        let mut config = ConfigVersions::default();
        for (step, expected) in steps {
            let (file_of, text) = step
                .split_once(':')
                .map_or((None, *step), |(node, text)| (node.parse().ok(), text));
            let digest = text
                .bytes()
                .fold(0, |digest, byte| digest << 8 | u128::from(byte));
            config.apply(
                NewConfig {
                    text: text.into(),
                    digest,
                    changes: "".into(),
                    file_of,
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
    fn file_without_shared_sections_changes_nothing_until_it_gets_some() {
        check(&[
            ("1:a", "1 a"),
            ("1:", "1 a"),
            ("2:", "1 a"),
            ("b", "2 b"),
            ("2:c", "3 c"),
        ]);
    }

    #[test]
    fn files_that_are_changed_one_after_another_are_one_change() {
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
    fn earlier_content_is_applied_if_a_current_file_was_changed_back() {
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
    fn outdated_files_change_nothing() {
        // Node 2 was off for two changes, and gets the first of them late. Node 3 is new.
        check(&[
            ("1:a", "1 a"),
            ("2:a", "1 a"),
            ("1:b", "2 b"),
            ("1:c", "3 c"),
            ("2:b", "3 c"),
            ("3:x", "3 c"),
        ]);
        // Their next change counts.
        check(&[("1:a", "1 a"), ("3:x", "1 a"), ("3:y", "2 y")]);
    }

    #[test]
    fn users_can_apply_every_content() {
        check(&[
            ("1:a", "1 a"),
            ("b", "2 b"),
            ("b", "2 b"),
            ("a", "3 a"),
            ("1:a", "3 a"),
        ]);
    }

    #[test]
    fn second_edit_of_one_version_conflicts_with_the_first() {
        let edit = |digest, base_version| NewConfig {
            text: "".into(),
            digest,
            changes: "".into(),
            file_of: None,
            base_version,
        };
        let mut config = ConfigVersions::default();
        config.apply(edit(1, None), &ada(), UnixMillis(1));
        assert!(!config.conflicts_with(&edit(2, Some(1))));

        config.apply(edit(2, Some(1)), &ada(), UnixMillis(2));

        assert!(config.conflicts_with(&edit(3, Some(1))));
        assert!(!config.conflicts_with(&edit(2, Some(1))), "a repetition");
        assert!(!config.conflicts_with(&edit(3, None)));
    }

    /// A user applies 200 configurations, which differ in their digests. Only the newest versions
    /// are kept, and even fewer keep their text. The current version is among them.
    #[test]
    fn number_of_versions_and_texts_is_limited() {
        let mut config = ConfigVersions::default();
        for digest in 0..200 {
            config.apply(
                NewConfig {
                    text: "".into(),
                    digest,
                    changes: "".into(),
                    file_of: None,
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
            TEXTS_MAX
        );
        assert!(
            config
                .current()
                .is_some_and(|version| version.number == 200 && version.text.is_some())
        );
    }
}
