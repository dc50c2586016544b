//! Renders an incident's log, filtered by the user's scope.

use tiercel_alert::InternalRule;
use tiercel_proto::response::{Outcome, Requester};
use tiercel_rest::{self as rest, LogEntryKind};
use tiercel_state::{
    Attribution, Classification, Decision, Incident, IncidentEvent, LogEntry, SenderKind, rfc3339,
};

use crate::auth::Principal;
use crate::resources::to_rest;

/// Converts the log to its REST representation. `incident` must already be restricted to the user's
/// scope.
pub(super) fn describe(incident: &Incident, principal: &Principal) -> Vec<rest::LogEntry> {
    let entries = incident.log.iter();
    entries
        .filter(|entry| is_visible(entry, principal))
        .map(|entry| describe_entry(entry, incident, principal))
        .collect()
}

/// Entries for response actions can name out-of-scope pods or rules, so scoped users see only the
/// actions that they requested. Attributions can name out-of-scope senders.
fn is_visible(entry: &LogEntry, principal: &Principal) -> bool {
    if principal.access.scope.is_empty() {
        return true;
    }
    let IncidentEvent::Responded { record, .. } = &entry.event else {
        return !matches!(entry.event, IncidentEvent::Attributed(_));
    };
    matches!(&record.requester, Requester::User { author, .. } if *author == principal.author.to_string())
}

fn describe_entry(entry: &LogEntry, incident: &Incident, principal: &Principal) -> rest::LogEntry {
    let (kind, text) = describe_event(&entry.event, incident);
    let mut result = rest::LogEntry {
        at: rfc3339(entry.at),
        kind,
        text,
        ..rest::LogEntry::default()
    };

    if let IncidentEvent::Decided {
        author,
        decision,
        note,
    } = &entry.event
    {
        result.author = Some(author.to_string());
        if let Decision::Resolve(classification) = decision {
            result.classification = classification.map(to_rest::classification);
        }

        // Other users' notes can reveal out-of-scope details.
        if principal.access.scope.is_empty() || **author == principal.author.to_string() {
            result.note = note.to_string();
        }
    }
    if let IncidentEvent::Responded { record, .. } = &entry.event
        && record.outcome != Outcome::Expired
    {
        result.author = Some(record.requester.to_string());
        if let Requester::User { note, .. } = &record.requester {
            result.note.clone_from(note);
        }
    }
    result
}

fn describe_event(event: &IncidentEvent, incident: &Incident) -> (LogEntryKind, String) {
    match event {
        IncidentEvent::Notified { receiver } => {
            (LogEntryKind::Notified, format!("{receiver} was notified"))
        }
        IncidentEvent::Decided {
            author, decision, ..
        } => {
            let (kind, action) = describe_decision(decision);
            (kind, format!("{author} {action}"))
        }
        IncidentEvent::Reopened { rule }
            if rule.as_deref() == Some(InternalRule::ContainmentEnded.name()) =>
        {
            (
                LogEntryKind::Reopened,
                "reopened because a pause or isolation ended".to_owned(),
            )
        }
        IncidentEvent::Reopened { rule } => {
            // Only name the rule if the user can see one of its alerts.
            let visible = incident
                .rules
                .iter()
                .find(|candidate| Some(&candidate.name) == rule.as_ref());
            let text = match visible {
                Some(rule) => format!("reopened by a new alert: {}", rule.name),
                None => "reopened by new alerts".to_owned(),
            };
            (LogEntryKind::NewFindings, text)
        }
        IncidentEvent::Responded { agent, record } if record.outcome == Outcome::Expired => (
            LogEntryKind::Response,
            format!("{}: {}", agent.name, record.describe()),
        ),
        IncidentEvent::Responded { agent, record } => (
            LogEntryKind::Response,
            format!(
                "{}, requested by {}: {}",
                agent.name,
                record.requester,
                record.describe()
            ),
        ),
        IncidentEvent::Attributed(Attribution { user, reporter }) => {
            let kind = if reporter.kind == SenderKind::Agent {
                "agent"
            } else {
                "HTTP client"
            };
            let user = user.as_deref().unwrap_or("more users than can be listed");
            let text = format!(
                "{kind} {} reported a matching API request by {user}",
                reporter.name
            );
            (LogEntryKind::Attributed, text)
        }
        IncidentEvent::Recovered => (
            LogEntryKind::Recovered,
            "resolved because the component recovered".to_owned(),
        ),
        IncidentEvent::Expired => (
            LogEntryKind::Expired,
            "expired without triage because its sender has too many incidents".to_owned(),
        ),
    }
}

fn describe_decision(decision: &Decision) -> (LogEntryKind, String) {
    match decision {
        Decision::Acknowledge => (LogEntryKind::Acknowledged, "acknowledged it".to_owned()),
        Decision::AcknowledgeFromMessage => (
            LogEntryKind::Acknowledged,
            "acknowledged it from a message".to_owned(),
        ),
        Decision::Resolve(None) => (
            LogEntryKind::Resolved,
            "resolved it without a verdict".to_owned(),
        ),
        Decision::Resolve(Some(classification)) => {
            let verdict = match classification {
                Classification::TruePositive => "an attack",
                Classification::Benign => "not an attack",
                Classification::FalsePositive => "a false positive",
            };
            (LogEntryKind::Resolved, format!("resolved it as {verdict}"))
        }
        Decision::Reopen => (LogEntryKind::Reopened, "reopened it".to_owned()),
        Decision::Assign(Some(assignee)) => {
            (LogEntryKind::Assigned, format!("assigned it to {assignee}"))
        }
        Decision::Assign(None) => (LogEntryKind::Assigned, "removed the assignee".to_owned()),
        Decision::Comment => (LogEntryKind::Commented, "commented".to_owned()),
    }
}
