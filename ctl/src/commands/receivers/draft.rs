//! Edits the shared configuration for commands such as `receiver add`.

use std::path::Path;

use anyhow::Context as _;
use serde_json::Value;
use tiercel_rest::{Config, ConfigChange, NewConfig};

use crate::client::Client;
use crate::commands::config::{CONFIG, ensure_owned_by_api, wait_until_active};
use crate::output::{warn, yaml};

/// A working copy of the shared configuration.
pub(crate) struct Draft {
    pub(crate) config: Value,
    base: Config,
}

impl Draft {
    /// Creates a draft from the current version.
    ///
    /// # Errors
    /// Fails if a file owns the shared configuration.
    pub(crate) async fn fetch(client: &Client) -> anyhow::Result<Self> {
        let base: Config = client.get(CONFIG, &[]).await?;
        ensure_owned_by_api(&base)?;

        Ok(Self {
            config: parse(&base.text)?,
            base,
        })
    }

    /// Returns the directory that holds the uploaded secrets on each member.
    pub(super) fn secrets_directory(&self) -> &Path {
        Path::new(&self.base.secrets_directory)
    }

    /// Returns whether applying the draft would create a version.
    pub(super) fn is_changed(&self) -> bool {
        parse(&self.base.text).ok().as_ref() != Some(&self.config)
    }

    /// Applies the draft and waits until it is active on the member that the client is connected
    /// to. Returns the new version number.
    ///
    /// # Errors
    /// Fails if the draft is invalid or the configuration was modified concurrently.
    pub(crate) async fn apply(self, client: &Client) -> anyhow::Result<u64> {
        let Config { version, text, .. } = self.base;
        let request = NewConfig {
            text: yaml(&self.config)?,
            file: "the new configuration".to_owned(),
            dry_run: false,
            base_version: Some(version),
        };
        let change: ConfigChange = client.post(CONFIG, &request).await?;
        warn(&change.warnings);

        if text.starts_with('#') || text.contains("\n#") || text.contains(" # ") {
            warn(&[format!(
                "comments in the configuration were not preserved; run `tiercelctl config show \
                 {version}` to see them"
            )]);
        }
        wait_until_active(client, change.version).await?;
        Ok(change.version)
    }
}

/// Parses YAML the same way as the aggregator, so that values keep their meaning.
pub(super) fn parse(text: &str) -> anyhow::Result<Value> {
    let documents = tiercel_config::yaml::parse(text).ok().unwrap_or_default();
    let document = documents.first().context("expected valid YAML")?;
    Ok(document.to_json())
}

/// Returns a list's items, or an empty vector if the value isn't a list.
pub(super) fn items(list: Value) -> Vec<Value> {
    serde_json::from_value(list).unwrap_or_default()
}
