//! The `alerts` commands.

mod search;
mod tail;

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use serde_json::Value;
use tiercel_rest::{Alert, Outcome, Process, ProcessTree};

use crate::client::Client;
use crate::output::{Output, text, warn};
use crate::table::Table;
use search::{Filters, Position, cells};

#[derive(Debug, Subcommand)]
pub(crate) enum AlertsCommand {
    /// List alerts, newest first.
    List(ListArguments),
    /// Show an alert's fields and process tree.
    Show {
        /// Alert ID, as shown by `alerts list --ids`.
        id: String,
    },
    /// Print new alerts as they arrive, until interrupted.
    Tail(tail::TailArguments),
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ListArguments {
    #[command(flatten)]
    filters: Filters,

    /// Maximum number of alerts.
    #[arg(long, short = 'n', default_value_t = 50, value_name = "N")]
    limit: usize,

    /// Show alert IDs for use with `alerts show`.
    #[arg(long)]
    ids: bool,
}

pub(crate) async fn run(
    client: &Client,
    command: &AlertsCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    match command {
        AlertsCommand::List(arguments) => list(client, arguments, output).await,
        AlertsCommand::Show { id } => show(client, id, output).await,
        AlertsCommand::Tail(arguments) => tail::tail(client, arguments, output).await,
    }
}

/// The ID column is shown only with `--ids` or `--output wide`.
const COLUMNS: [&str; 7] = ["ID", "TIME", "PRIORITY", "HOST", "SEEN", "RULE", "OUTPUT"];

/// Lists alerts, newest first, fetching pages until the limit is reached.
async fn list(
    client: &Client,
    arguments: &ListArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let first_column = if arguments.ids || output.is_wide() {
        0
    } else {
        1
    };
    let mut table = Table::new(&COLUMNS[first_column..]);
    let mut listed = 0;
    let mut gaps = Vec::new();

    let mut cursor = None;
    while listed < arguments.limit {
        let position = Position {
            after: None,
            cursor: cursor.as_deref(),
        };
        let page = arguments
            .filters
            .fetch(client, arguments.limit - listed, position)
            .await?;

        // Every page repeats the same filter warnings.
        if cursor.is_none() {
            warn(&page.warnings);
        }

        // Several pages can report the same gap in the alert history, so deduplicate the gaps.
        if let Some(gap) = page.missing
            && !gaps.contains(&gap)
        {
            gaps.push(gap);
        }

        listed += page.alerts.len();
        for alert in &page.alerts {
            if output.is_structured() {
                output.data(alert)?;
            } else {
                add_row(&mut table, alert, first_column);
            }
        }

        cursor = page.next_cursor;
        if cursor.is_none() {
            break;
        }
    }

    if !output.is_structured() {
        if listed == 0 {
            output.line("no alerts")?;
        } else {
            output.lines(&table.lines())?;
        }
    }
    for gap in gaps {
        warn(&[format!("the list may be incomplete: {gap}")]);
    }
    Ok(())
}

/// Adds a row for `alert`, skipping the [`COLUMNS`] before `first_column`.
fn add_row(table: &mut Table, alert: &Alert, first_column: usize) {
    let cells = cells(alert);
    let mut row = vec![alert.id.as_str()];
    row.extend(cells.iter().map(String::as_str));
    table.row(&row[first_column..]);
}

/// The output field that holds the time and event for each correlation step.
const STEPS_FIELD: &str = "correlation.steps";

/// Shows one alert and its process tree.
async fn show(client: &Client, id: &str, output: &mut Output) -> anyhow::Result<()> {
    let path = format!("/api/v1/alerts/{}", id.trim());
    let alert: Alert = client.get(&path, &[]).await?;
    if output.is_structured() {
        return Ok(output.data(&alert)?);
    }

    let tree: ProcessTree = client.get(&format!("{path}/process-tree"), &[]).await?;
    let lines = [details(&alert), steps(&alert), process_tree(&tree)].concat();
    Ok(output.lines(&lines)?)
}

/// Formats a correlation's steps as a table.
fn steps(alert: &Alert) -> Vec<String> {
    let Some(steps) = alert
        .output_fields
        .get(STEPS_FIELD)
        .and_then(Value::as_array)
    else {
        return Vec::new();
    };

    let mut table = Table::new(&["STEP", "TIME", "EVENT"]);
    for (number, step) in (1_usize..).zip(steps.iter().map(text)) {
        let (time, event) = step.split_once(' ').unwrap_or((&step, ""));
        table.row(&[&number.to_string(), time, event]);
    }
    [vec![String::new()], table.lines()].concat()
}

/// Formats the tree as a table. `>` marks the process that triggered the alert.
fn process_tree(tree: &ProcessTree) -> Vec<String> {
    if tree.processes.is_empty() {
        return Vec::new();
    }

    // A parent comes before its children, so its depth is already known.
    let mut table = Table::new(&["", "PID", "USER", "PROCESS"]);
    let mut depths: Vec<usize> = Vec::new();
    for (index, process) in tree.processes.iter().enumerate() {
        let parent_depth = process.parent.and_then(|parent| depths.get(parent));
        let depth = parent_depth.map_or(0, |depth| depth + 1);
        depths.push(depth);

        let marker = if tree.alerted == Some(index) { ">" } else { "" };
        let command = "  ".repeat(depth) + &command_with_alerts(process);
        table.row(&[marker, &process.pid.to_string(), &process.user, &command]);
    }

    let mut lines = vec![String::new()];
    lines.extend(table.lines());
    if !tree.complete {
        lines.push("some related alerts are not shown".to_owned());
    }
    lines
}

/// Formats a process as `cat /etc/shadow  [Warning: Read sensitive file x2]`.
fn command_with_alerts(process: &Process) -> String {
    let mut text = process.command.clone();
    for alert in &process.alerts {
        let count = if alert.count > 1 {
            format!(" x{}", alert.count)
        } else {
            String::new()
        };
        text.push_str(&format!("  [{}: {}{count}]", alert.priority, alert.rule));
    }
    text
}

/// Formats an alert's message, properties and sorted output fields.
fn details(alert: &Alert) -> Vec<String> {
    let mut table = Table::new(&[]);
    table.row(&["id", &alert.id]);
    table.row(&["rule", &alert.rule]);
    table.row(&["priority", alert.priority.as_str()]);
    table.row(&["hostname", &alert.hostname]);
    table.row(&[
        "sender",
        format!("{} {}", alert.sender.kind, alert.sender.name).trim_end(),
    ]);
    table.row(&["time", &alert.time]);
    table.row(&["received_at", &alert.received_at]);
    table.row(&["source", &alert.source]);
    table.row(&["fingerprint", &alert.fingerprint]);
    table.row(&["duplicates", &alert.duplicates.to_string()]);
    table.row(&["outcome", &outcome(&alert.outcome)]);
    table.row(&["tags", &alert.tags.join(", ")]);

    // Correlation steps are omitted here because they get their own table.
    table.row(&[""]);
    let fields: BTreeMap<&String, &Value> = alert
        .output_fields
        .iter()
        .filter(|(name, _)| *name != STEPS_FIELD)
        .collect();
    for (name, value) in fields {
        table.row(&[name, &text(value)]);
    }
    [vec![alert.output.clone()], table.lines()].concat()
}

fn outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Notified { receivers } => format!("notified {}", receivers.join(", ")),
        Outcome::Duplicate { duplicate_of } => format!("duplicate of {duplicate_of}"),
        Outcome::RateLimited => "rate limited, included in a summary".to_owned(),
        Outcome::Acknowledged { by } => format!("suppressed: incident acknowledged by {by}"),
        Outcome::Inhibited { by } => format!("inhibited by {by}"),
        Outcome::Silenced { by, author } => format!("silenced by {author} (silence {by})"),
        Outcome::Muted { by } => format!("muted by time interval {by}"),
        Outcome::NoRoute => "no matching route".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;
    use serde_json::json;

    use super::search::format_line;
    use super::*;

    fn alert() -> Alert {
        serde_json::from_value(json!({
            "id": "ab-1-1-7", "received_at": "2026-11-23T10:33:54.000Z", "fingerprint": "feed", "duplicates": 2,
            "outcome": {"kind": "notified", "receivers": ["pager", "audit"]},
            "hostname": "web-1", "priority": "Warning", "rule": "Read", "source": "syscall", "tags": ["a", "b"],
            "time": "2026-11-23T10:33:53.419063181Z", "output": "10:33:53.419063181: Warning Opened \u{1b}[31m (f=/x)",
            "output_fields": {"fd.name": "/x", "user.loginuid": 1000, "k8s.ns.name": null},
        }))
        .unwrap()
    }

    #[test]
    fn line_shows_time_host_and_output() {
        assert_eq!(
            format_line(&alert()),
            "2026-11-23T10:33:53Z  Warning        web-1  Read: Opened \u{1b}[31m (f=/x)"
        );
    }

    #[test]
    fn output_in_another_format_is_printed_unchanged() {
        let mut alert = alert();
        alert.output = "a note: Warning x".to_owned();
        assert!(format_line(&alert).ends_with("Read: a note: Warning x"));
        alert.output = "This is a test".to_owned();
        assert!(format_line(&alert).ends_with("Read: This is a test"));
    }

    #[test]
    fn process_tree_is_indented() {
        let tree = serde_json::from_value(json!({"complete": true, "alerted": 1, "processes": [
            {"pid": 7, "user": "root", "command": "nginx"},
            {"pid": 44120, "user": "www-data", "command": "sh -c id", "parent": 0, "alerts": [
                {"rule": "Shell", "priority": "Critical", "count": 2}, {"rule": "Read", "priority": "Notice", "count": 1}
            ]},
        ]}));
        let expected = [
            "",
            "   PID    USER      PROCESS",
            "   7      root      nginx",
            ">  44120  www-data    sh -c id  [Critical: Shell x2]  [Notice: Read]",
        ];
        assert_eq!(process_tree(&tree.unwrap()), expected);
    }

    #[test]
    fn details_align_all_fields() {
        let details = details(&alert());
        assert!(
            details.contains(&"user.loginuid  1000".to_owned()),
            "{details:#?}"
        );
        assert!(
            details.contains(&"k8s.ns.name    -".to_owned()),
            "{details:#?}"
        );
        assert!(
            details.contains(&"outcome        notified pager, audit".to_owned()),
            "{details:#?}"
        );
    }

    #[test]
    fn filters_become_query_parameters() {
        let arguments = [
            "list",
            "--rule",
            "Read*",
            "--priority",
            "error",
            "--since",
            "1h",
        ];
        let matches = Filters::augment_args(clap::Command::new("list")).get_matches_from(arguments);
        let expected = [("rule", "Read*"), ("priority", "error"), ("since", "1h")];
        let filters = Filters::from_arg_matches(&matches).unwrap();
        assert_eq!(
            filters.parameters(),
            expected.map(|(name, value)| (name, value.to_owned()))
        );
    }
}
