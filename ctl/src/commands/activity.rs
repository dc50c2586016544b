//! `activity ...`.

use std::collections::BTreeMap;

use clap::Subcommand;
use tiercel_rest::{ActivityMatch, ActivitySearch, NewActivitySearch};

use crate::client::Client;
use crate::output::Output;
use crate::table::Table;

/// How many hosts are named for each reason. `--output json` has all.
const NAMES_MAX: usize = 10;

#[derive(Debug, Subcommand)]
pub(crate) enum ActivityCommand {
    /// Search the journals of all agents, also for what has raised no alert. The search is added to the
    /// audit log.
    Search {
        /// A SHA-256, a domain, an IP address, or any text of a command line or a path.
        text: String,
    },
}

pub(crate) async fn run(
    client: &Client,
    ActivityCommand::Search { text }: &ActivityCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    let request = NewActivitySearch { text: text.clone() };
    let search: ActivitySearch = client.post("/api/v1/activity/search", &request).await?;
    output.document(&search, describe)
}

fn describe(search: &ActivitySearch) -> Vec<String> {
    let mut lines = Vec::new();
    if !search.matches.is_empty() {
        lines.extend(table(&search.matches).lines());
        lines.push(String::new());
    }
    lines.push(search.summary.clone());

    let missing = search.missing.iter().map(|it| (&it.reason, &it.hostname));
    lines.extend(by_reason("not searched", missing));

    let searched = search.searched.iter();
    let limited = searched.flat_map(|it| it.warnings.iter().map(|warning| (warning, &it.hostname)));
    lines.extend(by_reason("searched in part", limited));
    lines
}

fn table(matches: &[ActivityMatch]) -> Table {
    let mut table = Table::new(&["HOST", "LAST SEEN", "ENTRIES", "ORIGIN", "USER", "ACTIVITY"]);
    for found in matches {
        table.row(&[
            &found.hostname,
            &found.last_seen,
            &found.entries.to_string(),
            &found.origin,
            &found.user,
            &found.activity,
        ]);
    }
    table
}

/// Groups pairs of a reason and a host by their reason. Returns one line for each reason, in the
/// form `TITLE: HOSTS (REASON)`.
pub(super) fn by_reason<'a>(
    title: &str,
    pairs: impl Iterator<Item = (&'a String, &'a String)>,
) -> Vec<String> {
    let mut hosts_by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (reason, host) in pairs {
        hosts_by_reason.entry(reason).or_default().push(host);
    }

    let describe = |(reason, hosts): (&str, Vec<&str>)| {
        let named = hosts[..hosts.len().min(NAMES_MAX)].join(", ");
        match hosts.len().saturating_sub(NAMES_MAX) {
            0 => format!("{title}: {named} ({reason})"),
            more => format!("{title}: {named} and {more} more ({reason})"),
        }
    };
    hosts_by_reason.into_iter().map(describe).collect()
}
