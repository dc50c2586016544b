//! The `alerts tail` command, which polls for new alerts.

use std::time::Duration;

use clap::Args;
use tiercel_rest::{Alert, Alerts};

use super::search::{Filters, PAGE_ALERTS_MAX, Position, format_line};
use crate::client::{Client, RequestError};
use crate::output::{Output, message, warn};

/// Polling any faster would only add load on the server.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Args)]
pub(crate) struct TailArguments {
    #[command(flatten)]
    filters: Filters,

    /// Number of recent alerts to print first.
    #[arg(long, short = 'n', default_value_t = 10, value_name = "N")]
    lines: usize,

    /// Polling interval.
    #[arg(long, default_value = "2s", value_parser = parse_interval, value_name = "DURATION")]
    interval: Duration,
}

/// Prints new alerts until interrupted. If the server becomes unreachable, keeps polling and
/// catches up later.
pub(super) async fn tail(
    client: &Client,
    arguments: &TailArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let filters = &arguments.filters;
    let first_page = filters
        .fetch(client, arguments.lines, Position::default())
        .await?;
    warn(&first_page.warnings);

    // The API returns alerts newest first, so reverse them.
    let recent = first_page.alerts.iter().take(arguments.lines);
    print(recent.rev(), output)?;

    let mut previous_gap = None;
    warn_about_gap(first_page.missing, &mut previous_gap);

    // `head` marks the newest position seen so far in the alert history. Each poll requests the
    // alerts after it.
    let mut head = first_page.head;
    let mut is_reachable = true;
    loop {
        tokio::time::sleep(arguments.interval).await;
        match fetch_newer(client, filters, head.as_deref()).await {
            Ok(page) => {
                if !is_reachable {
                    message("server is reachable again");
                }
                is_reachable = true;
                print(page.alerts.iter().rev(), output)?;
                warn_about_gap(page.missing, &mut previous_gap);
                head = page.head.or(head);
            }
            Err(error @ RequestError::Rejected(_)) => return Err(error.into()),
            Err(error @ RequestError::Transient(_)) => {
                if is_reachable {
                    message(&format!("warning: {error}; retrying"));
                }
                is_reachable = false;
            }
        }
    }
}

/// Fetches all alerts newer than `head`, newest first. The result keeps the first page's `head`, so
/// the next poll picks up alerts that arrived during pagination.
async fn fetch_newer(
    client: &Client,
    filters: &Filters,
    head: Option<&str>,
) -> Result<Alerts, RequestError> {
    let start = Position {
        after: head,
        cursor: None,
    };
    let mut all = filters.fetch(client, PAGE_ALERTS_MAX, start).await?;

    while let Some(cursor) = all.next_cursor.take() {
        let position = Position {
            after: head,
            cursor: Some(&cursor),
        };
        let next = filters.fetch(client, PAGE_ALERTS_MAX, position).await?;
        all.alerts.extend(next.alerts);
        all.next_cursor = next.next_cursor;
        all.missing = all.missing.or(next.missing);
    }
    Ok(all)
}

/// Warns about a gap in the alert history, unless the previous response reported the same gap.
fn warn_about_gap(current: Option<String>, previous: &mut Option<String>) {
    if let Some(gap) = &current
        && current != *previous
    {
        warn(&[format!("some alerts may not be shown: {gap}")]);
    }
    *previous = current;
}

fn print<'a>(alerts: impl Iterator<Item = &'a Alert>, output: &mut Output) -> anyhow::Result<()> {
    for alert in alerts {
        if output.is_structured() {
            output.data(alert)?
        } else {
            output.line(&format_line(alert))?
        }
    }
    Ok(())
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = humantime::parse_duration(text)
        .map_err(|error| format!("{error}; expected a duration such as 2s"))?;
    if interval < INTERVAL_MIN {
        return Err(format!("expected at least {INTERVAL_MIN:?}"));
    }
    Ok(interval)
}
