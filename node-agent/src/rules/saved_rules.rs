//! Rule state that persists across restarts.

use std::fs;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use tiercel_detection::RuleFile;
use tiercel_disk::{Durability, write_atomically};
use tracing::warn;

use super::inventory::Inventory;

/// The file name in the state directory. The number is the format version.
const FILE_NAME: &str = "rules-1.json";

/// The most recently active rules.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedRules {
    /// Lets the next run report what changed while the agent was down.
    pub(super) inventory: Inventory,
    /// Names and contents of the configured files that had no errors.
    pub(super) files: Vec<(String, String)>,
}

impl SavedRules {
    /// Reads the previous run's rules. Returns `None` on the first run or if the file is corrupt.
    pub(super) fn read(directory: &Path) -> Option<Self> {
        let path = directory.join(FILE_NAME);
        let saved = fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        if let Err(error) = &saved
            && error.kind() != io::ErrorKind::NotFound
        {
            warn!(%error, path = %path.display(), "failed to read saved rules");
        }
        saved.ok()
    }

    /// Saves these rules in place of the previous ones.
    pub(super) fn write(&self, directory: &Path) -> io::Result<()> {
        tiercel_disk::create_public_directory(directory)?;
        write_atomically(
            &directory.join(FILE_NAME),
            &serde_json::to_vec(self)?,
            Durability::Synced,
        )
    }

    /// Returns the saved files at or under `path`.
    pub(super) fn files_at(&self, path: &Path) -> Vec<RuleFile> {
        let is_under_path = |file: &Path| file.starts_with(path);
        let files = self
            .files
            .iter()
            .filter(|(name, _)| is_under_path(Path::new(name)));
        files
            .cloned()
            .map(|(name, text)| RuleFile { name, text })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use tiercel_golden::Output;

    use super::*;
    use crate::rules::inventory::InactiveReason;

    #[test]
    fn reads_golden_saved_rules() {
        let saved = SavedRules {
            inventory: Inventory {
                sha256: "1a".to_owned(),
                active: vec![("Shell".into(), "2b".to_owned())],
                inactive: InactiveReason::ALL
                    .map(|(reason, name)| (name.into(), reason))
                    .into(),
            },
            files: vec![("/etc/a.yaml".to_owned(), "[]".to_owned())],
        };
        let write = |directory: &Path| saved.write(directory).unwrap();

        tiercel_golden::check("saved-rules", Output::Deterministic, write, |directory| {
            let read = SavedRules::read(directory).unwrap();
            assert_eq!(read.inventory, saved.inventory);
            assert_eq!(read.files, saved.files);
        });
    }
}
