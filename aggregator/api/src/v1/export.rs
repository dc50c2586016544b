//! `/api/v1/alerts/export`: all alerts of a search, as a stream.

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
use serde_json::{Map, Value};
use tiercel_history::{HistoryAlert, HistoryError, Query};

use crate::auth::Principal;
use crate::resources::alerts::{alert_map, columns, columns_json};
use crate::resources::search::{self, add_incidents};
use crate::server::assets::accepts_gzip;
use crate::server::endpoint::{Describe, Operation};
use crate::server::extract::UrlQuery;
use crate::server::query;
use crate::server::stream_permits::StreamPermit;
use crate::{Api, ApiError};

/// The number of alerts in a page. The next page is read when the client has received this one.
const PAGE_ALERTS: usize = 1_000;

/// Columns of a CSV file unless the client selects others.
const CSV_COLUMNS: &str = "received_at,time,priority,rule,hostname,source,outcome,output";

/// Format and columns of an export.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ExportParameters {
    /// One JSON object in each line (default), or comma-separated values as in RFC 4180.
    format: Option<Format>,
    /// Names of keys and output fields, separated by commas.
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

/// Only the export builds its response itself.
impl Describe for Result<Response, ApiError> {
    fn describe(operation: &mut Operation<'_>) {
        operation.returns::<String>("text/csv");
        operation.returns::<String>("application/x-ndjson");
    }
}

/// Exports all matching alerts, newest first. The header `Tiercel-Missing` says if the node lacks
/// some.
pub(crate) async fn export(
    State(api): State<Arc<Api>>,
    principal: Principal,
    request: Parts,
    UrlQuery(pairs): UrlQuery<Vec<(String, String)>>,
    UrlQuery(parameters): UrlQuery<ExportParameters>,
) -> Result<Response, ApiError> {
    let permit = api.streams.acquire(principal.author.person())?;

    let query = query::parse(
        pairs,
        &["format", "columns"],
        api.view.now(),
        principal.scope()?,
    )?;
    let mut query = Query {
        limit: PAGE_ALERTS,
        ..query
    };

    // The history does not store the status and the assignee of incidents. If the conditions test
    // them, they are added to the query once, for all pages.
    add_incidents(&api, &mut query, &[]);

    let format = parameters.format.unwrap_or_default();
    let is_compressed = accepts_gzip(&request);
    let writer = Writer {
        format,
        names: parameters.columns.as_deref().and_then(columns),
        gzip: is_compressed.then(|| GzEncoder::new(Vec::new(), Compression::fast())),
        has_heading: false,
    };

    // The headers are sent before the alerts, so gaps in the history are looked up first.
    let missing = search::run(&api, query.clone(), |history, query| {
        Ok(history.missing(query))
    })
    .await?;
    let is_partial = missing.is_some();
    let export = Export {
        api,
        principal,
        query: Some(query),
        is_partial,
        writer,
        _permit: permit,
    };

    let (content_type, extension) = match format {
        Format::Ndjson => ("application/x-ndjson", "ndjson"),
        Format::Csv => ("text/csv; charset=utf-8", "csv"),
    };
    let name = format!(
        "attachment; filename=\"alerts{}.{extension}\"",
        if is_partial { "-partial" } else { "" }
    );
    let headers = [
        (CONTENT_TYPE, content_type),
        (CONTENT_DISPOSITION, &name),
        (VARY, "Accept-Encoding"),
    ];

    let missing = missing.map(|missing| [("tiercel-missing", missing)]);
    let encoding = is_compressed.then_some([(CONTENT_ENCODING, "gzip")]);

    // After an error the response is aborted, so that the client sees that the file is incomplete.
    let body = Body::from_stream(futures::stream::try_unfold(export, Export::next));
    Ok((headers, missing, encoding, body).into_response())
}

/// An export in progress. While the client is slow, it only occupies memory.
struct Export {
    api: Arc<Api>,
    principal: Principal,
    /// Selects the next page; `None` at the end.
    query: Option<Query>,
    /// Whether the response says that alerts are missing.
    is_partial: bool,
    writer: Writer,
    _permit: StreamPermit,
}

impl Export {
    /// Reads the next page. Returns its bytes and the rest of the export, or `None` at the end.
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, ApiError> {
        let Some(query) = self.query.take() else {
            return Ok(None);
        };

        // A slow client can make an export last for days.
        if !self.principal.is_valid(&self.api) {
            return Err(ApiError::Unauthorized {
                message: "the session or token has ended, or its permissions changed",
            });
        }

        let mut writer = self.writer;
        let is_partial = self.is_partial;
        let page = search::run(&self.api, query.clone(), move |history, query| {
            let page = history.query(query)?;

            // Unless `is_partial`, the headers have already said that the export is complete. If a
            // gap has appeared since then, abort the export.
            if let Some(reason) = page.missing.filter(|_| !is_partial) {
                return Err(HistoryError::Unavailable { reason });
            }
            let bytes = writer.write(&page.alerts, page.next_cursor.is_none());
            Ok((bytes, page.next_cursor, writer))
        });
        let (bytes, cursor, writer) = page.await?;

        self.writer = writer;
        self.query = cursor.map(|cursor| Query {
            cursor: Some(cursor),
            ..query
        });
        Ok(Some((bytes.into(), self)))
    }
}

/// Converts pages to the text of the file.
struct Writer {
    format: Format,
    names: Option<Vec<String>>,
    gzip: Option<GzEncoder<Vec<u8>>>,
    has_heading: bool,
}

impl Writer {
    /// Returns the bytes of the export for one page of alerts. The last page ends the compressed
    /// stream, if there is one.
    fn write(&mut self, alerts: &[HistoryAlert], is_last: bool) -> Vec<u8> {
        let mut text = String::new();
        match self.format {
            Format::Ndjson => {
                for alert in alerts {
                    text.push_str(&columns_json(alert, self.names.as_deref()));
                    text.push('\n');
                }
            }
            Format::Csv => {
                let names = self
                    .names
                    .get_or_insert_with(|| columns(CSV_COLUMNS).unwrap_or_default());
                if !self.has_heading {
                    self.has_heading = true;
                    text.push_str(&row(names.iter().cloned()));
                }
                for alert in alerts {
                    let alert = alert_map(alert);
                    text.push_str(&row(names.iter().map(|name| cell(&alert, name))));
                }
            }
        }

        let Some(gzip) = &mut self.gzip else {
            return text.into_bytes();
        };

        // The encoder writes to a vector. The bytes that it has produced so far are taken out of
        // it.
        let written = gzip.write_all(text.as_bytes());
        written
            .and_then(|()| if is_last { gzip.try_finish() } else { Ok(()) })
            .expect("writing to memory succeeds");
        std::mem::take(gzip.get_mut())
    }
}

fn row(cells: impl Iterator<Item = String>) -> String {
    cells
        .map(|cell| escape(&cell))
        .collect::<Vec<_>>()
        .join(",")
        + "\r\n"
}

fn cell(alert: &Map<String, Value>, name: &str) -> String {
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
        Some(Value::Object(outcome)) if name == "outcome" => cell(outcome, "kind"),
        Some(value) => value.to_string(),
    }
}

/// Quotes a CSV cell if necessary, and keeps spreadsheets from running it as a formula. Alerts
/// contain text that attackers choose:
/// <https://owasp.org/www-community/attacks/CSV_Injection>.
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
    fn formulas_and_separators_are_neutralised() {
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
