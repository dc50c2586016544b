//! `incidents acknowledge`, `resolve`, `reopen`, `assign` and `comment`.

use std::time::SystemTime;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use tiercel_cli::escape_controls;
use tiercel_rest::{
    Classification, DecisionAction, DecisionResult, Incident, IncidentStatus, Incidents,
    MissingHost, NO_END, NewDecision, NewSilence, NewSilenceProposal, SeenIncident, SilenceAdded,
    SilenceProposal,
};

use super::{INCIDENTS, activity};
use crate::client::Client;
use crate::commands::silences::{SILENCES, format_end};
use crate::output::{Output, message, warn};

/// Limit for the incidents of one decision, as on the server.
const DECIDED_MAX: usize = 1_000;

/// Limit for the incidents of a decision whose running processes are checked.
const CHECKED_MAX: usize = 10;

#[derive(Debug, Args)]
pub(crate) struct DecisionArguments {
    /// IDs, as shown by `incidents list`. With ID@REVISION, as shown by `incidents show`, the
    /// decision does not cover findings that have arrived since.
    #[arg(value_name = "ID", value_parser = parse_seen, required_unless_present = "group", conflicts_with = "group")]
    incidents: Vec<SeenIncident>,

    /// Decide about the incidents of this group, as shown by `incidents queue`.
    #[arg(long, value_name = "KEY")]
    group: Option<String>,

    /// Note for the log of each incident.
    #[arg(long, short, default_value = "")]
    note: String,
}

#[derive(Debug, Args)]
pub(crate) struct ResolveArguments {
    #[command(flatten)]
    decision: DecisionArguments,

    /// An attack, a permitted activity, or a wrong rule.
    #[arg(long, value_parser = ["true_positive", "benign", "false_positive"])]
    classification: String,

    /// Also silence this activity from this origin, for a duration such as 30days, or `forever`.
    #[arg(long, value_parser = parse_silence_end, value_name = "DURATION")]
    silence: Option<String>,

    /// Silence a login's routine administration instead of only the rules that alerted.
    #[arg(long, requires = "silence")]
    administration: bool,

    /// Hosts for the silence, such as 'db-1,web-*' or '*' [default: the incidents' hosts].
    #[arg(long, requires = "silence", value_delimiter = ',')]
    hosts: Option<Vec<String>>,

    /// Client addresses for the silence, such as '192.0.2.*' [default: the login's address].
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
        .filter(|it| !it.is_zero());
    duration
        .and_then(|duration| format_end(SystemTime::now().checked_add(duration)))
        .context("expected a duration such as 30days, or `forever`")
}

fn parse_seen(text: &str) -> Result<SeenIncident, String> {
    let (id, revision) = match text.trim().split_once('@') {
        Some((id, revision)) => {
            let invalid = |_| format!("`{revision}` is not a revision; expected ID or ID@NUMBER");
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
    /// Returns the decision with this action about the selected incidents.
    pub(super) async fn prepare(
        &self,
        client: &Client,
        action: DecisionAction,
    ) -> anyhow::Result<NewDecision> {
        let incidents = match &self.group {
            Some(group) => incidents_of_group(client, group, &action).await?,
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

/// Returns the incidents that an incident group has now, and that the action applies to.
async fn incidents_of_group(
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
        "--group is empty; `tiercelctl incidents queue` shows the keys"
    );

    let query = [
        ("group", group.trim().to_owned()),
        ("status", status.to_owned()),
        ("sort", "priority".to_owned()),
        ("limit", DECIDED_MAX.to_string()),
    ];
    let page: Incidents = client.get(INCIDENTS, &query).await?;
    if page.incidents.is_empty() {
        let status = status.replace(',', " or ");
        bail!(
            "group {group} has no {status} incident; `tiercelctl incidents queue` shows the groups"
        );
    }
    if page.total > page.incidents.len() {
        let rest = page.total - page.incidents.len();
        warn(&[format!(
            "the group has {rest} more incidents; repeat the command for them"
        )]);
    }

    let seen = page.incidents.into_iter().map(|incident| SeenIncident {
        id: incident.id,
        revision: None,
    });
    Ok(seen.collect())
}

/// Sends a decision, and prints what each of its incidents contains.
pub(super) async fn send(
    client: &Client,
    decision: &NewDecision,
    output: &mut Output,
) -> anyhow::Result<()> {
    let decided: DecisionResult = client
        .post(&format!("{INCIDENTS}/decisions"), decision)
        .await?;
    output.document(&decided, |decided| {
        decided.incidents.iter().flat_map(describe).collect()
    })?;

    let is_open = |incident: &Incident| incident.status == IncidentStatus::Open;
    if decision.action == DecisionAction::Acknowledge && decided.incidents.iter().any(is_open) {
        warn(&["an incident has newer findings, so it is still open".to_owned()]);
    }
    Ok(())
}

/// Warns of each process that has alerted and still runs, and of each host that cannot be asked. A check
/// that fails prevents no decision.
async fn warn_of_running_processes(client: &Client, decision: &NewDecision) {
    for seen in decision.incidents.iter().take(CHECKED_MAX) {
        let Ok(running) = activity::running(client, &seen.id).await else {
            continue;
        };
        // If not all alerts are known, any process may have alerted.
        let processes = running.processes.iter();
        for process in processes.filter(|it| it.alerted || !running.alerts_complete) {
            warn(&[format!("still running: {}", activity::describe(process))]);
        }
        for MissingHost { hostname, reason } in &running.missing {
            warn(&[format!("processes may still run on {hostname}: {reason}")]);
        }
    }
}

/// Resolves incidents, and silences their rules if that was requested.
pub(super) async fn resolve(
    client: &Client,
    arguments: &ResolveArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let classification = Classification::from(arguments.classification.as_str());
    let is_attack = classification == Classification::TruePositive;

    let mut decision = arguments
        .decision
        .prepare(client, DecisionAction::Resolve)
        .await?;
    decision.classification = Some(classification);
    warn_of_running_processes(client, &decision).await;

    let Some(ends_at) = &arguments.silence else {
        return send(client, &decision, output).await;
    };

    ensure!(
        !is_attack,
        "--silence would hide the return of an attack; use it with benign or false_positive"
    );

    let request = NewSilenceProposal {
        incidents: decision
            .incidents
            .iter()
            .map(|seen| seen.id.clone())
            .collect(),
        administration: Some(arguments.administration),
        hosts: arguments.hosts.clone(),
        addresses: arguments.addresses.clone(),
    };
    let proposal: SilenceProposal = client
        .post(&format!("{INCIDENTS}/silence-proposal"), &request)
        .await?;
    warn(&proposal.warnings);

    // The incidents are resolved first. If that fails because of new findings, nothing is silenced.
    for (seen, proposed) in decision.incidents.iter_mut().zip(&proposal.incidents) {
        seen.revision = seen.revision.or(proposed.revision);
    }
    send(client, &decision, output).await?;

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
            "silence {} until {end}: {matchers}",
            added.silence_id
        )]
    })
}

fn silence_comment(note: &str) -> String {
    if note.is_empty() {
        "resolved as expected"
    } else {
        note
    }
    .to_owned()
}

/// Describes an incident after a decision: one line with its status, and one for each rule.
fn describe(incident: &Incident) -> Vec<String> {
    let mut lines = vec![format!(
        "{}: {} ({})",
        super::status(incident),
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
    fn revision_follows_the_id_and_is_optional() {
        let parsed = |text| parse_seen(text).map(|seen| (seen.id, seen.revision));

        assert_eq!(parsed("a-1-1-7"), Ok(("a-1-1-7".to_owned(), None)));
        assert_eq!(parsed("a-1-1-7@3"), Ok(("a-1-1-7".to_owned(), Some(3))));
        assert!(parsed("a-1-1-7@").is_err());
    }

    #[test]
    fn result_names_every_rule_that_the_decision_has_covered() {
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
