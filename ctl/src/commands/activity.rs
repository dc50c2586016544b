//! The `activity` commands.

use std::collections::BTreeMap;

use clap::Subcommand;
use tiercel_rest::{ActivityMatch, ActivitySearch, NewActivitySearch};

use crate::client::Client;
use crate::output::Output;
use crate::table::Table;

/// The maximum number of hostnames on each line that [`group_by_reason`] returns. `--output json`
/// includes every host.
const HOSTS_PER_REASON_MAX: usize = 10;

#[derive(Debug, Subcommand)]
pub(crate) enum ActivityCommand {
    /// Search every agent's journal, including activity that didn't raise an alert. The search is
    /// recorded in the audit log.
    Search {
        /// SHA-256 hash, domain, IP address, or substring of a command line or path.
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

    let not_searched = search
        .missing
        .iter()
        .map(|host| (&host.reason, &host.hostname));
    lines.extend(group_by_reason("not searched", not_searched));

    let searched = search.searched.iter();
    let partially_searched = searched.flat_map(|host| {
        host.warnings
            .iter()
            .map(|warning| (warning, &host.hostname))
    });
    lines.extend(group_by_reason("partially searched", partially_searched));
    lines
}

fn table(matches: &[ActivityMatch]) -> Table {
    let mut table = Table::new(&["HOST", "LAST SEEN", "ENTRIES", "ORIGIN", "USER", "ACTIVITY"]);
    for hit in matches {
        table.row(&[
            &hit.hostname,
            &hit.last_seen,
            &hit.entries.to_string(),
            &hit.origin,
            &hit.user,
            &hit.activity,
        ]);
    }
    table
}

/// Groups `(reason, host)` pairs into one `TITLE: HOSTS (REASON)` line per reason.
pub(super) fn group_by_reason<'a>(
    title: &str,
    pairs: impl Iterator<Item = (&'a String, &'a String)>,
) -> Vec<String> {
    let mut hosts_by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (reason, host) in pairs {
        hosts_by_reason.entry(reason).or_default().push(host);
    }

    let describe = |(reason, hosts): (&str, Vec<&str>)| {
        let names = hosts[..hosts.len().min(HOSTS_PER_REASON_MAX)].join(", ");
        match hosts.len().saturating_sub(HOSTS_PER_REASON_MAX) {
            0 => format!("{title}: {names} ({reason})"),
            more => format!("{title}: {names} and {more} more ({reason})"),
        }
    };
    hosts_by_reason.into_iter().map(describe).collect()
}
