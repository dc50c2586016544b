//! Filtering, pagination and formatting shared by `alerts list` and `alerts tail`.

use clap::Args;
use tiercel_rest::{Alert, Alerts};

use crate::client::{Client, RequestError, query};

/// Maximum number of alerts per page.
pub(super) const PAGE_ALERTS_MAX: usize = 1000;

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

/// Filters for alerts; an alert must match all of them.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Filters")]
pub(super) struct Filters {
    /// Condition in rule syntax, such as 'proc.name = cat and priority <= warning'.
    #[arg(long)]
    condition: Option<String>,

    /// Rule name (case-insensitive); * is a wildcard.
    #[arg(long)]
    rule: Option<String>,

    /// Minimum priority.
    #[arg(long, value_parser = PRIORITIES)]
    priority: Option<String>,

    /// Hostname; * is a wildcard.
    #[arg(long)]
    hostname: Option<String>,

    /// Event source, such as syscall or k8s_audit.
    #[arg(long)]
    source: Option<String>,

    /// Text to search for anywhere in the alert.
    #[arg(long)]
    text: Option<String>,

    /// Matcher in route and silence syntax, such as 'proc.name = cat'; can be repeated.
    #[arg(long = "match", value_name = "MATCHER")]
    matchers: Vec<String>,

    /// Finding fingerprint.
    #[arg(long)]
    fingerprint: Option<String>,

    /// Start of the time range: an RFC 3339 timestamp, or an age such as 15m or 7days.
    #[arg(long, value_name = "TIME")]
    since: Option<String>,

    /// End of the time range: an RFC 3339 timestamp or an age.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
}

/// The starting point for a page of alerts.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Position<'a> {
    /// An earlier response's `head`, to fetch only newer alerts.
    pub(super) after: Option<&'a str>,
    /// The previous page's `next_cursor`.
    pub(super) cursor: Option<&'a str>,
}

impl Filters {
    /// Fetches one page of matching alerts.
    pub(super) async fn fetch(
        &self,
        client: &Client,
        limit: usize,
        position: Position<'_>,
    ) -> Result<Alerts, RequestError> {
        let mut parameters = self.parameters();
        parameters.push(("limit", limit.clamp(1, PAGE_ALERTS_MAX).to_string()));
        parameters.extend(query(&[
            ("after", position.after),
            ("cursor", position.cursor),
        ]));
        client.get("/api/v1/alerts", &parameters).await
    }

    /// Returns the query parameters.
    pub(super) fn parameters(&self) -> Vec<(&'static str, String)> {
        let mut parameters = query(&[
            ("condition", self.condition.as_deref()),
            ("rule", self.rule.as_deref()),
            ("priority", self.priority.as_deref()),
            ("hostname", self.hostname.as_deref()),
            ("source", self.source.as_deref()),
            ("text", self.text.as_deref()),
            ("fingerprint", self.fingerprint.as_deref()),
            ("since", self.since.as_deref()),
            ("until", self.until.as_deref()),
        ]);
        for matcher in &self.matchers {
            parameters.push(("match", matcher.clone()));
        }
        parameters
    }
}

/// Returns an alert's table cells, excluding the ID.
pub(super) fn cells(alert: &Alert) -> [String; 6] {
    [
        truncate_to_seconds(&alert.time),
        alert.priority.to_string(),
        alert.hostname.clone(),
        format!("x{}", alert.duplicates + 1),
        alert.rule.clone(),
        message(alert),
    ]
}

/// Formats an alert on one line for `alerts tail`.
pub(super) fn format_line(alert: &Alert) -> String {
    let [time, priority, host, _, rule, message] = cells(alert);
    format!("{time}  {priority:<13}  {host}  {rule}: {message}")
}

/// Returns an alert's output, stripping any prefix like `10:33:53.419063181: Warning `. Time and
/// priority have their own columns.
fn message(alert: &Alert) -> String {
    let marker = format!(": {} ", alert.priority);
    match alert.output.split_once(&marker) {
        Some((time, rest)) if !time.contains(' ') => rest.to_owned(),
        Some(_) | None => alert.output.clone(),
    }
}

/// Drops the fractional seconds from an RFC 3339 timestamp.
fn truncate_to_seconds(time: &str) -> String {
    match time.split_once('.') {
        Some((truncated, _)) => format!("{truncated}Z"),
        None => time.to_owned(),
    }
}
