//! What `alerts list` and `alerts tail` share: filters, pages, and the short form of an alert.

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

/// Where a page of alerts begins.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Position<'a> {
    /// `head` of an earlier response, to get only newer alerts.
    pub(super) after: Option<&'a str>,
    /// `next_cursor` of the previous page.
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

/// Returns the cells of an alert in the list, without its ID.
pub(super) fn cells(alert: &Alert) -> [String; 6] {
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
pub(super) fn line(alert: &Alert) -> String {
    let [time, priority, host, _, rule, message] = cells(alert);
    format!("{time}  {priority:<13}  {host}  {rule}: {message}")
}

/// Returns the output of an alert without a prefix such as `10:33:53.419063181: Warning `. Time and
/// priority have their own columns.
fn message(alert: &Alert) -> String {
    let marker = format!(": {} ", alert.priority);
    match alert.output.split_once(&marker) {
        Some((time, rest)) if !time.contains(' ') => rest.to_owned(),
        Some(_) | None => alert.output.clone(),
    }
}

/// Truncates an RFC 3339 time to seconds.
fn seconds(time: &str) -> String {
    match time.split_once('.') {
        Some((whole, _)) => format!("{whole}Z"),
        None => time.to_owned(),
    }
}
