//! The `config` commands.

use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use clap::{Args, Subcommand, ValueEnum};
use similar::TextDiff;
use tiercel_rest::{
    Config, ConfigChange, ConfigOwner, ConfigVersion, ConfigVersions, FILE_OWNER_HINT, NewConfig,
    NewConfigOwner, NewSecret, Secret, StoredSecret,
};

use crate::client::{Client, Connection};
use crate::import;
use crate::output::{Output, lines, message, optional, warn};
use crate::table::Table;

pub(super) const CONFIG: &str = "/api/v1/config";

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(45);

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Print the configuration that all members share.
    Show {
        /// Version to show [default: the current version].
        #[arg(value_name = "VERSION")]
        number: Option<u64>,
    },
    /// Replace the shared configuration. Fails if the file's `version` is no longer current.
    Apply {
        /// The complete shared configuration, as printed by `config show`. Use - for standard input.
        file: PathBuf,
        #[command(flatten)]
        review: Review,
    },
    /// List configuration versions with their authors and changed keys.
    History,
    /// Roll back to an earlier version. The last 10 versions are kept.
    Rollback {
        /// Version to restore [default: the previous version].
        #[arg(value_name = "VERSION")]
        number: Option<u64>,
        #[command(flatten)]
        review: Review,
    },
    /// Show or change the shared configuration's owner.
    Owner {
        /// The new owner [default: show the current owner].
        owner: Option<Owner>,
        #[command(flatten)]
        review: Review,
    },
    /// Store or rotate a secret, and print the path to use in a key such as client_secret_file.
    /// Prompts for the secret, or reads it from standard input.
    AddSecret {
        /// Name of the secret's file; can contain letters, digits, - and _.
        name: String,
    },
    /// Convert another tool's configuration to a shared configuration, or Falco Helm values to
    /// Tiercel values, and list unsupported settings. Secrets are not printed.
    Import(import::ImportArguments),
    /// Preview what would change if the Tiercel Helm chart replaced a Falco release. Works offline,
    /// and fails if the chart would reject the values.
    Preview(import::PreviewArguments),
}

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Review {
    /// Validate and show the changes without applying them.
    #[arg(long)]
    dry_run: bool,
    /// Don't ask for confirmation if the change removes something, such as a receiver or its alerts.
    #[arg(long, short)]
    yes: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Owner {
    /// Manage the configuration with tiercelctl.
    Api,
    /// Replace the configuration with the connected member's cluster.config_file, and follow that
    /// file from now on.
    File,
}

/// A change to the shared configuration.
enum Edit {
    Replace { file: String, text: String },
    SetOwner(Owner),
}

impl Edit {
    async fn send(
        &self,
        client: &Client,
        dry_run: bool,
        base_version: Option<u64>,
    ) -> anyhow::Result<ConfigChange> {
        match self {
            Self::Replace { file, text } => {
                let request = NewConfig {
                    text: text.clone(),
                    file: file.clone(),
                    dry_run,
                    base_version,
                };
                Ok(client.post(CONFIG, &request).await?)
            }
            Self::SetOwner(owner) => {
                let owner = match owner {
                    Owner::Api => ConfigOwner::Api,
                    Owner::File => ConfigOwner::File,
                };
                let request = NewConfigOwner {
                    owner,
                    dry_run,
                    base_version,
                };
                Ok(client.post("/api/v1/config/owner", &request).await?)
            }
        }
    }
}

pub(crate) async fn run(
    connection: &Connection,
    command: &ConfigCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    let client = || Client::new(connection);
    match command {
        ConfigCommand::Show { number } => show(&client()?, *number, output).await,
        ConfigCommand::Apply { file, review } => apply(&client()?, file, *review, output).await,
        ConfigCommand::History => history(&client()?, output).await,
        ConfigCommand::Rollback { number, review } => {
            rollback(&client()?, *number, *review, output).await
        }
        ConfigCommand::Owner { owner, review } => match owner {
            Some(owner) => submit(&client()?, &Edit::SetOwner(*owner), *review, output).await,
            None => show_owner(&client()?, output).await,
        },
        ConfigCommand::AddSecret { name } => {
            let stored = store_secret(&client()?, name, read_secret("secret")?).await?;
            if !stored.changed {
                message(&format!("already stored: secret `{name}` has this value"));
            }
            output.document(&stored, |stored| lines(&stored.file))
        }
        ConfigCommand::Import(arguments) => import::run(arguments, output),
        ConfigCommand::Preview(arguments) => import::preview(arguments, output),
    }
}

async fn show(client: &Client, version: Option<u64>, output: &mut Output) -> anyhow::Result<()> {
    output.document(&fetch(client, version).await?, |config| {
        lines(&format!("version: {}\n{}", config.version, config.text))
    })
}

async fn show_owner(client: &Client, output: &mut Output) -> anyhow::Result<()> {
    let file = fetch(client, None).await?.owner_file;
    let text = file
        .as_ref()
        .map_or_else(|| "api".to_owned(), |file| format!("file {file}"));
    output.document(&serde_json::json!({ "owner_file": file }), |_| lines(&text))
}

async fn apply(
    client: &Client,
    file: &Path,
    review: Review,
    output: &mut Output,
) -> anyhow::Result<()> {
    let edit = Edit::Replace {
        text: import::read(file)?,
        file: file.display().to_string(),
    };
    submit(client, &edit, review, output).await
}

async fn history(client: &Client, output: &mut Output) -> anyhow::Result<()> {
    output.list(&versions(client).await?, table, "no versions")
}

/// Reapplies an earlier version, defaulting to the previous one.
async fn rollback(
    client: &Client,
    version: Option<u64>,
    review: Review,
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

    let edit = Edit::Replace {
        text: fetch(client, Some(version)).await?.text,
        file: format!("version {version}"),
    };
    message("note: secrets keep their current values; rotate one with `config add-secret`");
    submit(client, &edit, review, output).await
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

/// Previews an edit and, unless this is a dry run, applies it to the previewed version.
async fn submit(
    client: &Client,
    edit: &Edit,
    review: Review,
    output: &mut Output,
) -> anyhow::Result<()> {
    let dry_run = true;
    let preview = edit.send(client, dry_run, None).await?;
    let base = fetch(client, Some(preview.version)).await?;
    warn(&preview.warnings);

    if review.dry_run {
        return output.document(&preview, |preview| describe(&base, preview));
    }
    if matches!(edit, Edit::Replace { .. }) {
        ensure_owned_by_api(&base)?;
    }
    if preview.needs_review && !preview.changes.is_empty() {
        message(&describe(&base, &preview).join("\n"));
        if !preview.removals.is_empty() && !review.yes {
            confirm(&preview.removals)?;
        }
    }

    let change = edit
        .send(client, review.dry_run, Some(base.version))
        .await?;
    wait_until_active(client, change.version).await?;

    output.document(&change, |change| {
        if change.changes.is_empty() {
            return describe(&base, change);
        }
        let keys = change.changes.join(", ");
        vec![format!("applied version {}: {keys}", change.version)]
    })
}

/// Returns a diff, followed by a summary.
fn describe(base: &Config, change: &ConfigChange) -> Vec<String> {
    if change.changes.is_empty() {
        return vec![format!(
            "already applied: version {} is current",
            change.version
        )];
    }

    let mut lines = unified_diff(&base.text, &change.text);
    lines.push(format!("changes: {}", change.changes.join(", ")));
    lines.extend(
        change
            .removals
            .iter()
            .map(|removal| format!("removes {removal}")),
    );
    lines
}

fn confirm(removals: &[String]) -> anyhow::Result<()> {
    ensure!(
        io::stdin().is_terminal(),
        "this change would remove {}\nhint: nothing was changed; to confirm, add --yes",
        removals.join(", ")
    );

    crate::output::confirm("Apply this change?")
}

/// Fails before the user confirms a change or uploads a secret that the cluster wouldn't use.
pub(super) fn ensure_owned_by_api(config: &Config) -> anyhow::Result<()> {
    if let Some(file) = &config.owner_file {
        bail!("the shared configuration is owned by the file {file}\nhint: {FILE_OWNER_HINT}");
    }
    Ok(())
}

pub(super) fn read_secret(key: &str) -> anyhow::Result<Secret> {
    let text = if io::stdin().is_terminal() {
        rpassword::prompt_password(format!("{key} (input hidden): "))
    } else {
        io::read_to_string(io::stdin())
    };
    let text = text.context("failed to read the secret")?;
    Ok(Secret(text.trim().to_owned()))
}

pub(super) async fn store_secret(
    client: &Client,
    name: &str,
    secret: Secret,
) -> anyhow::Result<StoredSecret> {
    let name = name.to_owned();
    let request = NewSecret { name, secret };
    Ok(client.post("/api/v1/config/secrets", &request).await?)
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
