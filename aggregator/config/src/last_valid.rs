//! Lets a member start despite an invalid `aggregator.yaml`.
//!
//! A running member keeps working when its file becomes invalid, so the error can go unnoticed. If
//! members then failed to restart, a single bad edit could cost the cluster its quorum.
//!
//! Each member saves a copy of its last valid file in `data_dir`. If there is no saved copy, the
//! member has never run, so it refuses to start with an invalid file.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::Deserialize;
use tiercel_config::{Document, environment};
use tiercel_disk::{Durability, write_atomically};

use crate::{Config, DEFAULT_DATA_DIR, ENV_PREFIX};

const FILE_NAME: &str = "last-valid.yaml";

/// Just enough of the configuration to locate the saved copy.
#[derive(Deserialize)]
struct Location {
    data_dir: Option<PathBuf>,
}

impl Config {
    /// Returns the file's `data_dir`, even if the file is invalid, without opening any other file.
    pub fn load_data_dir(path: &Path) -> anyhow::Result<PathBuf> {
        let text = tiercel_disk::read_to_string(path)
            .with_context(|| format!("failed to read configuration {}", path.display()))?;
        Ok(find_data_dir(path, &text))
    }

    /// Like [`Self::load`], but falls back to the saved copy if the file is invalid, and records
    /// the errors in [`Self::file_errors`].
    pub fn load_for_startup(path: &Path) -> anyhow::Result<Self> {
        let text = fs::read_to_string(path)
            .with_context(|| format!("failed to read configuration {}", path.display()))?;
        let errors = match Self::parse(path, &text, environment()) {
            Ok(config) => return Ok(config),
            Err(errors) => errors,
        };

        let copy = read_copy(path, &text).map(|copy| Self::parse(path, &copy, environment()));
        let Some(Ok(config)) = copy else {
            return Err(errors.into());
        };
        Ok(Self {
            text,
            file_errors: errors.lines(),
            ..config
        })
    }
}

fn parse(path: &Path, text: &str) -> Document {
    let file = path.display().to_string();
    Document::parse(&file, text, ENV_PREFIX, environment())
}

/// Returns the last valid version of the file at `path`, given its current `text`.
fn read_copy(path: &Path, text: &str) -> Option<String> {
    let copy = fs::read_to_string(find_data_dir(path, text).join(FILE_NAME)).ok()?;
    copy.strip_prefix(&header(path)).map(str::to_owned)
}

fn find_data_dir(path: &Path, text: &str) -> PathBuf {
    // If a syntax error prevents parsing the whole file, try the `data_dir` line on its own.
    let line = text.lines().find(|line| line.starts_with("data_dir:"));
    let data_dir = [text, line.unwrap_or("{}")].into_iter().find_map(|text| {
        let mut document = parse(path, text);
        document.read::<Location>(&document.root())?.data_dir
    });

    data_dir.unwrap_or_else(|| DEFAULT_DATA_DIR.into())
}

/// Returns the saved copy's first line, which records the original file's path. This prevents a
/// member that is started with a different, invalid file from falling back to the copy.
fn header(path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    format!("# The last valid version of {}\n", path.display())
}

/// Saves `text` as the last valid version of `path`. The copy is readable only by its owner because
/// it may contain secrets.
pub(crate) fn save(path: &Path, text: &str, data_dir: &Path) {
    let copy = data_dir.join(FILE_NAME);

    let content = header(path) + text;
    if let Err(error) = write_atomically(&copy, content.as_bytes(), Durability::Synced) {
        tracing::warn!(%error, file = %copy.display(), "failed to save a copy of the configuration");
    }
}
