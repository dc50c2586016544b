//! Reads the rule files for a bundle from local files, directories, ConfigMap manifests and OCI
//! artifacts.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::Args;
use tiercel_config::sigma;
use tiercel_config::yaml::{self, Node};
use tiercel_http_client::read_secret;
use tiercel_oci::{Reference, Registry, is_rule_file};
use tiercel_proto::v1::BundleFile;

use crate::import;
use crate::output::message;

#[derive(Debug, Args)]
#[command(next_help_heading = "Registry options for oci:// sources")]
pub(super) struct RegistryArguments {
    /// Username.
    #[arg(long, requires = "registry_password_file", value_name = "NAME")]
    registry_user: Option<String>,

    /// File containing the password or access token.
    #[arg(long, requires = "registry_user", value_name = "FILE")]
    registry_password_file: Option<PathBuf>,

    /// CA certificates to trust instead of the system roots (PEM).
    #[arg(long, value_name = "FILE")]
    registry_ca: Option<PathBuf>,
}

/// One source's file contents, keyed by filename. Files load in key order.
type Files = BTreeMap<String, String>;

/// Reads the rule files from each source, in order.
pub(super) async fn read(
    sources: &[String],
    registry: &RegistryArguments,
) -> anyhow::Result<Vec<BundleFile>> {
    let mut all = Vec::new();
    for source in sources {
        let files = read_source(source, registry).await?;
        ensure!(
            !files.is_empty(),
            "{source} contains no files named *.yaml or *.yml"
        );
        for (name, text) in files {
            all.push(BundleFile { name, text });
        }
    }
    Ok(all)
}

/// Reads an artifact, directory or file. An existing path takes precedence over an artifact with
/// the same name.
async fn read_source(source: &str, registry: &RegistryArguments) -> anyhow::Result<Files> {
    let path = Path::new(source);
    let is_official = is_official(source);
    let is_remote = (is_official || source.starts_with("oci://")) && !path.exists();
    if is_remote && let Some(reference) = Reference::parse(source, None) {
        // Never use the user's registry password or CA with Falco's official registry.
        let registry = (!is_official).then_some(registry);
        return pull(&reference, registry)
            .await
            .with_context(|| format!("failed to pull {source}"));
    }

    if path.is_dir() {
        read_directory(path).with_context(|| format!("failed to read {source}"))
    } else {
        read_file(path)
    }
}

async fn pull(
    reference: &Reference,
    arguments: Option<&RegistryArguments>,
) -> anyhow::Result<Files> {
    let mut registry = Registry::default();
    if let Some(arguments) = arguments {
        let password_file = arguments.registry_password_file.as_deref();
        let password = password_file.map(read_secret).transpose()?;
        registry.credentials = arguments.registry_user.clone().zip(password);
        registry.ca_file = arguments.registry_ca.clone();
    }

    let artifact = tiercel_oci::pull(reference, &registry).await?;
    message(&format!("pulled {}", artifact.digest));
    Ok(artifact.files)
}

/// Returns whether `source` is the short name of an official Falco artifact, such as
/// `falco-rules:5`, rather than a path.
fn is_official(source: &str) -> bool {
    !source.contains('/') && source.contains([':', '@'])
}

/// Reads the rule files in a directory, and the Sigma files in its subdirectories.
fn read_directory(directory: &Path) -> anyhow::Result<Files> {
    let mut files = Files::new();
    for path in sigma::list_files(directory)? {
        let name = path.strip_prefix(directory)?.to_string_lossy().into_owned();
        if !is_rule_file(&path.file_name().unwrap_or_default().to_string_lossy()) {
            continue;
        }

        let text = import::read(&path)?;
        let is_in_subdirectory = name.contains('/');
        if !is_in_subdirectory || sigma::is_file(&text) {
            files.insert(name, text);
        }
    }
    Ok(files)
}

/// Reads a rule file or a ConfigMap manifest.
fn read_file(path: &Path) -> anyhow::Result<Files> {
    let text = import::read(path)?;

    // Syntax errors are ignored here, because the aggregator reports them.
    let documents = yaml::parse(&text).unwrap_or_default();
    if let [manifest] = &documents[..]
        && manifest.get("kind").and_then(Node::scalar) == Some("ConfigMap")
    {
        return Ok(config_map_files(manifest));
    }

    // Empty input often means that an earlier command in the pipeline failed.
    ensure!(!text.trim().is_empty(), "{} is empty", path.display());
    let name = path
        .file_name()
        .filter(|name| *name != "-")
        .unwrap_or("rules.yaml".as_ref());
    Ok([(name.to_string_lossy().into_owned(), text)].into())
}

/// Returns the rule files in a ConfigMap's `data`.
fn config_map_files(manifest: &Node) -> Files {
    let mut files = Files::new();
    for (name, text) in manifest.get("data").map(Node::entries).unwrap_or_default() {
        if let Some(name) = name.scalar()
            && let Some(text) = text.scalar()
            && is_rule_file(name)
        {
            files.insert(name.to_owned(), text.to_owned());
        }
    }
    files
}

#[cfg(test)]
mod tests {
    #[test]
    fn short_names_have_a_version_and_no_directory() {
        let sources = [
            "falco-rules:5",
            "falco-rules@sha256:1f",
            "falco-rules",
            "rules/a:1",
        ];
        assert_eq!(sources.map(super::is_official), [true, true, false, false]);
    }
}
