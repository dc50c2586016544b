//! Lets a node start in spite of an invalid configuration file. A running node keeps working when
//! its file becomes invalid, so a mistake can go unnoticed. If the members then failed to restart,
//! that one mistake would cost the quorum.
//!
//! The node keeps a copy of its last valid file in `data_dir`. A node without that copy has never
//! run, and refuses an invalid file.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use serde::Deserialize;
use tiercel_config::{Document, environment};
use tiercel_disk::{Durability, write_atomically};

use crate::raw::{RawConfig, RawSharedConfig};
use crate::{
    Config, DEFAULT_DATA_DIR, SharedConfig, VARIABLE_PREFIX, has_shared_sections, read_shared,
    validate,
};

const FILE_NAME: &str = "last-valid.yaml";

/// The one key that is needed to find the copy.
#[derive(Deserialize)]
struct Location {
    data_dir: Option<PathBuf>,
}

impl Config {
    /// Like [`Self::load`], but if the file has errors and the node has run before, returns the
    /// configuration of the last valid file, with the errors in [`Self::file_errors`]. If the only
    /// errors are about unreadable files, the node's own sections are taken from the present file.
    pub fn load_for_start(path: &Path) -> anyhow::Result<Self> {
        let text = fs::read_to_string(path)
            .with_context(|| format!("failed to read configuration {}", path.display()))?;
        let errors = match Self::parse(path, &text, environment()) {
            Ok(config) => return Ok(config),
            Err(errors) => errors,
        };

        let Some(config) = combine_with_copy(path, &text, &errors.lines()) else {
            return Err(errors.into());
        };
        Ok(Self {
            text,
            file_errors: errors.lines(),
            ..config
        })
    }
}

fn combine_with_copy(path: &Path, text: &str, errors: &[String]) -> Option<Config> {
    let copy = read_copy(path, text)?;
    let shared = if has_shared_sections(&parse(path, &copy)) {
        read_shared(FILE_NAME, &copy).0?
    } else {
        SharedConfig::absent()
    };

    // The present text is used only if all its errors are about unreadable files. Any other error,
    // such as a wrong indentation, can hide a section. The default of that section could turn
    // authentication off, or shorten the retention.
    let own_text = if are_about_files(errors) { text } else { &copy };
    Some(Config {
        shared: Arc::new(shared),
        ..read_own_sections(path, own_text)?
    })
}

/// Reads the sections of one node. The result has no shared sections. Returns
/// `None` for errors that are not about files, which environment variables can cause even in the copy.
fn read_own_sections(path: &Path, text: &str) -> Option<Config> {
    let mut document = parse(path, text);
    let raw = document.read_part::<RawConfig, RawSharedConfig>(&document.root())?;
    let config = validate::validate(raw, SharedConfig::absent(), &mut document);
    are_about_files(&document.into_errors().lines()).then_some(config)
}

/// Returns whether each error only says that a file which the configuration names is unreadable.
fn are_about_files(errors: &[String]) -> bool {
    let is_about_file =
        |error: &String| error.contains(": failed to read ") || error.contains(": failed to open ");
    errors.iter().all(is_about_file)
}

fn parse(path: &Path, text: &str) -> Document {
    let file = path.display().to_string();
    Document::parse(&file, text, VARIABLE_PREFIX, environment())
}

/// Returns the last valid text of the file at `path`, whose present text is `text`.
fn read_copy(path: &Path, text: &str) -> Option<String> {
    // The copy is in `data_dir`. If a syntax error makes the whole text unreadable, the line with
    // the key `data_dir` is parsed alone.
    let line = text.lines().find(|line| line.starts_with("data_dir:"));
    let data_dir = [text, line.unwrap_or("{}")].into_iter().find_map(|text| {
        let mut document = parse(path, text);
        document.read::<Location>(&document.root())?.data_dir
    });

    let data_dir = data_dir.unwrap_or_else(|| DEFAULT_DATA_DIR.into());
    let copy = fs::read_to_string(data_dir.join(FILE_NAME)).ok()?;
    copy.strip_prefix(&heading(path)).map(str::to_owned)
}

/// Returns the first line of the copy, which has the path of the configuration file. So an invalid
/// file at another path cannot start this node from the copy by mistake.
fn heading(path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    format!("# The last valid version of {}\n", path.display())
}

/// Keeps a valid text of the file at `path`. Only the owner can read the copy, because the text may
/// contain secrets.
pub(crate) fn keep(path: &Path, text: &str, data_dir: &Path) {
    let copy = data_dir.join(FILE_NAME);

    let content = heading(path) + text;
    if let Err(error) = write_atomically(&copy, content.as_bytes(), Durability::Synced) {
        tracing::warn!(%error, file = %copy.display(), "failed to keep a copy of the configuration");
    }
}
