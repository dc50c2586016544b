//! What the agent keeps on disk about its rules for the next start.

use std::fs;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use tiercel_detection::RuleFile;
use tiercel_disk::{Durability, write_atomically};
use tracing::warn;

use super::inventory::Inventory;

/// The file in the state directory. The number is the version of its format.
const FILE_NAME: &str = "rules-1.json";

/// The rules that were active last.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedRules {
    /// The rules by name, so that the next start can report what has changed meanwhile.
    pub(super) inventory: Inventory,
    /// Names and texts of the configured files that had no errors.
    pub(super) files: Vec<(String, String)>,
}

impl SavedRules {
    /// Reads the rules of the previous run. Returns `None` at the first start, or if the file is
    /// damaged.
    pub(super) fn read(directory: &Path) -> Option<Self> {
        let path = directory.join(FILE_NAME);
        let saved = fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        if let Err(error) = &saved
            && error.kind() != io::ErrorKind::NotFound
        {
            warn!(%error, path = %path.display(), "failed to read the rules of the previous run");
        }
        saved.ok()
    }

    /// Saves these rules in place of the previous ones.
    pub(super) fn write(&self, directory: &Path) -> io::Result<()> {
        fs::create_dir_all(directory)?;
        write_atomically(
            &directory.join(FILE_NAME),
            &serde_json::to_vec(self)?,
            Durability::Synced,
        )
    }

    /// Returns the saved version of a file, or those of the files in a directory.
    pub(super) fn files_at(&self, path: &Path) -> Vec<RuleFile> {
        let is_at = |file: &Path| file.starts_with(path);
        let files = self.files.iter().filter(|(name, _)| is_at(Path::new(name)));
        files
            .cloned()
            .map(|(name, text)| RuleFile { name, text })
            .collect()
    }
}
