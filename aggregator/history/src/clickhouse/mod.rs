//! Searches a ClickHouse table populated by the `clickhouse` archive.
//!
//! [`Sql`] pushes down as much of a filter as the database can evaluate exactly. For the remaining
//! conditions, the database returns the relevant values and [`Filter`] evaluates them, just as it
//! does for local history files.

mod sql;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tiercel_http_client::{HttpClient, HttpOptions, OptionError, RequestError, read_text};
use tiercel_proto::AlertId;
use tiercel_rest as rest;
use tiercel_state::{ArchiveAlert, UnixMillis};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tracing::warn;

use self::sql::{RECEIVED_AT_MS, Sql};
use super::backend::counts::{self, HOUR_MS};
use super::backend::{Backend, Resolution, Visit};
use super::block::columns::{ColumnsBuilder, Part};
use super::record::Key;
use super::{Cursor, FacetQuery, Filter, HistoryAlert, HistoryError, Page, Query};

/// How long to search before returning a partial page. The client resumes from the cursor.
const PAGE_TIME_MAX: Duration = Duration::from_secs(1);

/// The number of alerts to fetch per request when the filter can't be fully pushed down.
const SCAN_BATCH_SIZE: usize = 20_000;

/// The maximum number of groups returned by an aggregation query. This limit keeps the result to a
/// few megabytes.
const GROUPS_MAX: usize = 50_000;

/// The maximum number of concurrent searches. The database does the work, so this only bounds the
/// memory used by results.
const SEARCHES_MAX: usize = 8;

const NEWEST_FIRST: &str = "ORDER BY received_at DESC, log_index DESC, log_offset DESC";
const OLDEST_FIRST: &str = "ORDER BY received_at, log_index, log_offset";

/// A history backend that reads from a ClickHouse table.
#[derive(Debug)]
pub struct ClickHouse {
    client: Arc<HttpClient>,
    table: String,
    /// The runtime that drives HTTP requests.
    runtime: Handle,
}

/// The `history.clickhouse` configuration section.
#[derive(Debug, Clone, PartialEq)]
pub struct ClickHouseOptions {
    /// Connection settings.
    pub http: HttpOptions,
    pub table: String,
}

/// The granularity of a query result.
#[derive(Debug, Clone, Copy)]
enum Granularity {
    /// One row per alert, with the given `ORDER BY` clause and limit.
    Alerts(&'static str, usize),
    /// One row per distinct combination of values and time bucket.
    Groups(Option<Resolution>),
}

/// A result row: newest position, oldest position, alert count and column values.
type Row = (Key, Key, u64, Vec<Vec<String>>);

impl ClickHouse {
    /// Validates the options. Doesn't connect to the server.
    pub fn new(options: &ClickHouseOptions, runtime: Handle) -> Result<Self, OptionError> {
        Ok(Self {
            client: Arc::new(options.http.client(&[])?),
            table: options.table.clone(),
            runtime,
        })
    }

    /// Runs `SELECT <values> FROM <table> WHERE <conditions> <clauses>` and returns one JSON array
    /// per line.
    fn select(&self, values: &str, sql: &Sql, clauses: &str) -> Result<String, HistoryError> {
        let text = format!(
            "SELECT {values} FROM {} FINAL {} {clauses} FORMAT JSONCompactEachRow",
            self.table,
            sql.where_clause()
        );

        let timeout = self.client.timeout().as_secs().max(1).to_string();
        let mut url = self.client.endpoint_url("");
        url.query_pairs_mut().extend_pairs([
            ("max_execution_time", &*timeout),
            ("do_not_merge_across_partitions_select_final", "1"),
            ("output_format_json_quote_64bit_integers", "0"),
        ]);
        url.query_pairs_mut().extend_pairs(sql.parameters());

        let request = self.client.post_to(url).body(text);
        let result = self
            .runtime
            .block_on(async { read_text(self.client.send(request).await?).await });
        result.map_err(|error| {
            warn!(%error, "failed to query ClickHouse");
            HistoryError::Database {
                hint: hint(&error),
                message: error.summary,
            }
        })
    }

    /// Reads `columns` for the alerts selected by `sql`.
    fn read(
        &self,
        mut sql: Sql,
        columns: &BTreeSet<&str>,
        granularity: Granularity,
    ) -> Result<Part, HistoryError> {
        let position = format!("({RECEIVED_AT_MS}, log_index, log_offset)");
        let (bounds_and_count, clauses) = match granularity {
            Granularity::Alerts(order, limit) => (
                format!("{position}, {position}, 1"),
                format!("{order} LIMIT {limit}"),
            ),
            Granularity::Groups(resolution) => {
                // Alerts before `from` go in hourly buckets. Later alerts go in buckets of
                // `step_ms`, capped at one hour.
                let time = resolution.map_or(String::new(), |Resolution { from, step_ms }| {
                    format!(
                        ", {RECEIVED_AT_MS} - {RECEIVED_AT_MS} % if({RECEIVED_AT_MS} < {from}, {HOUR_MS}, {})",
                        step_ms.min(HOUR_MS)
                    )
                });
                let clauses =
                    format!("GROUP BY texts{time} ORDER BY count() DESC LIMIT {GROUPS_MAX}");
                (
                    format!("max({position}), min({position}), count()"),
                    clauses,
                )
            }
        };

        let values: Vec<String> = columns
            .iter()
            .map(|name| sql.column(name).into_list())
            .collect();
        let values = format!(
            "{bounds_and_count}, [{}]::Array(Array(String)) AS texts",
            values.join(", ")
        );
        let result = self.select(&values, &sql, &clauses)?;

        parse_part(&result, columns)
    }

    /// Returns the positions of matching alerts in query order, plus a cursor if there may be more.
    /// A nonempty `alert_ids` restricts the search to those IDs.
    fn positions(
        &self,
        query: &Query,
        alert_ids: &[AlertId],
    ) -> Result<(Vec<Key>, Option<Cursor>), HistoryError> {
        let started = Instant::now();
        let mut query = query.clone();
        let mut found: Vec<Key> = Vec::new();
        let order = if query.is_oldest_first {
            OLDEST_FIRST
        } else {
            NEWEST_FIRST
        };

        loop {
            let mut sql = Sql::new(&query);
            sql.add_ids(alert_ids);

            let local_filter = sql.add_filter(&query.filter);

            // Overfetch if some conditions have to be evaluated locally.
            let still_needed = query.limit - found.len();
            let limit = if local_filter.is_empty() {
                still_needed
            } else {
                SCAN_BATCH_SIZE
            };
            let part = self.read(
                sql,
                &local_filter.columns().collect(),
                Granularity::Alerts(order, limit),
            )?;
            let matching = matching_rows(&local_filter, &part);
            found.extend(
                matching
                    .iter()
                    .take(still_needed)
                    .map(|row| part.keys[*row as usize]),
            );

            // A short batch means that there are no more alerts.
            let is_full = found.len() >= query.limit;
            if !is_full && part.keys.len() < limit {
                return Ok((found, None));
            }

            let last = if is_full {
                found.last()
            } else {
                part.keys.last()
            };
            let last = last.copied().map(Cursor::from_key);
            let must_stop =
                query.canceled.load(Ordering::Relaxed) || started.elapsed() > PAGE_TIME_MAX;
            if is_full || must_stop {
                return Ok((found, last));
            }

            // Resume from the last alert read.
            if query.is_oldest_first {
                query.after = last;
            } else {
                query.before = last;
            }
        }
    }

    /// Returns the alerts at these positions, newest first.
    fn alerts(&self, positions: &[Key]) -> Result<Vec<HistoryAlert>, HistoryError> {
        if positions.is_empty() {
            return Ok(Vec::new());
        }
        let mut sql = Sql::default();
        sql.add_positions(positions);
        let parse = |line: &str| {
            let [alert]: [String; 1] = serde_json::from_str(line).map_err(unexpected_response)?;
            ArchiveAlert::from_json(&alert)
                .map(HistoryAlert::from)
                .map_err(unexpected_response)
        };
        self.select("alert", &sql, NEWEST_FIRST)?
            .lines()
            .map(parse)
            .collect()
    }

    /// Returns the position of the first alert in the given sort order.
    fn first_position(&self, order: &str) -> Result<Option<Cursor>, HistoryError> {
        let result = self.select(
            &format!("{RECEIVED_AT_MS}, log_index, log_offset"),
            &Sql::default(),
            &format!("{order} LIMIT 1"),
        )?;
        let key = result
            .lines()
            .next()
            .map(serde_json::from_str::<Key>)
            .transpose();
        Ok(key.map_err(unexpected_response)?.map(Cursor::from_key))
    }
}

impl Backend for ClickHouse {
    fn permits(&self) -> &'static Semaphore {
        static PERMITS: Semaphore = Semaphore::const_new(SEARCHES_MAX);
        &PERMITS
    }

    fn activity(&self) -> Option<Arc<dyn Backend>> {
        Some(Arc::new(Self {
            client: Arc::clone(&self.client),
            table: format!("{}_activity", self.table),
            runtime: self.runtime.clone(),
        }))
    }

    /// Returns one page of matching alerts.
    fn query(&self, query: &Query) -> Result<Page, HistoryError> {
        let head = self.first_position(NEWEST_FIRST)?;

        // Unless the query has its own upper bound, exclude alerts newer than `head`. The client
        // gets them on its next poll. Cursors are exclusive, so `end` is just past `head`.
        let end = head.map(|mut end| {
            end.position.offset = end.position.offset.saturating_add(1);
            end
        });
        let bounded = Query {
            before: query.before.or(end),
            ..query.clone()
        };

        let any_id: &[AlertId] = &[];
        let (positions, next_cursor) = self.positions(&bounded, any_id)?;

        // `Self::alerts` always returns the newest alert first.
        let mut alerts = self.alerts(&positions)?;
        if query.is_oldest_first {
            alerts.reverse();
        }
        Ok(Page {
            alerts,
            next_cursor,
            head,
            missing: None,
        })
    }

    fn find(
        &self,
        alert_ids: &[AlertId],
        filter: &Filter,
    ) -> Result<Vec<HistoryAlert>, HistoryError> {
        let query = Query {
            filter: filter.clone(),
            limit: alert_ids.len(),
            ..Query::default()
        };
        self.alerts(&self.positions(&query, alert_ids)?.0)
    }

    fn alerts_at(&self, positions: &[Cursor]) -> Result<Vec<HistoryAlert>, HistoryError> {
        self.alerts(&Vec::from_iter(
            positions.iter().map(|position| position.key()),
        ))
    }

    fn oldest_at(&self) -> Result<Option<UnixMillis>, HistoryError> {
        Ok(self
            .first_position("ORDER BY received_at")?
            .map(|oldest| oldest.received_at))
    }

    fn count(
        &self,
        query: &Query,
        columns: &[&str],
        resolution: Option<Resolution>,
        visit: &mut Visit<'_>,
    ) -> Result<Option<String>, HistoryError> {
        let mut sql = Sql::new(query);
        let local_filter = sql.add_filter(&query.filter);
        let columns = local_filter
            .columns()
            .chain(columns.iter().copied())
            .collect();
        let part = self.read(sql, &columns, Granularity::Groups(resolution))?;
        visit(&part, matching_rows(&local_filter, &part));

        let is_complete = part.keys.len() < GROUPS_MAX;
        Ok((!is_complete).then(|| {
            format!("only the {GROUPS_MAX} most frequent values are counted; narrow the search")
        }))
    }

    /// Counts one field at a time, because the database would otherwise return a row for each
    /// combination of values.
    fn facets(
        &self,
        query: &Query,
        facet_query: &FacetQuery,
    ) -> Result<rest::Facets, HistoryError> {
        let mut merged = rest::Facets {
            complete: true,
            ..rest::Facets::default()
        };
        for field in &facet_query.fields {
            let one_field = FacetQuery {
                fields: vec![field.clone()],
                ..facet_query.clone()
            };
            let result = counts::facets(self, query, &one_field)?;
            merged.alerts = merged.alerts.max(result.alerts);
            merged.facets.extend(result.facets);
            merged.complete &= result.complete;
            merged.reason = merged.reason.or(result.reason);
        }
        Ok(merged)
    }
}

/// Parses a query result with one [`Row`] per line.
fn parse_part(result: &str, columns: &BTreeSet<&str>) -> Result<Part, HistoryError> {
    let mut builder = ColumnsBuilder::default();
    let mut keys = Vec::new();
    let mut oldest = Vec::new();
    let mut alerts = Vec::new();
    for line in result.lines().take(GROUPS_MAX) {
        let (newest, first, count, values): Row =
            serde_json::from_str(line).map_err(unexpected_response)?;
        builder.add_row();
        for (name, strings) in columns.iter().zip(values) {
            builder.set_strings(name, &strings);
        }
        keys.push(newest);
        oldest.push(first);
        alerts.push(count);
    }

    Ok(Part {
        keys,
        alerts,
        oldest,
        columns: builder.encode().collect(),
    })
}

fn matching_rows(filter: &Filter, part: &Part) -> Vec<u32> {
    filter.select(part, (0..).take(part.keys.len()).collect())
}

fn unexpected_response(error: impl Display) -> HistoryError {
    warn!(%error, "failed to parse ClickHouse response");
    HistoryError::Database {
        message: "unexpected response from ClickHouse".to_owned(),
        hint: "check that `history.clickhouse.table` was created as described in \
             docs/tasks/history.md",
    }
}

/// Suggests a fix based on the ClickHouse error code. See
/// <https://github.com/ClickHouse/ClickHouse/blob/master/src/Common/ErrorCodes.cpp>.
fn hint(error: &RequestError) -> &'static str {
    let text = error.to_string();
    let code = text
        .split_once("Code: ")
        .and_then(|(_, rest)| rest.split(|c: char| !c.is_ascii_digit()).next());
    match code {
        Some("60" | "81") => {
            "create the table as described in docs/tasks/history.md, or check \
             `history.clickhouse.table`"
        }
        Some("47" | "16" | "36" | "43" | "62") => {
            "create the table as described in docs/tasks/history.md"
        }
        Some("159" | "160" | "241") => {
            "select a shorter time range, or increase `history.clickhouse.timeout`"
        }
        Some("164") => {
            "set `readonly = 2` in the ClickHouse user's profile to allow changing query settings"
        }
        Some("192" | "193" | "194" | "497" | "516") => {
            "check `history.clickhouse.basic_auth` and the user's privileges"
        }
        Some(_) => "check the ClickHouse server log",
        None => {
            "check that ClickHouse is running and `history.clickhouse.url` is correct; if it is slow, select a shorter time range"
        }
    }
}
