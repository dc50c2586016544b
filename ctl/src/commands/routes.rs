//! The `route` commands.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::{Args, Subcommand};
use serde_json::Value;
use tiercel_rest::{OutcomeKind, Route, RouteGroup, RouteTest, Routes};

use crate::client::{Client, query};
use crate::output::{Output, optional, warn};
use crate::table::Table;

#[derive(Debug, Subcommand)]
pub(crate) enum RouteCommand {
    /// List routes in evaluation order, with the number of alerts from the last 24 hours that each
    /// would match.
    List,
    /// Show which receivers would get an alert, or why it would be suppressed.
    Test(RouteTestArguments),
}

#[derive(Debug, Clone, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct RouteTestArguments {
    /// ID of an alert in the history.
    alert: Option<String>,

    /// File containing an alert in Falco's JSON format; - for standard input.
    #[arg(long)]
    file: Option<PathBuf>,
}

pub(crate) async fn run(
    client: &Client,
    command: &RouteCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    match command {
        RouteCommand::List => list(client, output).await,
        RouteCommand::Test(arguments) => test(client, arguments, output).await,
    }
}

async fn list(client: &Client, output: &mut Output) -> anyhow::Result<()> {
    let Routes {
        routes,
        alerts,
        complete,
    } = client.get("/api/v1/routes", &[]).await?;
    if !complete {
        warn(&[format!("only the latest {alerts} alerts are counted")]);
    }
    output.list(&routes, table, "no routes")
}

fn table(routes: &[Route]) -> Table {
    let mut table =
        Table::new(&["RECEIVER", "ALERTS", "ROUTE"]).with_wide_columns(&["GROUP BY", "CONTINUE"]);
    for route in routes {
        let alerts = route.alerts.to_string();
        let group_by = route.group_by.as_ref().map(|labels| labels.join(", "));
        let continues = route.continue_matching.to_string();
        table.row(&[
            &route.receiver,
            &alerts,
            &format_path(&route.path),
            &optional(group_by),
            &continues,
        ]);
    }
    table
}

/// Shows how an alert from the history or a file would be routed.
async fn test(
    client: &Client,
    arguments: &RouteTestArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let path = "/api/v1/routes/test";
    let result: RouteTest = match &arguments.file {
        Some(file) => client.post(path, &read_alert(file)?).await?,
        None => {
            let alert = arguments.alert.as_deref().map(str::trim);
            client.get(path, &query(&[("alert", alert)])).await?
        }
    };
    output.document(&result, details)
}

/// Reads an alert as JSON from a file, or from standard input if the path is `-`.
fn read_alert(file: &Path) -> anyhow::Result<Value> {
    let mut text = String::new();
    if file.as_os_str() == "-" {
        std::io::stdin()
            .read_to_string(&mut text)
            .context("failed to read standard input")?;
    } else {
        text = std::fs::read_to_string(file)
            .with_context(|| format!("failed to read {}", file.display()))?;
    }
    serde_json::from_str(&text).with_context(|| {
        format!(
            "failed to read {}: expected one alert as JSON",
            file.display()
        )
    })
}

/// Formats a route test result: the outcome, the matching routes, and why the other routes were
/// skipped.
fn details(result: &RouteTest) -> Vec<String> {
    let mut lines = vec![format!(
        "{} on {}: {}",
        result.rule,
        result.resource,
        outcome(result)
    )];
    for route in &result.routes {
        let mut line = format!("  {}: route {}", route.receiver, format_path(&route.path));
        if let Some(at) = &route.notified_at {
            line.push_str(&format!(", notification at {at}"));
        }
        lines.push(line);
        if let Some(route_group) = &route.group {
            lines.push(format!("    {}", format_group(route_group)));
        }
    }

    if !result.skipped_routes.is_empty() {
        lines.push("Other routes:".to_owned());
    }
    for route in &result.skipped_routes {
        lines.push(format!(
            "  {}: route {}: {}",
            route.receiver,
            format_path(&route.path),
            route.reason
        ));
    }
    lines
}

/// Describes what would happen to the alert.
fn outcome(result: &RouteTest) -> String {
    match &result.outcome {
        OutcomeKind::Notified => "would trigger a notification".to_owned(),
        OutcomeKind::RateLimited => {
            "would exceed the rule's rate limit and be included in a summary".to_owned()
        }
        OutcomeKind::Silenced => format!("suppressed by silence {}", result.silences.join(", ")),
        OutcomeKind::Acknowledged => format!(
            "acknowledged by {}",
            optional(result.acknowledged_by.as_ref())
        ),
        OutcomeKind::Inhibited => {
            format!("inhibited by {}", optional(result.inhibited_by.as_ref()))
        }
        OutcomeKind::Duplicate => match &result.duplicate {
            Some(duplicate) => format!(
                "duplicate of {}; next notification after {}",
                duplicate.duplicate_of, duplicate.until
            ),
            None => "duplicate of -".to_owned(),
        },
        OutcomeKind::Muted => "muted by a time interval".to_owned(),
        OutcomeKind::NoRoute => "no matching route".to_owned(),
        OutcomeKind::Unknown(other) => other.clone(),
    }
}

/// Formats the matchers on the path from the root to a route. `*` stands for a route without
/// matchers.
fn format_path(steps: &[String]) -> String {
    let steps: Vec<_> = steps
        .iter()
        .map(|step| if step.is_empty() { "*" } else { step })
        .collect();
    steps.join(" > ")
}

fn format_group(group: &RouteGroup) -> String {
    let labels: Vec<String> = group
        .labels
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    format!("group {{{}}}", labels.join(" "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn result_shows_route_and_group() {
        let group = json!({"labels": {"rule": "Read"}});
        let result = serde_json::from_value(json!({
            "rule": "Read", "resource": "web-1", "outcome": "notified",
            "routes": [{"receiver": "pager", "path": ["", "priority <= error"], "notified_at": "12:00", "group": group}],
            "skipped_routes": [{"receiver": "chat", "path": [""], "reason": "a child route matches"}],
        }))
        .unwrap();
        let expected = [
            "Read on web-1: would trigger a notification",
            "  pager: route * > priority <= error, notification at 12:00",
            "    group {rule=Read}",
            "Other routes:",
            "  chat: route *: a child route matches",
        ];
        assert_eq!(details(&result), expected);
    }
}
