//! Validates activity searches, and describes their hits.

use std::sync::Arc;

use tiercel_alert::{Origin, OriginKind};
use tiercel_detection::search::SearchCondition;
use tiercel_investigation::describe::{describe_container, format_time};
use tiercel_proto::v1::{JournalEntry, OriginFields};
use tiercel_rest as rest;
use tiercel_state::{Incident, IncidentStatus, SenderKind};

use super::activity::scope_error;
use super::incidents;
use crate::auth::Principal;
use crate::{Api, ApiError};

/// The allowed length of the search string. A string below the minimum would match almost every
/// entry.
const TEXT_BYTES_RANGE: std::ops::RangeInclusive<usize> = 3..=512;

/// Returns the open and acknowledged incidents that the user can see.
pub(crate) async fn unresolved_incidents(
    api: &Api,
    principal: &Principal,
) -> Result<incidents::SearchResult, ApiError> {
    let unresolved = incidents::select(api, |incident| {
        matches!(
            incident.status,
            IncidentStatus::Open | IncidentStatus::Acknowledged
        )
    });
    incidents::restrict_to_scope(api, principal, unresolved).await
}

pub(crate) fn search_term(body: &rest::NewActivitySearch) -> Result<&str, ApiError> {
    let text = body.text.trim();
    if !TEXT_BYTES_RANGE.contains(&text.len()) {
        let length_hint = format!(
            "use {} to {} bytes",
            TEXT_BYTES_RANGE.start(),
            TEXT_BYTES_RANGE.end()
        );
        let reason = format!("invalid length ({} bytes)", text.len());
        return Err(ApiError::invalid_parameter("text", reason, length_hint));
    }
    Ok(text)
}

/// Returns the user's scope, or an error if it can't be applied to activity.
pub(crate) fn scope(principal: &Principal) -> Result<Option<SearchCondition>, ApiError> {
    let scope = principal.scope()?;
    if let Some(reason) = scope_error(scope.as_ref()) {
        return Err(ApiError::Forbidden {
            message: format!("you cannot search activity: {reason}"),
            hint: "ask an admin for a scope that uses only hostname, k8s.cluster.name, \
                 k8s.ns.name, k8s.pod.name, origin.kind, origin.name or origin.user"
                .to_owned(),
        });
    }
    Ok(scope)
}

pub(crate) fn origin(agent: &str, fields: &OriginFields) -> Origin {
    fields.to_alert(agent).identity("agent", agent).origin
}

/// Returns whether an incident has alerts from an origin in an agent's journal. Most keys can't
/// be compared, because the journal omits a shared session's addresses, and alerts may use a
/// hostname other than the agent's name.
pub(crate) fn has_origin(incident: &Incident, agent: &str, origin: &Origin) -> bool {
    let other = &incident.origin;
    // Only the key tells a pod's exec sessions apart.
    if origin.kind == OriginKind::ExecSession {
        return other.key == origin.key;
    }

    let mut senders = incident.contributors.iter().map(|item| &item.sender);
    (other.kind, &other.user, &other.name) == (origin.kind, &origin.user, &origin.name)
        && (other.address == origin.address || !origin.name.is_empty())
        && senders.any(|sender| sender.kind == SenderKind::Agent && *sender.name == *agent)
}

/// Describes a single journal entry as a match.
pub(crate) fn describe(
    agent: &str,
    fields: &OriginFields,
    entry: &JournalEntry,
    unresolved: &[Arc<Incident>],
) -> rest::ActivityMatch {
    let origin = origin(agent, fields);
    let incident = unresolved
        .iter()
        .filter(|incident| has_origin(incident, agent, &origin))
        .max_by_key(|incident| incident.last_at);

    rest::ActivityMatch {
        hostname: agent.to_owned(),
        container: entry.container.as_ref().map(describe_container),
        // The journal doesn't know who is attached to a shared session.
        origin: origin
            .describe_shared_session()
            .unwrap_or_else(|| origin.describe()),
        entries: 1,
        first_seen: format_time(entry.time_unix_micros),
        last_seen: format_time(entry.time_unix_micros),
        user: entry.user.clone(),
        activity: describe_entry(entry),
        entry: entry.id().unwrap_or_default().to_string(),
        incident: incident.map(|incident| incident.id.to_string()),
        uncertain: false,
    }
}

/// Returns the command line, followed by the entry's target, script or executable path if the
/// command line doesn't already contain it. A user searching for a hash needs the executable path,
/// which the command line usually omits.
pub(crate) fn describe_entry(entry: &JournalEntry) -> String {
    let details = [&entry.target, &entry.script, &entry.exe_path];
    let detail = details.into_iter().find(|detail| !detail.is_empty());
    match detail.filter(|detail| !entry.command_line.contains(*detail)) {
        Some(detail) => format!("{} → {detail}", entry.command_line),
        None => entry.command_line.clone(),
    }
}
