//! The `silence` commands.

use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use clap::{Args, Subcommand};
use tiercel_config::pluralize;
use tiercel_rest::{
    Empty, NO_END, NewSilence, Preview, Recurrence, Silence, SilenceAdded, SilenceState,
};

use crate::client::Client;
use crate::output::{Output, message, warn};
use crate::table::Table;

pub(super) const SILENCES: &str = "/api/v2/silences";

/// How far back `silence add` searches for alerts that the silence would have matched.
const PREVIEW_SINCE: &str = "24h";

/// The earliest time that RFC 3339 can't represent.
const YEAR_10000: Duration = Duration::from_secs(253_402_300_800);

#[derive(Debug, Subcommand)]
pub(crate) enum SilenceCommand {
    /// Add a silence, and show which alerts it would have matched in the last 24 hours.
    Add(SilenceArguments),
    /// List active and pending silences.
    List {
        /// Include expired silences.
        #[arg(long)]
        all: bool,
    },
    /// Expire silences now.
    Expire {
        /// IDs, as shown by `silence list`.
        #[arg(required = true)]
        ids: Vec<String>,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct SilenceArguments {
    /// Matchers in the form FIELD OPERATOR VALUE, using the operators = != =~ !~ < <= > >=. An
    /// alert must match all of them.
    #[arg(required = true, value_name = "MATCHER")]
    matchers: Vec<String>,

    /// Start time in UTC, such as 2027-01-09T02:00:00Z [default: now].
    #[arg(long, value_parser = humantime::parse_rfc3339, value_name = "TIME")]
    start: Option<SystemTime>,

    /// How long the silence lasts, or with --every, how long each occurrence lasts.
    #[arg(long, default_value = "1h", value_parser = humantime::parse_duration, value_name = "DURATION")]
    duration: Duration,

    /// Repeat the silence at this interval, such as 1day.
    #[arg(long, requires = "until", value_parser = humantime::parse_duration, value_name = "DURATION")]
    every: Option<Duration>,

    /// When to stop repeating, in UTC.
    #[arg(long, requires = "every", value_parser = humantime::parse_rfc3339, value_name = "TIME")]
    until: Option<SystemTime>,

    /// Reason for the silence.
    #[arg(long, short, default_value = "")]
    comment: String,

    /// Show matching alerts from the last 24 hours without adding the silence.
    #[arg(long)]
    preview: bool,

    /// Allow matchers that match nearly all alerts.
    #[arg(long)]
    force: bool,
}

pub(crate) async fn run(
    client: &Client,
    command: &SilenceCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    match command {
        SilenceCommand::Add(arguments) => add(client, arguments, output).await,
        SilenceCommand::List { all } => list(client, *all, output).await,
        SilenceCommand::Expire { ids } => expire(client, ids, output).await,
    }
}

/// Previews the silence, and then adds it unless `--preview` is set.
async fn add(
    client: &Client,
    arguments: &SilenceArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let mut query = Vec::new();
    for matcher in &arguments.matchers {
        query.push(("match", matcher.clone()));
    }
    query.push(("since", PREVIEW_SINCE.to_owned()));

    let preview: Preview = client.get("/api/v1/silences/preview", &query).await?;
    warn(&preview.warnings);
    if arguments.preview {
        return output.document(&preview, |preview| vec![preview_text(preview)]);
    }
    message(&preview_text(&preview));

    let silence = new_silence(arguments, SystemTime::now())?;
    let added: SilenceAdded = client
        .post(&format!("{SILENCES}?force={}", arguments.force), &silence)
        .await?;
    output.document(&added, |added| vec![added.silence_id.clone()])
}

fn new_silence(arguments: &SilenceArguments, now: SystemTime) -> anyhow::Result<NewSilence> {
    let format_time = |at| humantime::format_rfc3339_millis(at).to_string();
    let format_duration = |duration| humantime::format_duration(duration).to_string();

    let start = arguments.start.unwrap_or(now);
    let ends_at = arguments.until.or(start.checked_add(arguments.duration));
    let ends_at = format_end(ends_at).context("--duration is too long")?;

    Ok(NewSilence {
        matchers: arguments.matchers.clone(),
        starts_at: arguments.start.map(format_time),
        ends_at,
        comment: arguments.comment.clone(),
        recurrence: arguments.every.map(|every| Recurrence {
            every: format_duration(every),
            duration: format_duration(arguments.duration),
        }),
    })
}

/// Formats a silence's end time. Returns `None` if it is out of range.
pub(super) fn format_end(ends_at: Option<SystemTime>) -> Option<String> {
    let ends_at = ends_at.filter(|at| *at < SystemTime::UNIX_EPOCH + YEAR_10000)?;
    Some(humantime::format_rfc3339_millis(ends_at).to_string())
}

async fn list(client: &Client, all: bool, output: &mut Output) -> anyhow::Result<()> {
    let mut silences: Vec<Silence> = client.get(SILENCES, &[]).await?;
    silences.retain(|silence| all || silence.status.state != SilenceState::Expired);
    output.list(&silences, table, "no silences")
}

async fn expire(client: &Client, ids: &[String], output: &mut Output) -> anyhow::Result<()> {
    for id in ids {
        let Empty {} = client
            .delete(&format!("/api/v2/silence/{}", id.trim()), &[])
            .await?;
        if !output.is_structured() {
            output.line(&format!("expired silence {}", id.trim()))?;
        }
    }
    Ok(())
}

/// Describes in one sentence which alerts a silence would have matched.
fn preview_text(preview: &Preview) -> String {
    let at_least = if preview.complete { "" } else { "at least " };
    let mut text = format!(
        "would have silenced {at_least}{} in the last 24 hours, {} of which triggered a \
         notification",
        pluralize(preview.alerts, "alert"),
        preview.notified,
    );

    let rules: Vec<_> = preview
        .top_rules
        .iter()
        .map(|top| format!("{}: {}", top.rule, top.alerts))
        .collect();
    if !rules.is_empty() {
        text.push_str(&format!(" ({})", rules.join(", ")));
    }

    let resources: Vec<_> = preview
        .top_resources
        .iter()
        .map(|top| top.resource.as_str())
        .collect();
    if !resources.is_empty() {
        text.push_str(&format!(", on {}", resources.join(", ")));
        if preview.resources > resources.len() {
            let more = preview.resources - resources.len();
            text.push_str(&format!(" and {more} more"));
        }
    }

    if preview.open_incidents > 0 {
        text.push_str(&format!(
            "; {} with matching alerts will remain open",
            pluralize(preview.open_incidents, "incident")
        ));
    }
    text
}

fn table(silences: &[Silence]) -> Table {
    let mut table = Table::new(&[
        "ID", "STATE", "ENDS", "ALERTS", "AUTHOR", "MATCHERS", "COMMENT",
    ]);
    for silence in silences {
        let matchers: Vec<_> = silence
            .matchers
            .iter()
            .map(|matcher| matcher.text.as_str())
            .collect();
        table.row(&[
            &silence.id,
            &state_text(silence),
            if silence.ends_at.as_str() < NO_END {
                &silence.ends_at
            } else {
                "never"
            },
            &silence.alerts.to_string(),
            &silence.created_by,
            &matchers.join(", "),
            &silence.comment,
        ]);
    }
    table
}

/// Formats a silence's state, including its schedule if it is pending or recurring.
fn state_text(silence: &Silence) -> String {
    let mut text = silence.status.state.to_string();
    if silence.status.state == SilenceState::Pending || silence.recurrence.is_some() {
        text.push_str(&format!(", starting at {}", silence.starts_at));
    }
    if let Some(Recurrence { duration, every }) = &silence.recurrence {
        text.push_str(&format!(" ({duration} every {every})"));
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn preview_counts_alerts_and_notifications() {
        let preview = from_value(json!({
            "alerts": 412, "notified": 12, "complete": false, "top_rules": [{"rule": "Read", "alerts": 400}],
            "open_incidents": 2, "resources": 9, "top_resources": [{"resource": "web-1", "alerts": 400}, {"resource": "shop/db", "alerts": 5}],
        }))
        .unwrap();
        assert_eq!(
            preview_text(&preview),
            "would have silenced at least 412 alerts in the last 24 hours, 12 of which triggered \
             a notification (Read: 400), on web-1, shop/db and 7 more; 2 incidents with matching \
             alerts will remain open"
        );
    }

    #[test]
    fn silence_can_start_later_and_recur() {
        // Returns `[start, end, recurrence]` for a silence created at the Unix epoch, or `None` if
        // the flags are rejected.
        let parse_schedule = |flags: &str| {
            let words = ["add", "rule=Read"]
                .into_iter()
                .chain(flags.split_whitespace());
            let matches = SilenceArguments::augment_args(clap::Command::new("add"))
                .try_get_matches_from(words)
                .ok()?;
            let arguments = clap::FromArgMatches::from_arg_matches(&matches).unwrap();
            let silence = new_silence(&arguments, SystemTime::UNIX_EPOCH).ok()?;
            Some(json!([
                silence.starts_at,
                silence.ends_at,
                silence.recurrence
            ]))
        };

        // By default, a silence starts immediately and lasts an hour.
        assert_eq!(
            parse_schedule(""),
            Some(json!([null, "1970-01-01T01:00:00.000Z", null]))
        );
        assert_eq!(
            parse_schedule("--start 2027-01-09T02:00:00Z"),
            Some(json!([
                "2027-01-09T02:00:00.000Z",
                "2027-01-09T03:00:00.000Z",
                null
            ]))
        );

        // For a recurring silence, `--duration` is the length of each occurrence.
        assert_eq!(
            parse_schedule("--duration 2h --every 1day --until 2027-02-01T00:00:00Z"),
            Some(json!([null, "2027-02-01T00:00:00.000Z", {"every": "1day", "duration": "2h"}]))
        );

        // `--every` and `--until` require each other, times must be in UTC, and the end time must
        // be in range.
        for invalid in [
            "--every 1day",
            "--until 2027-02-01T00:00:00Z",
            "--start 2027-01-09T02:00:00+01:00",
            "--duration 9000years",
        ] {
            assert_eq!(parse_schedule(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn list_shows_author_and_matchers() {
        let silence = from_value(json!({
            "id": "7", "status": {"state": "active"}, "endsAt": "2026-11-23T12:00:00.000Z", "alerts": 3,
            "createdBy": "ada", "comment": "backup", "matchers": [{"text": "rule = Read"}, {"text": "proc.name = tar"}],
        }))
        .unwrap();
        assert_eq!(
            table(&[silence]).lines()[1],
            "7   active  2026-11-23T12:00:00.000Z  3       ada     rule = Read, proc.name = tar  backup"
        );
    }
}
