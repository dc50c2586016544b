//! An edit of the shared configuration, for `receiver add` and `receiver remove`.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use tiercel_rest::{Config, ConfigChange, NewConfig};

use crate::client::Client;
use crate::commands::config::{CONFIG, wait_until_in_use};
use crate::output::{warn, yaml};

/// The next version of the shared configuration, while a command changes it.
pub(super) struct Draft {
    pub(super) config: Value,
    previous: Config,
}

impl Draft {
    /// Begins with the current version.
    ///
    /// # Errors
    /// If the members have the shared configuration in their files, which an edit would outdate.
    pub(super) async fn read(client: &Client) -> anyhow::Result<Self> {
        let previous: Config = client.get(CONFIG, &[]).await?;
        ensure!(
            !previous.from_files,
            "the routes and receivers of this cluster are in the aggregator.yaml of its members, or in \
             the values of the chart\nhint: change the receiver and its route there, or remove the shared \
             sections from these files to manage them with tiercelctl"
        );

        Ok(Self {
            config: parse(&previous.text)?,
            previous,
        })
    }

    /// Applies the draft, and waits until the connected member uses it. Returns the number of the
    /// new version.
    ///
    /// # Errors
    /// If the draft is invalid, or if somebody else has applied a version since it was read.
    pub(super) async fn apply(self, client: &Client) -> anyhow::Result<u64> {
        let Config { version, text, .. } = self.previous;
        let new = NewConfig {
            text: yaml(&self.config)?,
            file: "the new configuration".to_owned(),
            dry_run: false,
            base_version: Some(version),
        };
        let change: ConfigChange = client.post(CONFIG, &new).await?;
        warn(&change.warnings);

        if text.starts_with('#') || text.contains("\n#") || text.contains(" # ") {
            warn(&[format!(
                "the comments of the configuration are lost; `tiercelctl config show {version}` has them"
            )]);
        }
        wait_until_in_use(client, change.version).await?;
        Ok(change.version)
    }
}

/// Reads YAML as the aggregator does, so that no value changes its meaning.
pub(super) fn parse(text: &str) -> anyhow::Result<Value> {
    let documents = tiercel_config::yaml::parse(text).ok().unwrap_or_default();
    let document = documents.first().context("expected valid YAML")?;
    Ok(document.to_json())
}

/// Returns the items of a list, or none if the key is missing.
pub(super) fn items(list: Value) -> Vec<Value> {
    serde_json::from_value(list).unwrap_or_default()
}
