//! Reads the files of a bundle from directories, ConfigMaps and OCI artifacts.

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
#[command(next_help_heading = "Registry of all oci:// sources")]
pub(super) struct RegistryArguments {
    /// User name.
    #[arg(long, requires = "registry_password_file", value_name = "NAME")]
    registry_user: Option<String>,

    /// File with the password or access token.
    #[arg(long, requires = "registry_user", value_name = "FILE")]
    registry_password_file: Option<PathBuf>,

    /// CA certificates to trust instead of those of the system (PEM).
    #[arg(long, value_name = "FILE")]
    registry_ca: Option<PathBuf>,
}

/// The texts of one source by file name, which is the order of loading.
type Files = BTreeMap<String, String>;

/// Returns the rule files of the sources, in their order.
pub(super) async fn read(
    sources: &[String],
    registry: &RegistryArguments,
) -> anyhow::Result<Vec<BundleFile>> {
    let mut all = Vec::new();
    for source in sources {
        let path = Path::new(source);
        let is_official = is_official(source);
        let is_remote = (is_official || source.starts_with("oci://")) && !path.exists();
        let files = match Reference::parse(source, None).filter(|_| is_remote) {
            Some(reference) => {
                // The password and the CA are those of another registry.
                let registry = (!is_official).then_some(registry);
                pull(&reference, registry)
                    .await
                    .with_context(|| format!("failed to pull {source}"))?
            }
            None if path.is_dir() => {
                read_directory(path).with_context(|| format!("failed to read {source}"))?
            }
            None => read_file(path)?,
        };
        ensure!(
            !files.is_empty(),
            "{source} contains no files named *.yaml or *.yml"
        );
        all.extend(
            files
                .into_iter()
                .map(|(name, text)| BundleFile { name, text }),
        );
    }
    Ok(all)
}

async fn pull(
    reference: &Reference,
    arguments: Option<&RegistryArguments>,
) -> anyhow::Result<Files> {
    let mut registry = Registry::default();
    if let Some(RegistryArguments {
        registry_user,
        registry_password_file,
        registry_ca,
    }) = arguments
    {
        let password = registry_password_file
            .as_deref()
            .map(read_secret)
            .transpose()
            .map_err(anyhow::Error::msg)?;
        (registry.credentials, registry.ca_file) =
            (registry_user.clone().zip(password), registry_ca.clone());
    }
    let artifact = tiercel_oci::pull(reference, &registry).await?;
    message(&format!("pulled {}", artifact.digest));
    Ok(artifact.files)
}

/// Returns whether a text is a short name of the Falco project, such as `falco-rules:5`, and not a path.
fn is_official(source: &str) -> bool {
    !source.contains('/') && source.contains([':', '@'])
}

/// Takes only Sigma files from subdirectories.
fn read_directory(directory: &Path) -> anyhow::Result<Files> {
    let mut files = Files::new();
    for path in sigma::find(directory)? {
        let name = path.strip_prefix(directory)?.to_string_lossy().into_owned();
        if is_rule_file(&path.file_name().unwrap_or_default().to_string_lossy()) {
            let text = import::read(&path)?;
            files.extend((!name.contains('/') || sigma::is_file(&text)).then_some((name, text)));
        }
    }
    Ok(files)
}

/// Reads a rule file, or the manifest of a ConfigMap.
fn read_file(path: &Path) -> anyhow::Result<Files> {
    let text = import::read(path)?;
    // The aggregator reports syntax errors.
    let documents = yaml::parse(&text).unwrap_or_default();
    if let [manifest] = &documents[..]
        && manifest.get("kind").and_then(Node::scalar) == Some("ConfigMap")
    {
        let data = manifest
            .get("data")
            .map(Node::entries)
            .unwrap_or_default()
            .iter();
        let files = data.filter_map(|(name, text)| {
            Some((name.scalar()?.to_owned(), text.scalar()?.to_owned()))
        });
        return Ok(files.filter(|(name, _)| is_rule_file(name)).collect());
    }
    // The command before a pipe may have failed.
    ensure!(!text.trim().is_empty(), "{} is empty", path.display());
    let name = path
        .file_name()
        .filter(|name| *name != "-")
        .unwrap_or("rules.yaml".as_ref());
    Ok([(name.to_string_lossy().into_owned(), text)].into())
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
