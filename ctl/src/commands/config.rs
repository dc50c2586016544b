//! `config ...`.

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
const IN_USE_TIMEOUT: Duration = Duration::from_secs(45);

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Print the shared sections of aggregator.yaml that the cluster uses.
    Show {
        /// Number of an earlier version.
        #[arg(value_name = "VERSION")]
        number: Option<u64>,
    },
    /// Apply the shared sections of a file to all aggregators.
    Apply {
        /// An aggregator.yaml, or its shared sections; - for standard input.
        file: PathBuf,
        /// Only validate the file and show what would change.
        #[arg(long)]
        dry_run: bool,
    },
    /// List the versions, with their authors and changed keys.
    History,
    /// Apply an earlier version again. The last 10 are stored.
    Rollback {
        /// Number of the version. Default: the one before the current version.
        #[arg(value_name = "VERSION")]
        number: Option<u64>,
        /// Only show what would change.
        #[arg(long)]
        dry_run: bool,
    },
    /// Convert a configuration to a part of aggregator.yaml, or Falco's Helm values to those of
    /// Tiercel, and list what has no equivalent. Secrets are not printed.
    Import(import::ImportArguments),
    /// Report what stays and what changes if Tiercel's Helm chart replaces a release of Falco's
    /// chart. Needs no cluster. Fails if the chart would refuse the values.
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

/// Prints a version of the shared configuration.
async fn show(client: &Client, version: Option<u64>, output: &mut Output) -> anyhow::Result<()> {
    output.document(&get(client, version).await?, |config| lines(&config.text))
}

/// Applies the shared sections of a file to the cluster, or only shows what would change.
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
    post(client, &config, output).await
}

/// Lists the versions.
async fn history(client: &Client, output: &mut Output) -> anyhow::Result<()> {
    output.list(&versions(client).await?, table, "no versions")
}

/// Applies an earlier version again, by default the one before the current version.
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
        text: get(client, Some(version)).await?.text,
        file: format!("version {version}"),
        dry_run,
        base_version: None,
    };
    post(client, &config, output).await
}

async fn get(client: &Client, version: Option<u64>) -> anyhow::Result<Config> {
    let query: Vec<_> = version
        .iter()
        .map(|version| ("version", version.to_string()))
        .collect();
    Ok(client.get(CONFIG, &query).await?)
}

async fn versions(client: &Client) -> anyhow::Result<Vec<ConfigVersion>> {
    let found: ConfigVersions = client.get("/api/v1/config/versions", &[]).await?;
    Ok(found.versions)
}

/// Sends a configuration to the cluster and prints the result: for a dry run, as a diff.
async fn post(client: &Client, config: &NewConfig, output: &mut Output) -> anyhow::Result<()> {
    let before = if config.dry_run {
        get(client, None).await?.text
    } else {
        String::new()
    };
    let change: ConfigChange = client.post(CONFIG, config).await?;
    warn(&change.warnings);
    if !config.dry_run {
        wait_until_in_use(client, change.version).await?;
    }

    output.document(&change, |change| {
        if change.changes.is_empty() {
            vec![format!("no changes, version {} is current", change.version)]
        } else if config.dry_run {
            difference(&before, &change.text)
        } else {
            let keys = change.changes.join(", ");
            vec![format!("applied version {}: {keys}", change.version)]
        }
    })
}

/// Waits until the connected member uses this version of the configuration or a later one, so that
/// the user's next command already sees the change.
pub(super) async fn wait_until_in_use(client: &Client, version: u64) -> anyhow::Result<()> {
    let deadline = Instant::now() + IN_USE_TIMEOUT;
    while get(client, None).await?.active_version < version {
        ensure!(
            Instant::now() < deadline,
            "version {version} was applied, but the member does not use it; see `tiercelctl cluster doctor`"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns the changed lines with some context, as `diff -u`.
fn difference(before: &str, after: &str) -> Vec<String> {
    let difference = TextDiff::from_lines(before, after);
    lines(
        &difference
            .unified_diff()
            .header("current", "new")
            .to_string(),
    )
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
    fn difference_shows_changed_lines() {
        let text = difference("route:\n  receiver: a\n", "route:\n  receiver: b\n").join("\n");
        assert_eq!(
            text,
            "--- current\n+++ new\n@@ -1,2 +1,2 @@\n route:\n-  receiver: a\n+  receiver: b"
        );
    }
}
