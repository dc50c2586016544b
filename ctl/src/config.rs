//! `config show`, `diff`, `apply`, `history` and `rollback`.

use std::path::Path;

use anyhow::Context as _;
use similar::TextDiff;
use tiercel_rest::{Config, ConfigChange, ConfigVersion, ConfigVersions, NewConfig};

use crate::client::Client;
use crate::import;
use crate::output::{Output, lines, optional, warn};
use crate::table::Table;

const CONFIG: &str = "/api/v1/config";

/// Prints a version of the shared configuration.
pub(crate) async fn show(client: &Client, version: Option<u64>, output: &mut Output) -> anyhow::Result<()> {
    output.document(&get(client, version).await?, |config| lines(&config.text))
}

/// Applies the shared sections of a file to the cluster, or only shows what would change.
pub(crate) async fn apply(client: &Client, file: &Path, dry_run: bool, output: &mut Output) -> anyhow::Result<()> {
    post(client, import::read(file)?, file.display().to_string(), dry_run, output).await
}

/// Lists the versions.
pub(crate) async fn history(client: &Client, output: &mut Output) -> anyhow::Result<()> {
    output.list(&versions(client).await?, table, "no versions")
}

/// Applies an earlier version again, by default the one before the current version.
pub(crate) async fn rollback(
    client: &Client,
    version: Option<u64>,
    dry_run: bool,
    output: &mut Output,
) -> anyhow::Result<()> {
    let version = match version {
        Some(version) => version,
        None => versions(client).await?.get(1).context("there is no earlier version")?.version,
    };
    let config = get(client, Some(version)).await?;
    post(client, config.text, format!("version {version}"), dry_run, output).await
}

async fn get(client: &Client, version: Option<u64>) -> anyhow::Result<Config> {
    let query: Vec<_> = version.iter().map(|version| ("version", version.to_string())).collect();
    Ok(client.get(CONFIG, &query).await?)
}

async fn versions(client: &Client) -> anyhow::Result<Vec<ConfigVersion>> {
    let found: ConfigVersions = client.get("/api/v1/config/versions", &[]).await?;
    Ok(found.versions)
}

async fn post(client: &Client, text: String, file: String, dry_run: bool, output: &mut Output) -> anyhow::Result<()> {
    let before = if dry_run { get(client, None).await?.text } else { String::new() };
    let change: ConfigChange = client.post(CONFIG, &NewConfig { text, file, dry_run }).await?;
    warn(&change.warnings);
    output.document(&change, |change| match dry_run {
        _ if change.changes.is_empty() => vec![format!("no changes, version {} is current", change.version)],
        true => difference(&before, &change.text),
        false => vec![format!("applied version {}: {}", change.version, change.changes.join(", "))],
    })
}

/// Returns the changed lines with some context, as `diff -u`.
fn difference(before: &str, after: &str) -> Vec<String> {
    let difference = TextDiff::from_lines(before, after);
    lines(&difference.unified_diff().header("current", "new").to_string())
}

fn table(versions: &[ConfigVersion]) -> Table {
    let mut table = Table::new(&["VERSION", "APPLIED AT", "AUTHOR", "CHANGES"]);
    for version in versions {
        let changes = optional(Some(&version.changes).filter(|changes| !changes.is_empty()));
        table.row(&[&version.version.to_string(), &version.at, &version.author, &changes]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn difference_shows_changed_lines() {
        let text = difference("route:\n  receiver: a\n", "route:\n  receiver: b\n").join("\n");
        assert_eq!(text, "--- current\n+++ new\n@@ -1,2 +1,2 @@\n route:\n-  receiver: a\n+  receiver: b");
    }
}
