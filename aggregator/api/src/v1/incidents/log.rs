//! The log of an incident, as a user may read it.

use tiercel_proto::response::Requester;
use tiercel_rest::{self as rest, LogEntryKind};
use tiercel_state::{Classification, Decision, Incident, IncidentEvent, LogEntry, rfc3339};

use crate::auth::Principal;
use crate::resources::to_rest;

/// Converts the log. `incident` must be reduced to what the user may see.
pub(super) fn describe(incident: &Incident, principal: &Principal) -> Vec<rest::LogEntry> {
    let entries = incident.log.iter();
    entries
        .filter(|entry| may_see(entry, principal))
        .map(|entry| describe_entry(entry, incident, principal))
        .collect()
}

/// Returns whether the user may see an entry of the log. An entry about a response can name a pod
/// or a rule outside of the user's scope, so users with a scope see only their own responses.
fn may_see(entry: &LogEntry, principal: &Principal) -> bool {
    let IncidentEvent::Responded { record, .. } = &entry.event else {
        return true;
    };
    principal.access.scope.is_empty()
        || matches!(&record.requester, Requester::User { author, .. } if *author == principal.author.to_string())
}

fn describe_entry(entry: &LogEntry, incident: &Incident, principal: &Principal) -> rest::LogEntry {
    let (kind, text) = describe_event(&entry.event, incident);
    let mut described = rest::LogEntry {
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
        described.author = Some(author.to_string());
        if let Decision::Resolve(classification) = decision {
            described.classification = Some(to_rest::classification(*classification));
        }

        // The note of somebody else can mention what is outside of the user's scope.
        if principal.access.scope.is_empty() || **author == principal.author.to_string() {
            described.note = note.to_string();
        }
    }
    if let IncidentEvent::Responded { record, .. } = &entry.event {
        described.author = Some(record.requester.to_string());
        if let Requester::User { note, .. } = &record.requester {
            described.note.clone_from(note);
        }
    }
    described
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
        IncidentEvent::Reopened { rule } => {
            // The rule is named only if the user may see one of its alerts.
            let visible = incident
                .rules
                .iter()
                .find(|known| Some(&known.name) == rule.as_ref());
            let text = match visible {
                Some(rule) => format!("open again because of a new finding: {}", rule.name),
                None => "open again because of new findings".to_owned(),
            };
            (LogEntryKind::NewFindings, text)
        }
        IncidentEvent::Responded { agent, record } => (
            LogEntryKind::Response,
            format!(
                "{}, asked by {}: {}",
                agent.name,
                record.requester,
                record.describe()
            ),
        ),
        IncidentEvent::Recovered => (
            LogEntryKind::Recovered,
            "resolved because the component is healthy again".to_owned(),
        ),
        IncidentEvent::Expired => (
            LogEntryKind::Expired,
            "expired without a decision, because its sender has too many incidents".to_owned(),
        ),
    }
}

fn describe_decision(decision: &Decision) -> (LogEntryKind, String) {
    match decision {
        Decision::Acknowledge => (LogEntryKind::Acknowledged, "acknowledged it".to_owned()),
        Decision::Resolve(classification) => {
            let verdict = match classification {
                Classification::TruePositive => "an attack",
                Classification::Benign => "expected",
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
