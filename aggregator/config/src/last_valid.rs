//! Lets a member start despite an invalid configuration file.
//!
//! A running member keeps working when its file becomes invalid, so the error can go unnoticed. If
//! members then failed to restart, a single bad edit could cost the cluster its quorum.
//!
//! Each member saves a copy of its last valid file in `data_dir`. If there is no saved copy, the
//! member has never run, so it refuses to start with an invalid file.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use serde::Deserialize;
use tiercel_config::{Document, environment};
use tiercel_disk::{Durability, write_atomically};

use crate::raw::{RawConfig, RawSharedConfig};
use crate::{
    Config, DEFAULT_DATA_DIR, ENV_PREFIX, SharedConfig, has_shared_sections, read_shared, validate,
};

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
    ///
    /// If the file's only problem is that it references unreadable files, just the shared sections
    /// come from the saved copy.
    pub fn load_for_startup(path: &Path) -> anyhow::Result<Self> {
        let text = fs::read_to_string(path)
            .with_context(|| format!("failed to read configuration {}", path.display()))?;
        let errors = match Self::parse(path, &text, environment()) {
            Ok(config) => return Ok(config),
            Err(errors) => errors,
        };

        let Some(config) = fall_back_to_copy(path, &text, &errors.lines()) else {
            return Err(errors.into());
        };
        Ok(Self {
            text,
            file_errors: errors.lines(),
            ..config
        })
    }
}

fn fall_back_to_copy(path: &Path, text: &str, errors: &[String]) -> Option<Config> {
    let copy = read_copy(path, text)?;
    let shared = if has_shared_sections(&parse(path, &copy)) {
        read_shared(
            FILE_NAME,
            &copy,
            &read_local_sections(path, &copy)?.directories,
        )
        .0?
    } else {
        SharedConfig::absent()
    };

    // An error such as bad indentation can make the parser miss a whole section, and that section's
    // defaults could disable authentication or shorten retention. Use the saved copy unless all of
    // the errors are I/O errors.
    let local_text = if are_all_io_errors(errors) {
        text
    } else {
        &copy
    };
    Some(Config {
        shared: Arc::new(shared),
        ..read_local_sections(path, local_text)?
    })
}

/// Parses only the member-specific sections. Returns `None` on any error other than an unreadable
/// file. Environment variables can cause errors even for the saved copy.
fn read_local_sections(path: &Path, text: &str) -> Option<Config> {
    let mut document = parse(path, text);
    let raw = document.read_part::<RawConfig, RawSharedConfig>(&document.root())?;
    let config = validate::validate(raw, SharedConfig::absent(), &mut document);
    are_all_io_errors(&document.into_errors().lines()).then_some(config)
}

/// Returns whether every error is a failure to read a file that the configuration references.
fn are_all_io_errors(errors: &[String]) -> bool {
    let is_io_error =
        |error: &String| error.contains(": failed to read ") || error.contains(": failed to open ");
    errors.iter().all(is_io_error)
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
