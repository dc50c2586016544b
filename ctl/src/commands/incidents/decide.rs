//! The triage commands: `incidents acknowledge`, `resolve`, `reopen`, `assign` and `comment`. Each
//! command submits a *decision*, which applies one action to one or more incidents.

use std::collections::BTreeSet;
use std::time::SystemTime;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use tiercel_cli::escape_controls;
use tiercel_config::pluralize;
use tiercel_rest::{
    AssessmentStatus, Classification, DecisionAction, DecisionResult, Incident, IncidentStatus,
    Incidents, NO_END, NewDecision, NewSilence, NewSilenceProposal, SeenIncident, SilenceAdded,
    SilenceProposal,
};

use super::{INCIDENTS, activity};
use crate::client::Client;
use crate::commands::silences::{SILENCES, format_end};
use crate::commands::watches;
use crate::output::{Output, message, warn};

/// The maximum number of incidents per decision. Matches the server's limit.
const INCIDENTS_PER_DECISION_MAX: usize = 1_000;

/// The maximum number of incidents to assess before they are resolved.
const ASSESSMENTS_MAX: usize = 10;

#[derive(Debug, Args)]
pub(crate) struct DecisionArguments {
    /// Incident IDs, as shown by `incidents list`. Use ID@REVISION from `incidents show` to exclude
    /// findings that arrived after that revision.
    #[arg(value_name = "ID", value_parser = parse_incident_ref, required_unless_present = "group", conflicts_with = "group")]
    incidents: Vec<SeenIncident>,

    /// Select the incidents in this group, as shown by `incidents queue`.
    #[arg(long, value_name = "KEY")]
    group: Option<String>,

    /// Note to add to each incident's log.
    #[arg(long, short, default_value = "")]
    note: String,
}

#[derive(Debug, Args)]
pub(crate) struct ResolveArguments {
    #[command(flatten)]
    decision: DecisionArguments,

    /// Whether this was an attack, authorized activity or a false alarm.
    #[arg(long, value_parser = ["true_positive", "benign", "false_positive"])]
    classification: String,

    /// Also watch for the attack's recommended indicators on all nodes. Specify a duration such as
    /// 14days. To choose the indicators, use `watch start`.
    #[arg(long, value_name = "DURATION", conflicts_with = "silence")]
    watch: Option<humantime::Duration>,

    /// Also silence the same activity from the same origin. Specify a duration such as 30days, or
    /// `forever`.
    #[arg(long, value_parser = parse_silence_end, value_name = "DURATION")]
    silence: Option<String>,

    /// Silence the rules that routine administration triggers, instead of the rules that fired.
    /// Applies only if the origin is a login.
    #[arg(long, requires = "silence")]
    administration: bool,

    /// Hosts that the silence applies to, such as 'db-1,web-*' or '*' [default: the incidents'
    /// hosts].
    #[arg(long, requires = "silence", value_delimiter = ',')]
    hosts: Option<Vec<String>>,

    /// Client addresses that the silence applies to, such as '192.0.2.*' [default: the address that
    /// the login came from].
    #[arg(long, requires = "silence", value_delimiter = ',')]
    addresses: Option<Vec<String>>,
}

/// Converts a duration to the end time of a silence that starts now.
fn parse_silence_end(text: &str) -> anyhow::Result<String> {
    if text == "forever" {
        return Ok(NO_END.to_owned());
    }

    let duration = humantime::parse_duration(text)
        .ok()
        .filter(|duration| !duration.is_zero());
    duration
        .and_then(|duration| format_end(SystemTime::now().checked_add(duration)))
        .context("expected a duration such as 30days, or `forever`")
}

fn parse_incident_ref(text: &str) -> Result<SeenIncident, String> {
    let (id, revision) = match text.trim().split_once('@') {
        Some((id, revision)) => {
            let invalid = |_| format!("invalid revision `{revision}`: expected ID or ID@NUMBER");
            (id, Some(revision.parse().map_err(invalid)?))
        }
        None => (text.trim(), None),
    };
    Ok(SeenIncident {
        id: id.to_owned(),
        revision,
    })
}

impl DecisionArguments {
    /// Builds a decision that applies `action` to the selected incidents.
    pub(super) async fn prepare(
        &self,
        client: &Client,
        action: DecisionAction,
    ) -> anyhow::Result<NewDecision> {
        let incidents = match &self.group {
            Some(group) => fetch_group_incidents(client, group, &action).await?,
            None => self.incidents.clone(),
        };
        Ok(NewDecision {
            incidents,
            action,
            note: self.note.clone(),
            ..NewDecision::default()
        })
    }
}

/// Fetches the incidents in `group` that `action` currently applies to. Never includes resolved or
/// expired incidents.
async fn fetch_group_incidents(
    client: &Client,
    group: &str,
    action: &DecisionAction,
) -> anyhow::Result<Vec<SeenIncident>> {
    let status = if *action == DecisionAction::Acknowledge {
        "open"
    } else if *action == DecisionAction::Reopen {
        "acknowledged"
    } else {
        "open,acknowledged"
    };
    ensure!(
        !group.trim().is_empty(),
        "--group is empty; run `tiercelctl incidents queue` to list group keys"
    );

    let query = [
        ("group", group.trim().to_owned()),
        ("status", status.to_owned()),
        ("sort", "priority".to_owned()),
        ("limit", INCIDENTS_PER_DECISION_MAX.to_string()),
    ];
    let page: Incidents = client.get(INCIDENTS, &query).await?;
    if page.incidents.is_empty() {
        let status = status.replace(',', " or ");
        bail!(
            "group {group} has no {status} incidents; run `tiercelctl incidents queue` to list \
             groups"
        );
    }
    if page.total > page.incidents.len() {
        let remaining = page.total - page.incidents.len();
        warn(&[format!(
            "the group has {}; run the command again to include the rest",
            pluralize(remaining, "more incident")
        )]);
    }

    let incidents = page.incidents.into_iter().map(|incident| SeenIncident {
        id: incident.id,
        revision: None,
    });
    Ok(incidents.collect())
}

/// Submits a decision and prints a summary of each affected incident.
pub(super) async fn submit(
    client: &Client,
    decision: &NewDecision,
    output: &mut Output,
) -> anyhow::Result<()> {
    let result: DecisionResult = client
        .post(&format!("{INCIDENTS}/decisions"), decision)
        .await?;
    output.document(&result, |result| {
        result.incidents.iter().flat_map(describe).collect()
    })?;

    let is_open = |incident: &Incident| incident.status == IncidentStatus::Open;
    if decision.action == DecisionAction::Acknowledge && result.incidents.iter().any(is_open) {
        warn(&["an incident has newer findings, so it is still open".to_owned()]);
    }
    Ok(())
}

/// Warns about what is left of the attacks. A failed check doesn't block the decision.
async fn warn_about_what_is_left(client: &Client, decision: &NewDecision) {
    if decision.incidents.len() > ASSESSMENTS_MAX {
        warn(&[format!(
            "only the first {ASSESSMENTS_MAX} incidents were checked for what is left"
        )]);
    }

    // The incidents of a group share an assessment.
    let mut warned = BTreeSet::new();
    for incident in decision.incidents.iter().take(ASSESSMENTS_MAX) {
        let Some(assessment) = activity::assess_or_warn(client, &incident.id).await else {
            continue;
        };
        let running = assessment
            .tracked
            .iter()
            .map(|process| format!("still running: {}", process.describe()));
        let needs_attention = matches!(
            assessment.status,
            AssessmentStatus::Running | AssessmentStatus::NeedsReview
        );
        let lines = running.chain(needs_attention.then(|| assessment.summary.clone()));
        warn(&Vec::from_iter(
            lines.filter(|line| warned.insert(line.clone())),
        ));
    }
}

/// Resolves incidents and optionally silences their rules.
pub(super) async fn resolve(
    client: &Client,
    arguments: &ResolveArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let classification = Classification::from(arguments.classification.as_str());
    let is_attack = classification == Classification::TruePositive;
    ensure!(
        is_attack || arguments.watch.is_none(),
        "--watch requires --classification true_positive"
    );

    let mut decision = arguments
        .decision
        .prepare(client, DecisionAction::Resolve)
        .await?;
    decision.classification = Some(classification);
    warn_about_what_is_left(client, &decision).await;

    let Some(ends_at) = &arguments.silence else {
        submit(client, &decision, output).await?;
        if is_attack {
            watch_indicators(client, &decision, arguments.watch, output).await?;
        }
        return Ok(());
    };

    ensure!(
        !is_attack,
        "--silence would hide a repeat of this attack; use it only with benign or false_positive"
    );

    let request = NewSilenceProposal {
        incidents: decision
            .incidents
            .iter()
            .map(|incident| incident.id.clone())
            .collect(),
        administration: Some(arguments.administration),
        hosts: arguments.hosts.clone(),
        addresses: arguments.addresses.clone(),
    };
    let proposal: SilenceProposal = client
        .post(&format!("{INCIDENTS}/silence-proposal"), &request)
        .await?;
    warn(&proposal.warnings);

    // Resolve first, so that nothing is silenced if new findings cause the decision to fail.
    for (incident, proposed) in decision.incidents.iter_mut().zip(&proposal.incidents) {
        incident.revision = incident.revision.or(proposed.revision);
    }
    submit(client, &decision, output).await?;

    let silence = NewSilence {
        matchers: proposal.matchers,
        starts_at: None,
        ends_at: ends_at.clone(),
        comment: silence_comment(&decision.note),
        recurrence: None,
    };
    let added: SilenceAdded = client
        .post(SILENCES, &silence)
        .await
        .context("resolved the incidents, but failed to create the silence")?;

    message(&escape_controls(&proposal.description));
    let end = if ends_at == NO_END {
        "removed"
    } else {
        ends_at
    };
    output.document(&added, |added| {
        let matchers = silence.matchers.join(", ");
        vec![format!(
            "added silence {} (active until {end}): {matchers}",
            added.silence_id
        )]
    })
}

/// Watches each incident's recommended indicators or, without a duration, explains how to.
async fn watch_indicators(
    client: &Client,
    decision: &NewDecision,
    duration: Option<humantime::Duration>,
    output: &mut Output,
) -> anyhow::Result<()> {
    let mut has_failed = false;
    for SeenIncident { id, .. } in &decision.incidents {
        let Some(duration) = duration else {
            message(&format!(
                "to be alerted if this attacker returns, run `tiercelctl watch start {id}`"
            ));
            continue;
        };
        if let Err(error) = watches::start(client, id, Vec::new(), duration, output).await {
            warn(&[format!("{id}: {error:#}")]);
            has_failed = true;
        }
    }
    ensure!(
        !has_failed,
        "resolved the incidents, but failed to start some watches"
    );
    Ok(())
}

fn silence_comment(note: &str) -> String {
    if note.is_empty() {
        "resolved as expected"
    } else {
        note
    }
    .to_owned()
}

/// Formats an incident after a decision: a status line, then one line per rule.
fn describe(incident: &Incident) -> Vec<String> {
    let mut lines = vec![format!(
        "{}: {} ({})",
        super::format_status(incident),
        incident.name,
        incident.id
    )];
    for rule in &incident.rules {
        lines.push(format!(
            "  {} {} (findings: {}, alerts: {})",
            rule.priority, rule.name, rule.findings, rule.alerts
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn revision_suffix_is_optional() {
        let parsed = |text| parse_incident_ref(text).map(|seen| (seen.id, seen.revision));

        assert_eq!(parsed("a-1-1-7"), Ok(("a-1-1-7".to_owned(), None)));
        assert_eq!(parsed("a-1-1-7@3"), Ok(("a-1-1-7".to_owned(), Some(3))));
        assert!(parsed("a-1-1-7@").is_err());
    }

    #[test]
    fn result_lists_every_affected_rule() {
        let incident = from_value(json!({
            "id": "a-1-1-7", "name": "db-1, service cron", "status": "resolved", "classification": "benign", "assignee": "ada",
            "rules": [
                {"name": "Read", "priority": "Warning", "findings": 2, "alerts": 9},
                {"name": "Miner", "priority": "Critical", "findings": 1, "alerts": 1},
            ],
        }));

        assert_eq!(
            describe(&incident.unwrap()),
            [
                "resolved as benign, assigned to ada: db-1, service cron (a-1-1-7)",
                "  Warning Read (findings: 2, alerts: 9)",
                "  Critical Miner (findings: 1, alerts: 1)",
            ]
        );
    }
}
