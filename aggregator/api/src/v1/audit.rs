//! `GET /api/v1/audit`: who changed what, and when.

use std::sync::Arc;

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_rest as rest;
use tiercel_state::{AuditEntry, rfc3339};

use crate::resources::to_rest;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, UrlQuery};
use crate::server::query;
use crate::{Api, ApiError};

/// Audit log filters. Empty parameters are ignored because forms submit blank fields.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ListQuery {
    /// Only changes by this author, including changes made with their tokens.
    #[serde(default)]
    author: String,
    /// Only changes since this time, given as a timestamp or a duration.
    #[serde(default)]
    since: String,
}

/// Lists audit log entries, newest first.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    UrlQuery(filter): UrlQuery<ListQuery>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::AuditLog>, ApiError> {
    consistency.wait(&api).await?;

    let since = Some(&*filter.since).filter(|text| !text.is_empty());
    let since = since
        .map(|text| query::parse_since(text, api.view.now()))
        .transpose()?
        .unwrap_or_default();
    let matches_filter = |entry: &AuditEntry| {
        let is_author = [&*entry.author.name, entry.author.username()].contains(&&*filter.author);
        entry.at >= since && (filter.author.is_empty() || is_author)
    };

    let mut log = rest::AuditLog::default();
    api.view.read(&mut |state| {
        let entries = state.audit_log().filter(|entry| matches_filter(entry));
        log.entries.extend(entries.map(to_rest_entry));
    });
    Ok(Json(log))
}

fn to_rest_entry(entry: &AuditEntry) -> rest::AuditEntry {
    let AuditEntry { at, author, change } = entry;
    rest::AuditEntry {
        at: rfc3339(*at),
        author: rest::Author {
            kind: to_rest::author_kind(author.kind),
            name: author.name.to_string(),
        },
        action: change.action.to_string(),
        object: change.object.to_string(),
        before: change.before.to_string(),
        after: change.after.to_string(),
    }
}
