//! Searches in a table of ClickHouse, which the archive `clickhouse` fills.
//!
//! [`Sql`] translates a filter as far as the database can give exactly the same result. For the
//! remaining conditions, the database returns the values that they test, and [`Filter`] evaluates
//! them in the same way as for the files of the history.

mod sql;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tiercel_http_client::{HttpClient, HttpOptions, OptionError, RequestError, read_text};
use tiercel_proto::AlertId;
use tiercel_rest as rest;
use tiercel_state::{ArchiveAlert, UnixMillis};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use self::sql::{AT, Sql};
use super::backend::counts::{self, HOUR_MS};
use super::backend::{Backend, Resolution, Visit};
use super::block::columns::{ColumnsBuilder, Part};
use super::record::Key;
use super::{Cursor, FacetQuery, Filter, HistoryAlert, HistoryError, Page, Query};

/// Time after which a page is returned although it is not full. The client continues with the
/// cursor.
const PAGE_TIME_MAX: Duration = Duration::from_secs(1);

/// Number of alerts whose values are read in one request if SQL cannot decide which alerts match.
const SCANNED_ALERTS: usize = 20_000;

/// Limit for the groups of a count, whose values are a few megabytes.
const GROUPS_MAX: usize = 50_000;

/// Searches that run at the same time. They wait for the database, so this limits only the memory
/// for their results.
const SEARCHES_MAX: usize = 8;

const NEWEST_FIRST: &str = "ORDER BY received_at DESC, log_index DESC, log_offset DESC";
const OLDEST_FIRST: &str = "ORDER BY received_at, log_index, log_offset";

/// The history in a table of ClickHouse.
#[derive(Debug)]
pub struct ClickHouse {
    client: HttpClient,
    table: String,
    /// Sends the requests.
    runtime: Handle,
}

/// The options of the section `history.clickhouse`.
#[derive(Debug, Clone, PartialEq)]
pub struct ClickHouseOptions {
    /// The server.
    pub http: HttpOptions,
    pub table: String,
}

/// What the rows of a result are.
#[derive(Debug, Clone, Copy)]
enum Rows {
    /// One row for each alert: an `ORDER BY` clause, and the maximum number of alerts.
    Alerts(&'static str, usize),
    /// One row for all alerts that have equal values, and equal times within the resolution.
    Groups(Option<Resolution>),
}

/// A row of a result: the positions of its newest and its oldest alert, its number of alerts, and
/// the values of each column.
type Row = (Key, Key, u64, Vec<Vec<String>>);

impl ClickHouse {
    /// Checks the options; opens no connection.
    pub fn new(options: &ClickHouseOptions, runtime: Handle) -> Result<Self, OptionError> {
        Ok(Self {
            client: options.http.client(&[])?,
            table: options.table.clone(),
            runtime,
        })
    }

    /// Runs `SELECT values FROM table WHERE conditions end`. Each line of the result is a row, as a
    /// JSON array.
    fn select(&self, values: &str, sql: &Sql, end: &str) -> Result<String, HistoryError> {
        let text = format!(
            "SELECT {values} FROM {} FINAL {} {end} FORMAT JSONCompactEachRow",
            self.table,
            sql.conditions()
        );

        let timeout = self.client.timeout().as_secs().max(1).to_string();
        let mut url = self.client.url_below("");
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
        result.map_err(|error| HistoryError::Database {
            hint: hint(&error),
            message: error.to_string(),
        })
    }

    /// Reads the values of these columns for the alerts that `sql` selects. `rows` says whether the
    /// result has a row for each alert, or for each group of alerts with equal values.
    fn read(
        &self,
        mut sql: Sql,
        columns: &BTreeSet<&str>,
        rows: Rows,
    ) -> Result<Part, HistoryError> {
        // `head` selects the first three values of a `Row`: newest position, oldest position and
        // number of alerts. `clauses` follows the `WHERE` clause. `AT` is the SQL for the time of
        // arrival in milliseconds.
        let position = format!("({AT}, log_index, log_offset)");
        let (head, clauses) = match rows {
            Rows::Alerts(order, limit) => (
                format!("{position}, {position}, 1"),
                format!("{order} LIMIT {limit}"),
            ),
            Rows::Groups(resolution) => {
                // A row combines the alerts with equal values. With a resolution, their rounded
                // times must be equal too. Times earlier than `from` are rounded down to a full
                // hour, and the others to a multiple of the step or of an hour, if that is shorter.
                let time = resolution.map_or(String::new(), |Resolution { from, step_ms }| {
                    format!(
                        ", {AT} - {AT} % if({AT} < {from}, {HOUR_MS}, {})",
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

        // The last value of a `Row`, named `texts`, has a list of texts for each column.
        let values: Vec<String> = columns
            .iter()
            .map(|name| sql.column(name).into_list())
            .collect();
        let values = format!(
            "{head}, [{}]::Array(Array(String)) AS texts",
            values.join(", ")
        );
        let result = self.select(&values, &sql, &clauses)?;

        parse_part(&result, columns)
    }

    /// Returns the positions of matching alerts in the order of the query, and where to continue if
    /// more may follow. Unless `alert_ids` is empty, only alerts with these IDs match.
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

            // `add_filter` returns the conditions that SQL cannot decide exactly.
            let local_filter = sql.add_filter(&query.filter);

            // If conditions remain to be tested here, more alerts are read than the page needs.
            let still_needed = query.limit - found.len();
            let limit = if local_filter.is_empty() {
                still_needed
            } else {
                SCANNED_ALERTS
            };
            let part = self.read(
                sql,
                &local_filter.columns().collect(),
                Rows::Alerts(order, limit),
            )?;
            let matching = select_all(&local_filter, &part);
            found.extend(
                matching
                    .iter()
                    .take(still_needed)
                    .map(|row| part.keys[*row as usize]),
            );

            // If the database sent fewer alerts than requested, it has no further ones.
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
                query.cancelled.load(Ordering::Relaxed) || started.elapsed() > PAGE_TIME_MAX;
            if is_full || must_stop {
                return Ok((found, last));
            }

            // The next request continues behind the last alert that was read. `after` selects the
            // alerts that are newer than a position, and `cursor` those that are older.
            if query.is_oldest_first {
                query.after = last;
            } else {
                query.cursor = last;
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
            let [alert]: [String; 1] = serde_json::from_str(line).map_err(unexpected)?;
            ArchiveAlert::from_json(&alert)
                .map(HistoryAlert::from)
                .map_err(unexpected)
        };
        self.select("alert", &sql, NEWEST_FIRST)?
            .lines()
            .map(parse)
            .collect()
    }

    /// Returns the position of the first alert in this order.
    fn first(&self, order: &str) -> Result<Option<Cursor>, HistoryError> {
        let result = self.select(
            &format!("{AT}, log_index, log_offset"),
            &Sql::default(),
            &format!("{order} LIMIT 1"),
        )?;
        let key = result
            .lines()
            .next()
            .map(serde_json::from_str::<Key>)
            .transpose();
        Ok(key.map_err(unexpected)?.map(Cursor::from_key))
    }
}

impl Backend for ClickHouse {
    fn permits(&self) -> &'static Semaphore {
        static PERMITS: Semaphore = Semaphore::const_new(SEARCHES_MAX);
        &PERMITS
    }

    fn is_remote(&self) -> bool {
        true
    }

    /// Returns one page of matching alerts.
    fn query(&self, query: &Query) -> Result<Page, HistoryError> {
        // `head` is the position of the newest alert in the table.
        let head = self.first(NEWEST_FIRST)?;

        // The page includes no alert newer than `head`. A client gets those when it polls for the
        // alerts after `head`. A cursor selects only older alerts, so `end` is just past `head`.
        let end = head.map(|mut end| {
            end.position.offset = end.position.offset.saturating_add(1);
            end
        });
        let bounded = Query {
            cursor: query.cursor.or(end),
            ..query.clone()
        };

        let any_id: &[AlertId] = &[];
        let (positions, next_cursor) = self.positions(&bounded, any_id)?;

        // `alerts` returns the newest first, whatever the order of the positions is.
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
            .first("ORDER BY received_at")?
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
        let rest = sql.add_filter(&query.filter);
        let columns = rest.columns().chain(columns.iter().copied()).collect();
        let part = self.read(sql, &columns, Rows::Groups(resolution))?;
        visit(&part, select_all(&rest, &part));

        let is_complete = part.keys.len() < GROUPS_MAX;
        Ok((!is_complete).then(|| {
            format!("only the {GROUPS_MAX} most frequent values are counted; narrow the search")
        }))
    }

    /// Counts one field at a time, because the database would otherwise return a row for each
    /// combination of values.
    fn facets(&self, query: &Query, wanted: &FacetQuery) -> Result<rest::Facets, HistoryError> {
        let mut all = rest::Facets {
            complete: true,
            ..rest::Facets::default()
        };
        for field in &wanted.fields {
            let one_field = FacetQuery {
                fields: vec![field.clone()],
                ..wanted.clone()
            };
            let one = counts::facets(self, query, &one_field)?;
            all.alerts = all.alerts.max(one.alerts);
            all.facets.extend(one.facets);
            all.complete &= one.complete;
            all.reason = all.reason.or(one.reason);
        }
        Ok(all)
    }
}

/// Parses a result in which each line is a [`Row`] with the values of these columns.
fn parse_part(result: &str, columns: &BTreeSet<&str>) -> Result<Part, HistoryError> {
    let mut builder = ColumnsBuilder::default();
    let mut keys = Vec::new();
    let mut oldest = Vec::new();
    let mut alerts = Vec::new();
    for line in result.lines().take(GROUPS_MAX) {
        let (newest, first, count, values): Row = serde_json::from_str(line).map_err(unexpected)?;
        builder.add_row();
        for (name, texts) in columns.iter().zip(values) {
            builder.set_texts(name, &texts);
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

/// Returns the rows of the part that match the filter.
fn select_all(filter: &Filter, part: &Part) -> Vec<u32> {
    filter.select(part, (0..).take(part.keys.len()).collect())
}

fn unexpected(error: impl Display) -> HistoryError {
    let message = format!("unexpected response from ClickHouse: {error}");
    HistoryError::Database {
        message,
        hint: "check that `history.clickhouse.table` was created as in docs/tasks/history.md",
    }
}

/// Returns what an operator can do. Errors of ClickHouse begin with a number:
/// <https://github.com/ClickHouse/ClickHouse/blob/master/src/Common/ErrorCodes.cpp>
fn hint(error: &RequestError) -> &'static str {
    let text = error.to_string();
    let code = text
        .split_once("Code: ")
        .and_then(|(_, rest)| rest.split(|letter: char| !letter.is_ascii_digit()).next());
    match code {
        Some("60" | "81") => {
            "create the table as in docs/tasks/history.md, or correct `history.clickhouse.table`"
        }
        Some("47" | "16" | "36" | "43" | "62") => "create the table as in docs/tasks/history.md",
        Some("159" | "160" | "241") => {
            "select a shorter time range, or raise `history.clickhouse.timeout`"
        }
        Some("164") => "permit the user to change settings: `readonly = 2` in its profile",
        Some("192" | "193" | "194" | "497" | "516") => {
            "check `history.clickhouse.basic_auth` and the privileges of the user"
        }
        Some(_) => "see the log of ClickHouse",
        None => {
            "check that ClickHouse is running and `history.clickhouse.url` is correct; if it is slow, select a shorter time range"
        }
    }
}
