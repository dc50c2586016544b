//! Reads and parses input files.

use std::path::Path;

use anyhow::{Context as _, anyhow, bail, ensure};
use serde_json::Value;

use super::wrappers;

/// Environment variables as name-value pairs.
pub(super) type Variables = Vec<(String, String)>;

/// The configuration to import.
#[derive(Debug)]
pub(super) enum Input {
    Text(String),
    Variables(Variables),
}

impl Input {
    /// Reads a file as text, or a directory as environment variables.
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        if path.is_dir() {
            return Ok(Self::Variables(read_variables(path)?));
        }

        let text = read(path)?;
        wrappers::reject(&text, path)?;
        Ok(Self::Text(text))
    }
}

/// Reads a directory with one file per variable, such as a mounted Kubernetes Secret.
pub(super) fn read_variables(directory: &Path) -> anyhow::Result<Variables> {
    let context = || format!("failed to read {}", directory.display());
    let mut variables = Vec::new();
    for entry in std::fs::read_dir(directory).with_context(context)? {
        let entry = entry.with_context(context)?;
        // Hidden entries, such as `..data`, belong to the kubelet.
        if let Some(name) = entry.file_name().to_str()
            && !name.starts_with('.')
        {
            variables.push((name.to_owned(), read(&entry.path())?));
        }
    }
    Ok(variables)
}

/// Reads a file, or standard input if the path is `-`.
pub(crate) fn read(file: &Path) -> anyhow::Result<String> {
    if file.as_os_str() == "-" {
        return std::io::read_to_string(std::io::stdin().lock())
            .context("failed to read standard input");
    }
    std::fs::read_to_string(file).with_context(|| format!("failed to read {}", file.display()))
}

/// Parses a single YAML document, which must be a mapping.
pub(super) fn parse(text: &str) -> anyhow::Result<Value> {
    let documents = tiercel_config::yaml::parse(text).map_err(|error| anyhow!(error.message))?;
    let [document] = &documents[..] else {
        bail!("expected one YAML document, found {}", documents.len())
    };

    let document = document.to_json();
    ensure!(document.is_object(), "expected a YAML mapping");
    Ok(document)
}
