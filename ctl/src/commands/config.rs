//! The `config` commands.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use clap::Subcommand;
use similar::TextDiff;
use tiercel_rest::{Config, ConfigChange, ConfigVersion, ConfigVersions, NewConfig};

use crate::client::{Client, Connection};
use crate::import;
use crate::output::{Output, lines, optional, warn};
use crate::table::Table;

pub(super) const CONFIG: &str = "/api/v1/config";

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(45);

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Print the aggregator.yaml sections that all members share.
    Show {
        /// Version to show [default: the current version].
        #[arg(value_name = "VERSION")]
        number: Option<u64>,
    },
    /// Apply the shared sections of a configuration file to all members.
    Apply {
        /// A complete aggregator.yaml file or just its shared sections. Use - for standard input.
        file: PathBuf,
        /// Validate the file and show the changes without applying them.
        #[arg(long)]
        dry_run: bool,
    },
    /// List configuration versions with their authors and changed keys.
    History,
    /// Roll back to an earlier version. The last 10 versions are kept.
    Rollback {
        /// Version to restore [default: the previous version].
        #[arg(value_name = "VERSION")]
        number: Option<u64>,
        /// Show the changes without applying them.
        #[arg(long)]
        dry_run: bool,
    },
    /// Convert another tool's configuration to aggregator.yaml sections, or Falco Helm values to
    /// Tiercel values, and list unsupported settings. Secrets are not printed.
    Import(import::ImportArguments),
    /// Preview what would change if the Tiercel Helm chart replaced a Falco release. Works offline,
    /// and fails if the chart would reject the values.
    Preview(import::PreviewArguments),
}

pub(crate) async fn run(
    connection: &Connection,
    command: &ConfigCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    let client = || Client::new(connection);
    match command {
        ConfigCommand::Show { number } => show(&client()?, *number, output).await,
        ConfigCommand::Apply { file, dry_run } => apply(&client()?, file, *dry_run, output).await,
        ConfigCommand::History => history(&client()?, output).await,
        ConfigCommand::Rollback { number, dry_run } => {
            rollback(&client()?, *number, *dry_run, output).await
        }
        ConfigCommand::Import(arguments) => import::run(arguments, output),
        ConfigCommand::Preview(arguments) => import::preview(arguments, output),
    }
}

async fn show(client: &Client, version: Option<u64>, output: &mut Output) -> anyhow::Result<()> {
    output.document(&fetch(client, version).await?, |config| lines(&config.text))
}

async fn apply(
    client: &Client,
    file: &Path,
    dry_run: bool,
    output: &mut Output,
) -> anyhow::Result<()> {
    let config = NewConfig {
        text: import::read(file)?,
        file: file.display().to_string(),
        dry_run,
        base_version: None,
    };
    submit(client, &config, output).await
}

async fn history(client: &Client, output: &mut Output) -> anyhow::Result<()> {
    output.list(&versions(client).await?, table, "no versions")
}

/// Reapplies an earlier version, defaulting to the previous one.
async fn rollback(
    client: &Client,
    version: Option<u64>,
    dry_run: bool,
    output: &mut Output,
) -> anyhow::Result<()> {
    let version = match version {
        Some(version) => version,
        None => {
            let latest_first = versions(client).await?;
            let previous = latest_first.get(1).context("there is no earlier version")?;
            previous.version
        }
    };

    let config = NewConfig {
        text: fetch(client, Some(version)).await?.text,
        file: format!("version {version}"),
        dry_run,
        base_version: None,
    };
    submit(client, &config, output).await
}

async fn fetch(client: &Client, version: Option<u64>) -> anyhow::Result<Config> {
    let query: Vec<_> = version
        .iter()
        .map(|version| ("version", version.to_string()))
        .collect();
    Ok(client.get(CONFIG, &query).await?)
}

async fn versions(client: &Client) -> anyhow::Result<Vec<ConfigVersion>> {
    let response: ConfigVersions = client.get("/api/v1/config/versions", &[]).await?;
    Ok(response.versions)
}

/// Submits a configuration and prints the result, or a diff for a dry run.
async fn submit(client: &Client, config: &NewConfig, output: &mut Output) -> anyhow::Result<()> {
    let before = if config.dry_run {
        fetch(client, None).await?.text
    } else {
        String::new()
    };
    let change: ConfigChange = client.post(CONFIG, config).await?;
    warn(&change.warnings);
    if !config.dry_run {
        wait_until_active(client, change.version).await?;
    }

    output.document(&change, |change| {
        if change.changes.is_empty() {
            vec![format!("no changes; version {} is current", change.version)]
        } else if config.dry_run {
            unified_diff(&before, &change.text)
        } else {
            let keys = change.changes.join(", ");
            vec![format!("applied version {}: {keys}", change.version)]
        }
    })
}

/// Waits until the member that the client is connected to has activated `version` or a later
/// version, so that the user's next command sees the change.
pub(super) async fn wait_until_active(client: &Client, version: u64) -> anyhow::Result<()> {
    let deadline = Instant::now() + ACTIVATION_TIMEOUT;
    while fetch(client, None).await?.active_version < version {
        ensure!(
            Instant::now() < deadline,
            "version {version} was applied, but is not active on the connected member; run \
             `tiercelctl cluster doctor`"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn unified_diff(before: &str, after: &str) -> Vec<String> {
    let diff = TextDiff::from_lines(before, after);
    lines(&diff.unified_diff().header("current", "new").to_string())
}

fn table(versions: &[ConfigVersion]) -> Table {
    let mut table = Table::new(&["VERSION", "APPLIED AT", "AUTHOR", "CHANGES"]);
    for version in versions {
        let changes = optional(Some(&version.changes).filter(|changes| !changes.is_empty()));
        table.row(&[
            &version.version.to_string(),
            &version.at,
            &version.author,
            &changes,
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn diff_shows_changed_lines() {
        let text = unified_diff("route:\n  receiver: a\n", "route:\n  receiver: b\n").join("\n");
        assert_eq!(
            text,
            "--- current\n+++ new\n@@ -1,2 +1,2 @@\n route:\n-  receiver: a\n+  receiver: b"
        );
    }
}
