//! The `activity` commands.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use tiercel_rest::{
    ActivityMatch, ActivitySearch, Container, EntryReference, FlaggedEntry, JournalExcerpt,
    NewActivitySearch,
};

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
        /// An SSH connection from a timeline finds the login that it led to.
        text: String,
    },
    /// Show what an entry's origin did before and after it. This is recorded in the audit log.
    Show(EntryArgs),
    /// Raise an alert for an entry, so that its origin gets an incident and can be stopped.
    Flag(EntryArgs),
}

#[derive(Debug, Args)]
pub(crate) struct EntryArgs {
    /// Host from the search results.
    host: String,
    /// Entry ID from the search results.
    entry: String,
}

impl EntryArgs {
    fn reference(&self) -> EntryReference {
        EntryReference {
            hostname: self.host.clone(),
            entry: self.entry.clone(),
        }
    }
}

pub(crate) async fn run(
    client: &Client,
    command: &ActivityCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    match command {
        ActivityCommand::Search { text } => {
            let request = NewActivitySearch { text: text.clone() };
            let search: ActivitySearch = client.post("/api/v1/activity/search", &request).await?;
            output.document(&search, describe)
        }
        ActivityCommand::Show(entry) => {
            let request = entry.reference();
            let excerpt: JournalExcerpt = client.post("/api/v1/activity/excerpt", &request).await?;
            output.document(&excerpt, describe_excerpt)
        }
        ActivityCommand::Flag(entry) => {
            let request = entry.reference();
            let flagged: FlaggedEntry = client.post("/api/v1/activity/flag", &request).await?;
            output.document(&flagged, |flagged| {
                vec![format!("flagged; see incident {}", flagged.incident)]
            })
        }
    }
}

fn describe_excerpt(excerpt: &JournalExcerpt) -> Vec<String> {
    let mut table = Table::new(&["TIME", "USER", "COMMAND"]);
    for command in &excerpt.commands {
        table.row(&[
            &command.time,
            &user_in(&command.user, command.container.as_ref()),
            &command.command,
        ]);
        for detail in command.details() {
            table.row(&["", "", &format!("  {detail}")]);
        }
    }

    let mut lines = vec![origin_name(&excerpt.hit), String::new()];
    lines.extend(table.lines());
    lines.push(String::new());
    lines.extend(excerpt.gaps.iter().cloned());
    for (direction, entry) in [("earlier", &excerpt.earlier), ("later", &excerpt.later)] {
        if let Some(entry) = entry {
            lines.push(format!("For {direction} activity, show entry {entry}."));
        }
    }
    lines.extend(incident_line(&excerpt.hit));
    lines
}

/// Returns the user, followed by the container if there is one.
pub(super) fn user_in(user: &str, container: Option<&Container>) -> String {
    match container {
        Some(container) => format!("{user} in {}", container.short_name()),
        None => user.to_owned(),
    }
}

fn origin_name(hit: &ActivityMatch) -> String {
    match &*hit.origin {
        "" => hit.hostname.clone(),
        origin => format!("{}, {origin}", hit.hostname),
    }
}

fn incident_line(hit: &ActivityMatch) -> Option<String> {
    let id = hit.incident.as_ref()?;
    Some(format!(
        "unresolved incident for {}: {id}",
        origin_name(hit)
    ))
}

fn describe(search: &ActivitySearch) -> Vec<String> {
    let mut lines = Vec::new();
    if !search.matches.is_empty() {
        lines.extend(table(&search.matches).lines());
        lines.push(String::new());
    }
    lines.push(search.summary.clone());
    lines.extend(search.matches.iter().filter_map(incident_line));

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
    let mut table = Table::new(&[
        "HOST",
        "ENTRY",
        "LAST SEEN",
        "ENTRIES",
        "ORIGIN",
        "USER",
        "ACTIVITY",
    ]);
    for hit in matches {
        table.row(&[
            &hit.hostname,
            &hit.entry,
            &hit.last_seen,
            &hit.entries.to_string(),
            &hit.origin,
            &user_in(&hit.user, hit.container.as_ref()),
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
