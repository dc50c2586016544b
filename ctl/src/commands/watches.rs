//! The `watch` commands.

use anyhow::ensure;
use clap::Subcommand;
use tiercel_cli::escape_controls;
use tiercel_rest::{NewWatches, Watch, WatchCandidate, WatchCandidates, Watches};

use super::activity::group_by_reason;
use crate::client::{Client, query};
use crate::output::{Output, message, warn};
use crate::table::Table;

#[derive(Debug, Subcommand)]
pub(crate) enum WatchCommand {
    /// List the active watches.
    List,
    /// List the indicators that can be watched for an incident.
    Candidates {
        /// Incident ID.
        id: String,
    },
    /// Start or renew watches for an incident's indicators.
    Start {
        /// Incident ID.
        id: String,
        /// Values from `watch candidates` [default: the recommended ones].
        values: Vec<String>,
        /// How long to watch, up to 90 days.
        #[arg(long, default_value = "14days")]
        duration: humantime::Duration,
    },
    /// End an incident's watches early.
    End {
        /// Incident ID.
        id: String,
        /// End only the watch for this value.
        value: Option<String>,
    },
}

pub(crate) async fn run(
    client: &Client,
    command: &WatchCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    match command {
        WatchCommand::List => {
            let list: Watches = client.get("/api/v1/watches", &[]).await?;
            output.list(&list.watches, table, "no active watches")
        }
        WatchCommand::Candidates { id } => {
            let candidates = fetch_candidates(client, id).await?;
            output.list(
                &candidates,
                candidate_table,
                "the incident has no indicators to watch",
            )
        }
        WatchCommand::Start {
            id,
            values,
            duration,
        } => start(client, id, values.clone(), *duration, output).await,
        WatchCommand::End { id, value } => {
            let parameters = query(&[("value", value.as_deref())]);
            let remaining = client.delete(&path(id, "watches"), &parameters).await?;
            print_change(&remaining, output)
        }
    }
}

/// Watches `values`, or the recommended indicators if there are none.
pub(super) async fn start(
    client: &Client,
    incident: &str,
    mut values: Vec<String>,
    duration: humantime::Duration,
    output: &mut Output,
) -> anyhow::Result<()> {
    if values.is_empty() {
        for WatchCandidate { value, caution, .. } in fetch_candidates(client, incident).await? {
            match caution {
                Some(caution) => message(&escape_controls(&format!("skipped {value}: {caution}"))),
                None => values.push(value),
            }
        }
    }
    ensure!(
        !values.is_empty(),
        "no indicator is recommended; choose some with `tiercelctl watch start {incident} VALUE...`"
    );

    let request = NewWatches {
        values,
        duration: duration.to_string(),
    };
    let watches = client.post(&path(incident, "watches"), &request).await?;
    print_change(&watches, output)
}

async fn fetch_candidates(client: &Client, incident: &str) -> anyhow::Result<Vec<WatchCandidate>> {
    let list: WatchCandidates = client.get(&path(incident, "watch-candidates"), &[]).await?;
    Ok(list.candidates)
}

fn path(incident: &str, resource: &str) -> String {
    let without_revision = incident.trim().split('@').next().unwrap_or_default();
    format!("/api/v1/incidents/{without_revision}/{resource}")
}

fn print_change(result: &Watches, output: &mut Output) -> anyhow::Result<()> {
    let missing = result
        .missing
        .iter()
        .map(|host| (&host.reason, &host.hostname));
    warn(&group_by_reason("not applied yet", missing));
    output.list(&result.watches, table, "the incident has no more watches")
}

fn table(watches: &[Watch]) -> Table {
    let mut table =
        Table::new(&["WATCHING", "UNTIL", "INCIDENT"]).with_wide_columns(&["AUTHOR", "SCOPE"]);
    for watch in watches {
        table.row(&[
            &watch.value,
            &watch.expires_at,
            &watch.incident,
            &watch.author,
            &watch.scope,
        ]);
    }
    table
}

fn candidate_table(candidates: &[WatchCandidate]) -> Table {
    let mut table = Table::new(&["VALUE", "SOURCE", "ADVICE"]);
    for candidate in candidates {
        let advice = candidate.caution.as_deref().unwrap_or("recommended");
        table.row(&[&candidate.value, &candidate.source, advice]);
    }
    table
}
