//! Reads and parses input files.

use std::path::Path;

use anyhow::{Context as _, anyhow, bail, ensure};
use serde_json::Value;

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
            Ok(Self::Variables(read_variables(path)?))
        } else {
            Ok(Self::Text(read(path)?))
        }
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

/// Fails if a non-empty file contains none of `settings`. In that case, the user probably passed
/// the wrong file, and converting it would yield a configuration that discards all notifications.
pub(super) fn expect_one_of<'a>(
    file: &Value,
    settings: impl IntoIterator<Item = &'a str>,
    tool: &str,
) -> anyhow::Result<()> {
    let entries = file.as_object().into_iter().flatten();
    let keys: Vec<_> = entries.map(|(key, _)| key).collect();

    let mut top_keys = settings
        .into_iter()
        .filter_map(|path| path.split('.').next());
    let has_setting = top_keys.any(|top| keys.iter().any(|key| key.eq_ignore_ascii_case(top)));
    ensure!(
        keys.is_empty() || has_setting,
        "no {tool} settings found; expected a configuration file or Helm values, optionally \
         wrapped in a Secret, ConfigMap or HelmRelease"
    );
    Ok(())
}
