//! `alerts ...`.

mod tail;

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use serde_json::Value;
use tiercel_rest::{Alert, Alerts, Outcome, ProcessAlert, ProcessTree};

use crate::client::{Client, RequestError};
use crate::output::{Output, text, warn};
use crate::table::Table;

/// Maximum number of alerts per page.
const PAGE_ALERTS_MAX: usize = 1000;

const PRIORITIES: [&str; 8] = [
    "emergency",
    "alert",
    "critical",
    "error",
    "warning",
    "notice",
    "informational",
    "debug",
];

#[derive(Debug, Subcommand)]
pub(crate) enum AlertsCommand {
    /// List alerts, newest first.
    List(ListArguments),
    /// Show one alert with all fields, and which processes started its process.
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

    /// Show alert IDs, for `alerts show`.
    #[arg(long)]
    ids: bool,
}

/// Filters for alerts; an alert must match all of them.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Filters")]
struct Filters {
    /// Condition as in rules, such as 'proc.name = cat and priority <= warning'.
    #[arg(long)]
    condition: Option<String>,

    /// Rule name; * matches any text, case is ignored.
    #[arg(long)]
    rule: Option<String>,

    /// Minimum priority.
    #[arg(long, value_parser = PRIORITIES)]
    priority: Option<String>,

    /// Host name; * matches any text.
    #[arg(long)]
    hostname: Option<String>,

    /// Event source, such as syscall or k8s_audit.
    #[arg(long)]
    source: Option<String>,

    /// Text anywhere in the alert.
    #[arg(long)]
    text: Option<String>,

    /// Matcher as in routes and silences, such as 'proc.name = cat'; can be repeated.
    #[arg(long = "match", value_name = "MATCHER")]
    matchers: Vec<String>,

    /// Fingerprint of a finding.
    #[arg(long)]
    fingerprint: Option<String>,

    /// Only newer alerts: an RFC 3339 time, or an age such as 15m or 7days.
    #[arg(long, value_name = "TIME")]
    since: Option<String>,

    /// Only older alerts: an RFC 3339 time, or an age.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
}

impl Filters {
    /// Returns the query parameters.
    fn parameters(&self) -> Vec<(&'static str, String)> {
        let pairs = [
            ("condition", &self.condition),
            ("rule", &self.rule),
            ("priority", &self.priority),
            ("hostname", &self.hostname),
            ("source", &self.source),
            ("text", &self.text),
            ("fingerprint", &self.fingerprint),
            ("since", &self.since),
            ("until", &self.until),
        ];
        let matchers = self
            .matchers
            .iter()
            .map(|matcher| ("match", matcher.clone()));
        pairs
            .into_iter()
            .filter_map(|(name, value)| Some((name, value.clone()?)))
            .chain(matchers)
            .collect()
    }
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

/// Fetches one page.
async fn page(
    client: &Client,
    filters: &Filters,
    limit: usize,
    position: &[(&'static str, Option<&String>)],
) -> Result<Alerts, RequestError> {
    let mut parameters = filters.parameters();
    parameters.push(("limit", limit.clamp(1, PAGE_ALERTS_MAX).to_string()));
    parameters.extend(
        position
            .iter()
            .filter_map(|(name, value)| Some((*name, (*value)?.clone()))),
    );
    client.get("/api/v1/alerts", &parameters).await
}

/// Columns of the list; the first one is optional.
const HEADING: [&str; 7] = ["ID", "TIME", "PRIORITY", "HOST", "SEEN", "RULE", "OUTPUT"];

/// Lists alerts, newest first, page by page up to the limit.
async fn list(
    client: &Client,
    arguments: &ListArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let mut left = arguments.limit;
    let mut cursor = None;
    let has_ids = arguments.ids || output.is_wide();
    let mut table = Table::new(&HEADING[usize::from(!has_ids)..]);
    let mut printed = 0;
    let mut missing = Vec::new();
    while left > 0 {
        let page = page(
            client,
            &arguments.filters,
            left,
            &[("cursor", cursor.as_ref())],
        )
        .await?;
        if cursor.is_none() {
            warn(&page.warnings);
        }
        missing.extend(page.missing.filter(|it| !missing.contains(it)));
        left -= page.alerts.len().min(left);
        printed += page.alerts.len();
        for alert in &page.alerts {
            if output.is_data() {
                output.data(alert)?;
            } else {
                let cells = cells(alert);
                let id = has_ids.then_some(&alert.id);
                table.row(
                    &id.into_iter()
                        .chain(&cells)
                        .map(String::as_str)
                        .collect::<Vec<_>>(),
                );
            }
        }
        cursor = page.next_cursor;
        if cursor.is_none() {
            break;
        }
    }
    if !output.is_data() {
        let lines = if printed == 0 {
            vec!["no alerts".to_owned()]
        } else {
            table.lines()
        };
        lines.iter().try_for_each(|line| output.line(line))?;
    }
    warn(
        &missing
            .iter()
            .map(|missing| format!("the list may be partial: {missing}"))
            .collect::<Vec<_>>(),
    );
    Ok(())
}

/// The field with time and event of each step of a correlation.
const STEPS: &str = "correlation.steps";

/// Shows one alert and its process tree.
async fn show(client: &Client, id: &str, output: &mut Output) -> anyhow::Result<()> {
    let path = format!("/api/v1/alerts/{}", id.trim());
    let alert: Alert = client.get(&path, &[]).await?;
    if output.is_data() {
        return Ok(output.data(&alert)?);
    }
    let tree: ProcessTree = client.get(&format!("{path}/process-tree"), &[]).await?;
    let lines = [details(&alert), steps(&alert), process_tree(&tree)].concat();
    Ok(lines.iter().try_for_each(|line| output.line(line))?)
}

/// Formats the steps of a correlation as a table.
fn steps(alert: &Alert) -> Vec<String> {
    let Some(steps) = alert.output_fields.get(STEPS).and_then(Value::as_array) else {
        return Vec::new();
    };
    let mut table = Table::new(&["STEP", "TIME", "EVENT"]);
    for (number, step) in (1_usize..).zip(steps.iter().map(text)) {
        let (time, event) = step.split_once(' ').unwrap_or((&step, ""));
        table.row(&[&number.to_string(), time, event]);
    }
    [vec![String::new()], table.lines()].concat()
}

/// Formats the tree as a table. `>` marks the process of the alert.
fn process_tree(tree: &ProcessTree) -> Vec<String> {
    if tree.processes.is_empty() {
        return Vec::new();
    }
    let mut table = Table::new(&["", "PID", "USER", "PROCESS"]);
    let mut depths: Vec<usize> = Vec::new();
    for (index, process) in tree.processes.iter().enumerate() {
        let depth = process
            .parent
            .and_then(|parent| depths.get(parent))
            .map_or(0, |depth| depth + 1);
        depths.push(depth);
        let mut command = format!("{}{}", "  ".repeat(depth), process.command);
        for ProcessAlert {
            rule,
            priority,
            count,
            ..
        } in &process.alerts
        {
            let count = if *count > 1 {
                format!(" x{count}")
            } else {
                String::new()
            };
            command.push_str(&format!("  [{priority}: {rule}{count}]"));
        }
        let mark = if tree.alerted == Some(index) { ">" } else { "" };
        table.row(&[mark, &process.pid.to_string(), &process.user, &command]);
    }
    let mut lines = table.lines();
    lines.insert(0, String::new());
    if !tree.complete {
        lines.push("more alerts are related than shown here".to_owned());
    }
    lines
}

fn cells(alert: &Alert) -> [String; 6] {
    [
        seconds(&alert.time),
        alert.priority.to_string(),
        alert.hostname.clone(),
        format!("x{}", alert.duplicates + 1),
        alert.rule.clone(),
        message(alert),
    ]
}

/// Formats a new alert on one line.
fn line(alert: &Alert) -> String {
    let [time, priority, host, _, rule, message] = cells(alert);
    format!("{time}  {priority:<13}  {host}  {rule}: {message}")
}

/// Returns the output without time and priority, which have their own columns.
fn message(alert: &Alert) -> String {
    let marker = format!(": {} ", alert.priority);
    let without = alert
        .output
        .split_once(&marker)
        .filter(|(time, _)| !time.contains(' '))
        .map(|(_, rest)| rest);
    without.unwrap_or(&alert.output).to_owned()
}

/// Truncates an RFC 3339 time to seconds.
fn seconds(time: &str) -> String {
    match time.split_once('.') {
        Some((whole, _)) => format!("{whole}Z"),
        None => time.to_owned(),
    }
}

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
    table.row(&[""]);
    let fields: BTreeMap<&String, &Value> = alert
        .output_fields
        .iter()
        .filter(|(name, _)| *name != STEPS)
        .collect();
    fields
        .into_iter()
        .for_each(|(name, value)| table.row(&[name, &text(value)]));
    [vec![alert.output.clone()], table.lines()].concat()
}

fn outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Notified { receivers } => format!("notified {}", receivers.join(", ")),
        Outcome::Duplicate { duplicate_of } => format!("duplicate of {duplicate_of}"),
        Outcome::RateLimited => "rate limited, included in a summary".to_owned(),
        Outcome::Acknowledged { by } => format!("suppressed: finding is acknowledged by {by}"),
        Outcome::Inhibited { by } => format!("inhibited by {by}"),
        Outcome::Silenced { by, author } => format!("silenced by {author}, silence {by}"),
        Outcome::Expected { by } => format!("resolved as expected by {by}"),
        Outcome::Muted { by } => format!("muted by time interval {by}"),
        Outcome::NoRoute => "no matching route".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;
    use serde_json::json;

    use super::*;

    fn alert() -> Alert {
        serde_json::from_value(json!({
            "id": "ab/1/1/7", "received_at": "2026-11-23T10:33:54.000Z", "fingerprint": "feed", "duplicates": 2,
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
            line(&alert()),
            "2026-11-23T10:33:53Z  Warning        web-1  Read: Opened \u{1b}[31m (f=/x)"
        );
    }

    #[test]
    fn output_in_another_format_is_printed_unchanged() {
        let mut alert = alert();
        alert.output = "a note: Warning x".to_owned();
        assert!(line(&alert).ends_with("Read: a note: Warning x"));
        alert.output = "This is a test".to_owned();
        assert!(line(&alert).ends_with("Read: This is a test"));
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
