//! `/api/v1/alerts/export`: streams all alerts that match a search.

use std::io::Write;
use std::sync::Arc;

use axum::body::Body;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_TYPE, VARY};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tiercel_alert::OMITTED_CONTENT;
use tiercel_history::{HistoryAlert, HistoryError, Query};
use tiercel_panic::{contain, plant};

use crate::auth::Principal;
use crate::resources::alerts::{alert_map, columns_json, parse_columns};
use crate::resources::incidents::describe_removed;
use crate::resources::search::{self, attach_incident_states};
use crate::server::assets::accepts_gzip;
use crate::server::endpoint::{Describe, Operation};
use crate::server::extract::UrlQuery;
use crate::server::query;
use crate::server::stream_permits::StreamPermit;
use crate::{Api, ApiError};

/// Alerts per page. The next page isn't read until the client has consumed the previous one.
const PAGE_SIZE: usize = 1_000;

const DEFAULT_CSV_COLUMNS: &str = "received_at,time,priority,rule,hostname,source,outcome,output";

/// Export options.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ExportParameters {
    /// Output format: newline-delimited JSON (default) or RFC 4180 CSV.
    format: Option<Format>,
    /// Comma-separated list of the top-level keys and output fields to export for each alert.
    columns: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "ExportFormat")]
enum Format {
    #[default]
    Ndjson,
    Csv,
}

/// This impl can hardcode the export content types because no other documented handler returns a
/// raw `Response`.
impl Describe for Result<Response, ApiError> {
    fn describe(operation: &mut Operation<'_>) {
        operation.returns::<String>("text/csv");
        operation.returns::<String>("application/x-ndjson");
    }
}

/// Exports all matching alerts, newest first. Sets the `Tiercel-Missing` header if this member's
/// history is incomplete.
pub(crate) async fn export(
    State(api): State<Arc<Api>>,
    principal: Principal,
    request: Parts,
    UrlQuery(pairs): UrlQuery<Vec<(String, String)>>,
    UrlQuery(parameters): UrlQuery<ExportParameters>,
) -> Result<Response, ApiError> {
    let permit = api.streams.acquire(principal.author.username())?;

    let query = query::parse(
        pairs,
        &["format", "columns"],
        api.view.now(),
        principal.scope()?,
    )?;
    let mut query = Query {
        limit: PAGE_SIZE,
        ..query
    };

    // The history doesn't store incident status or assignee. If the conditions use either field,
    // look up the values once for all pages.
    attach_incident_states(&api, &mut query, &[]);

    let format = parameters.format.unwrap_or_default();
    let is_compressed = accepts_gzip(&request);
    let mut columns = parameters.columns.as_deref().and_then(parse_columns);
    let mut header = None;
    if let Format::Csv = format {
        columns = columns.or_else(|| parse_columns(DEFAULT_CSV_COLUMNS));
        header = Some(csv_row(columns.iter().flatten().cloned()));
    }
    let encoder = PageEncoder {
        format,
        columns,
        gzip: is_compressed.then(|| GzEncoder::new(Vec::new(), Compression::fast())),
        header,
    };

    // Check for gaps in the history up front, because they must be reported in the response
    // headers.
    let missing = search::run(&api, query.clone(), |history, query| {
        Ok(history.describe_missing(query))
    })
    .await?;
    let missing = missing.or(describe_removed(&api, &query).await?);
    let is_partial = missing.is_some();
    let export = Export {
        api,
        principal,
        query: Some(query),
        is_partial,
        encoder,
        _permit: permit,
    };

    let (content_type, extension) = match format {
        Format::Ndjson => ("application/x-ndjson", "ndjson"),
        Format::Csv => ("text/csv; charset=utf-8", "csv"),
    };
    let disposition = format!(
        "attachment; filename=\"alerts{}.{extension}\"",
        if is_partial { "-partial" } else { "" }
    );
    let headers = [
        (CONTENT_TYPE, content_type),
        (CONTENT_DISPOSITION, &disposition),
        (VARY, "Accept-Encoding"),
    ];

    let missing = missing.map(|missing| [("tiercel-missing", missing)]);
    let encoding = is_compressed.then_some([(CONTENT_ENCODING, "gzip")]);

    // An error aborts the response so that the client can tell the file is incomplete.
    let body = Body::from_stream(futures::stream::try_unfold(export, Export::next_page));
    Ok((headers, missing, encoding, body).into_response())
}

/// An export in progress. Between pages, it holds no thread or search permit, so a slow client
/// doesn't delay searches.
struct Export {
    api: Arc<Api>,
    principal: Principal,
    /// The query for the next page, or `None` after the last page.
    query: Option<Query>,
    /// Whether the response headers reported missing alerts.
    is_partial: bool,
    encoder: PageEncoder,
    _permit: StreamPermit,
}

impl Export {
    /// Returns the next encoded page and the updated state, or `None` when the export is finished.
    async fn next_page(mut self) -> Result<Option<(Bytes, Self)>, ApiError> {
        let Some(query) = self.query.take() else {
            return Ok(None);
        };

        // Recheck on every page because a slow client can keep an export open for days.
        if !self.principal.is_valid(&self.api) {
            return Err(ApiError::Unauthorized {
                message: "the session or token is no longer valid, or its permissions changed",
            });
        }

        let mut encoder = self.encoder;
        let is_partial = self.is_partial;
        let page = search::run(&self.api, query.clone(), move |history, query| {
            let page = history.query(query)?;

            // Abort if a gap appeared after the headers promised a complete export.
            if let Some(reason) = page.missing.filter(|_| !is_partial) {
                return Err(HistoryError::Unavailable { reason });
            }
            let bytes = encoder.encode(&page.alerts, page.next_cursor.is_none());
            Ok((bytes, page.next_cursor, encoder))
        });
        let (bytes, cursor, encoder) = page.await?;

        self.encoder = encoder;
        self.query = cursor.map(|cursor| Query {
            before: Some(cursor),
            ..query
        });
        Ok(Some((bytes.into(), self)))
    }
}

/// Encodes pages in the export format.
struct PageEncoder {
    format: Format,
    columns: Option<Vec<String>>,
    gzip: Option<GzEncoder<Vec<u8>>>,
    /// The CSV header row, until it is written.
    header: Option<String>,
}

impl PageEncoder {
    /// Encodes one page of alerts. The last page also finishes the gzip stream, if any.
    fn encode(&mut self, alerts: &[HistoryAlert], is_last: bool) -> Vec<u8> {
        let mut text = self.header.take().unwrap_or_default();
        for alert in alerts {
            let line = contain(alert.alert_id, || self.line(alert));
            text.push_str(&line.unwrap_or_else(|_| self.line(&minimal(alert))));
        }

        let Some(gzip) = &mut self.gzip else {
            return text.into_bytes();
        };

        let result = gzip.write_all(text.as_bytes());
        result
            .and_then(|()| if is_last { gzip.try_finish() } else { Ok(()) })
            .expect("writing to a Vec cannot fail");
        std::mem::take(gzip.get_mut())
    }

    fn line(&self, alert: &HistoryAlert) -> String {
        plant("export", &alert.alert_json);

        match self.format {
            Format::Ndjson => columns_json(alert, self.columns.as_deref()) + "\n",
            Format::Csv => {
                let alert = alert_map(alert);
                let columns = self.columns.iter().flatten();
                csv_row(columns.map(|name| csv_cell(&alert, name)))
            }
        }
    }
}

/// Returns the substitute for an alert that can't be encoded.
fn minimal(alert: &HistoryAlert) -> HistoryAlert {
    let priority = alert.priority.name();
    let document = json!({"output": OMITTED_CONTENT, "priority": priority, "rule": alert.rule});
    HistoryAlert {
        alert_json: document.to_string(),
        ..alert.clone()
    }
}

fn csv_row(cells: impl Iterator<Item = String>) -> String {
    cells
        .map(|cell| escape(&cell))
        .collect::<Vec<_>>()
        .join(",")
        + "\r\n"
}

fn csv_cell(alert: &Map<String, Value>, name: &str) -> String {
    let field = || alert.get("output_fields")?.get(name);
    match alert.get(name).or_else(field) {
        None | Some(Value::Null) => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(Value::Array(items)) => {
            let items = items.iter().map(|item| {
                item.as_str()
                    .map_or_else(|| item.to_string(), str::to_owned)
            });
            items.collect::<Vec<_>>().join(" ")
        }
        Some(Value::Object(outcome)) if name == "outcome" => csv_cell(outcome, "kind"),
        Some(value) => value.to_string(),
    }
}

/// Quotes a CSV cell if necessary and prevents spreadsheets from evaluating it as a formula. Alerts
/// contain attacker-controlled text: <https://owasp.org/www-community/attacks/CSV_Injection>.
fn escape(cell: &str) -> String {
    let is_formula = cell.starts_with(['=', '+', '-', '@', '\t', '\r']);
    let cell = if is_formula {
        format!("'{cell}")
    } else {
        cell.to_owned()
    };
    if cell.contains([',', '"', '\r', '\n']) {
        format!("\"{}\"", cell.replace('"', "\"\""))
    } else {
        cell
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_formulas_and_separators() {
        for (cell, expected) in [
            ("cat /etc/shadow", "cat /etc/shadow"),
            (
                "=HYPERLINK(\"http://x\")",
                "\"'=HYPERLINK(\"\"http://x\"\")\"",
            ),
            ("+1", "'+1"),
            ("-1", "'-1"),
            ("@SUM(A1)", "'@SUM(A1)"),
            ("\t=1", "'\t=1"),
            ("\r=1", "\"'\r=1\""),
            ("a,b\nc", "\"a,b\nc\""),
        ] {
            assert_eq!(escape(cell), expected);
        }
    }
}
