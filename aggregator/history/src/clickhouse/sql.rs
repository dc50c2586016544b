//! Translates filters to SQL.

use std::fmt::Write as _;
use std::net::Ipv4Addr;

use tiercel_alert::Priority;
use tiercel_detection::condition::ast::{
    Check, Expression, Literal, Modifier, Operand, Operator, Test,
};
use tiercel_detection::field::FieldType;
use tiercel_detection::search::{SearchCondition, SearchField};
use tiercel_proto::AlertId;

use crate::block::columns::{
    ANCESTORS, FINGERPRINT, INCIDENT, NOTIFIED, OTHER_TEXT, OUTCOME, OUTPUT, PROCESSES, TACTIC,
    column_for,
};
use crate::record::Key;
use crate::{Filter, Query};

pub(super) const RECEIVED_AT_MS: &str = "toUnixTimestamp64Milli(received_at)";

/// All output field values. The table has an index on this expression.
const VALUES: &str = "arrayFlatten(mapValues(fields))";

/// The output without its timestamp and priority prefix.
const MESSAGE: &str = "if(position(output, concat(': ', priority, ' ')) = 0, output, \
    substring(output, position(output, concat(': ', priority, ' ')) + length(priority) + 3))";

/// The alert's process and then its ancestors, as JSON objects.
const PROCESS_CHAIN: &str = "JSONExtractArrayRaw(alert, 'tiercel', 'processes')";

/// The placeholder that some Falco versions use for a missing value.
const MISSING: &str = "'<NA>'";

/// A parameterized `WHERE` clause.
#[derive(Debug, Default)]
pub(super) struct Sql {
    conditions: Vec<String>,
    parameters: Vec<String>,
}

/// The SQL expression for a field. Evaluates to a string or an array of strings.
pub(super) struct Column {
    sql: String,
    is_list: bool,
}

/// A condition translated to SQL. It never has false negatives. Unless it is exact, it can have
/// false positives, so the caller must also evaluate the original condition.
struct Predicate {
    sql: String,
    is_exact: bool,
}

impl Column {
    /// Returns SQL that evaluates to an array, wrapping a scalar if necessary.
    pub(super) fn into_list(self) -> String {
        if self.is_list {
            self.sql
        } else {
            format!("[{}]", self.sql)
        }
    }

    /// Returns SQL that is true if any value passes `test`, which generates the SQL for a single
    /// value.
    fn any(&self, test: &dyn Fn(&str) -> String) -> String {
        let Self { sql, is_list } = self;
        if *is_list {
            format!("arrayExists(x -> {}, {sql})", test("x"))
        } else {
            format!("({})", test(sql))
        }
    }

    /// Returns SQL that is true if any of the values equals one of the constants.
    fn is_one_of(&self, constants: &[String]) -> String {
        let sql = &self.sql;
        let constants = constants.join(", ");
        if !self.is_list {
            return format!("{sql} IN ({constants})");
        }

        // For output fields, a redundant check against all values lets ClickHouse use the index.
        let by_index = if sql.starts_with("fields[") {
            format!("hasAny({VALUES}, [{constants}]) AND ")
        } else {
            String::new()
        };
        format!("({by_index}hasAny({sql}, [{constants}]))")
    }
}

fn time_sql(milliseconds: u64) -> String {
    /// The latest time that `received_at` can represent (in the year 2299).
    const TIME_MAX: u64 = 10_413_791_999_999;
    format!(
        "fromUnixTimestamp64Milli({}, 'UTC')",
        milliseconds.min(TIME_MAX)
    )
}

fn position_sql((at, log_index, log_offset): Key) -> String {
    format!("({}, {log_index}, {log_offset})", time_sql(at))
}

impl Sql {
    /// Creates conditions for the query's time range and cursors.
    pub(super) fn new(query: &Query) -> Self {
        let mut sql = Self::default();
        let conditions = &mut sql.conditions;
        if let Some(since) = query.since {
            conditions.push(format!("received_at >= {}", time_sql(since.0)));
        }
        if let Some(until) = query.until {
            conditions.push(format!("received_at < {}", time_sql(until.0)));
        }

        for (cursor, comparison) in [(query.after, '>'), (query.before, '<')] {
            let Some(cursor) = cursor else {
                continue;
            };
            // A separate condition on the timestamp enables partition pruning.
            conditions.push(format!(
                "received_at {comparison}= {}",
                time_sql(cursor.received_at.0)
            ));
            conditions.push(format!(
                "(received_at, log_index, log_offset) {comparison} {}",
                position_sql(cursor.key())
            ));
        }
        sql
    }

    pub(super) fn where_clause(&self) -> String {
        if self.conditions.is_empty() {
            String::new()
        } else {
            format!("WHERE {}", self.conditions.join(" AND "))
        }
    }

    /// Returns the parameters as name-value pairs.
    pub(super) fn parameters(&self) -> impl Iterator<Item = (String, &String)> {
        self.parameters
            .iter()
            .enumerate()
            .map(|(index, value)| (format!("param_p{index}"), value))
    }

    /// Restricts the query to the given IDs. Does nothing if `alert_ids` is empty.
    pub(super) fn add_ids(&mut self, alert_ids: &[AlertId]) {
        if !alert_ids.is_empty() {
            let ids: Vec<String> = alert_ids.iter().map(|id| format!("'{id}'")).collect();
            self.conditions
                .push(format!("alert_id IN ({})", ids.join(", ")));
        }
    }

    /// Restricts the query to the given positions.
    pub(super) fn add_positions(&mut self, positions: &[Key]) {
        let [newest, oldest] = [positions.iter().max(), positions.iter().min()]
            .map(|key| time_sql(key.map_or(0, |key| key.0)));
        let positions: Vec<String> = positions.iter().map(|key| position_sql(*key)).collect();
        self.conditions
            .push(format!("received_at BETWEEN {oldest} AND {newest}"));
        self.conditions.push(format!(
            "(received_at, log_index, log_offset) IN ({})",
            positions.join(", ")
        ));
    }

    /// Adds a filter's conditions. Returns the ones that have no exact SQL equivalent, which the
    /// caller must evaluate.
    pub(super) fn add_filter(&mut self, filter: &Filter) -> Filter {
        let mut residual = Filter {
            conditions: Vec::new(),
            ..filter.clone()
        };
        for condition in filter
            .conditions
            .iter()
            .flat_map(SearchCondition::conjuncts)
        {
            let predicate = self.expression(&condition, condition.expression());
            if predicate
                .as_ref()
                .is_none_or(|predicate| !predicate.is_exact)
            {
                residual.conditions.push(condition);
            }
            self.conditions
                .extend(predicate.map(|predicate| predicate.sql));
        }

        if let Some(processes) = &filter.processes {
            let sender = self.parameter(&processes.sender.name);
            self.conditions.push(format!("sender = {sender}"));
        }
        residual
    }

    /// Returns the SQL equivalent of the named block column. Note that ClickHouse arrays and
    /// strings are indexed from 1.
    pub(super) fn column(&mut self, name: &str) -> Column {
        let text = |sql: &str| Column {
            sql: sql.to_owned(),
            is_list: false,
        };
        let list = |sql: String| Column { sql, is_list: true };

        match name {
            "rule" | "source" | "hostname" => text(name),
            "priority" => {
                // The table stores priority names, whereas blocks store zero-based numbers.
                let names = Priority::ALL.map(|priority| format!("'{}'", priority.name()));
                let names = names.join(", ");
                text(&format!(
                    "toString(indexOf([{names}], toString(priority)) - 1)"
                ))
            }
            "tags" => list("tags".to_owned()),
            OUTPUT => text(MESSAGE),
            OUTCOME => text("outcome"),
            FINGERPRINT => text("fingerprint"),
            // The table has no incident or ancestor columns, so extract them from the JSON.
            INCIDENT => {
                let id = "JSONExtractString(alert, 'tiercel', 'incident')";
                list(format!("arrayFilter(x -> x != '', [{id}])"))
            }
            ANCESTORS => {
                let is_ancestor_field = "name = 'proc.pname' OR startsWith(name, 'proc.aname')";
                let from_fields = format!(
                    "arrayFlatten(arrayFilter((x, name) -> {is_ancestor_field}, \
                     mapValues(fields), mapKeys(fields)))"
                );

                // Skip index 1, which is the alert's own process.
                let ancestors = format!("arraySlice({PROCESS_CHAIN}, 2)");
                let first_word = "splitByChar(' ', JSONExtractString(x, 'command_line'))[1]";
                let from_processes = format!("arrayMap(x -> {first_word}, {ancestors})");
                list(format!("arrayConcat({from_fields}, {from_processes})"))
            }
            NOTIFIED => list("notified".to_owned()),
            TACTIC => {
                let tactic_tags = "arrayFilter(x -> startsWith(x, 'mitre_'), tags)";
                let after_prefix = "mitre_".len() + 1;
                list(format!(
                    "arrayMap(x -> substring(x, {after_prefix}), {tactic_tags})"
                ))
            }
            // Join with NUL bytes so that a match can't span two values.
            OTHER_TEXT => text(&format!(
                "arrayStringConcat(arrayConcat([rule], tags, {VALUES}), char(0))"
            )),
            // The sender, followed by each process's PID and start time.
            PROCESSES => {
                let pid_and_start = "[JSONExtractRaw(x, 'pid'), JSONExtractRaw(x, 'started_at')]";
                let pairs = format!("arrayMap(x -> {pid_and_start}, {PROCESS_CHAIN})");
                list(format!("arrayConcat([sender], arrayFlatten({pairs}))"))
            }
            // Anything else is an output field, stored as a string array in the `fields` map.
            _ => list(format!("fields[{}]", self.parameter(name))),
        }
    }

    /// Adds a parameter and returns its placeholder. ClickHouse parses parameters as TSV values, so
    /// they need escaping.
    fn parameter(&mut self, text: &str) -> String {
        let mut escaped = String::new();
        for c in text.chars() {
            match c {
                '\\' => escaped.push_str("\\\\"),
                '\t' => escaped.push_str("\\t"),
                '\n' => escaped.push_str("\\n"),
                '\r' => escaped.push_str("\\r"),
                _ => escaped.push(c),
            }
        }
        self.parameters.push(escaped);
        format!("{{p{}:String}}", self.parameters.len() - 1)
    }

    /// Translates an expression. Returns `None` if no part of it can be pushed down.
    fn expression(
        &mut self,
        condition: &SearchCondition,
        expression: &Expression,
    ) -> Option<Predicate> {
        match expression {
            // Dropping an untranslatable operand is safe because it only widens the result.
            Expression::And(parts) => {
                let parts: Vec<_> = parts
                    .iter()
                    .map(|part| self.expression(condition, part))
                    .collect();
                let is_exact = parts
                    .iter()
                    .all(|part| part.as_ref().is_some_and(|part| part.is_exact));
                let sql: Vec<String> = parts.into_iter().flatten().map(|part| part.sql).collect();
                (!sql.is_empty()).then(|| Predicate {
                    sql: format!("({})", sql.join(" AND ")),
                    is_exact,
                })
            }
            // Every operand must be translatable, because an untranslatable one could match any
            // alert.
            Expression::Or(parts) => {
                let parts: Option<Vec<_>> = parts
                    .iter()
                    .map(|part| self.expression(condition, part))
                    .collect();
                let parts = parts?;
                let is_exact = parts.iter().all(|part| part.is_exact);
                let sql: Vec<String> = parts.into_iter().map(|part| part.sql).collect();
                Some(Predicate {
                    sql: format!("({})", sql.join(" OR ")),
                    is_exact,
                })
            }
            // Negating an inexact predicate would exclude matching alerts.
            Expression::Not(part) => {
                let part = self
                    .expression(condition, part)
                    .filter(|part| part.is_exact)?;
                Some(Predicate {
                    sql: format!("NOT {}", part.sql),
                    is_exact: true,
                })
            }
            Expression::Check(check) => self.check(condition, check),
            // Searches have no macros.
            Expression::Macro(..) | Expression::Expanded(..) => None,
        }
    }

    /// Translates a single field check. Returns `None` if it can't be pushed down.
    fn check(&mut self, condition: &SearchCondition, check: &Check) -> Option<Predicate> {
        let Operand::Field(name) = &check.left else {
            return None;
        };
        let field = condition.field(name)?;

        // A full-text search is represented as a pseudo-field that holds the search text.
        if let Some(text) = field.free_text_pattern() {
            return Some(self.full_text_search(text.as_str()));
        }

        // Label matchers aren't translated because they can match alerts that don't have the label.
        // Status and assignee aren't in the table because they change after an alert is stored.
        if field.is_label() || ["status", "assignee"].contains(&field.name()) {
            return None;
        }

        let column = self.column(column_for(field.name()));
        let is_text = matches!(field.value_type(), FieldType::Text | FieldType::Dynamic);

        // Comparisons with a missing value are always false, so an untranslatable comparison can
        // fall back to an existence check.
        let exists = Predicate {
            sql: column.any(&|x| format!("{x} != {MISSING}")),
            is_exact: false,
        };
        let Test::Compare {
            operator,
            modifier,
            right,
        } = &check.test
        else {
            // The only other test is `exists`.
            return Some(Predicate {
                is_exact: is_text,
                ..exists
            });
        };

        // Multiple literals are joined with OR, so `anyof` is the only modifier that can be
        // translated. The exception is `!= anyof`, which can mean "equals none of these."
        let is_translatable = match modifier {
            None => true,
            Some(Modifier::AnyOf) => *operator != Operator::NotEqual,
            Some(Modifier::OneOf | Modifier::AllOf) => false,
        };
        let text = |literal: &Literal| String::from_utf8(literal.bytes.to_vec()).ok();
        let literals: Option<Vec<String>> = right.literals().iter().map(text).collect();
        let literals = literals.filter(|values| is_translatable && !values.is_empty());

        let predicate = literals.and_then(|literals| match field.value_type() {
            FieldType::Text | FieldType::Dynamic => {
                self.compare_text(field, &column, *operator, &literals, &exists.sql)
            }
            FieldType::Signed | FieldType::Unsigned | FieldType::Port | FieldType::Double => {
                compare_numbers(field, &column, *operator, &literals)
            }
            FieldType::Address => compare_addresses(&column, *operator, &literals),
            FieldType::Bytes
            | FieldType::AbsoluteTime
            | FieldType::RelativeTime
            | FieldType::Bool
            | FieldType::Network => None,
        });
        Some(predicate.unwrap_or(exists))
    }

    fn full_text_search(&mut self, pattern: &str) -> Predicate {
        let pattern = self.parameter(pattern);
        let mut sql =
            format!("(arrayExists(x -> match(x, {pattern}), arrayConcat(tags, {VALUES}))");
        for text in [MESSAGE, "hostname", "rule"] {
            write!(sql, " OR match({text}, {pattern})").expect("writing to a `String` cannot fail");
        }
        Predicate {
            sql: sql + ")",
            is_exact: true,
        }
    }

    /// Translates a string comparison. `exists` is the SQL existence check for the field.
    fn compare_text(
        &mut self,
        field: &SearchField,
        column: &Column,
        operator: Operator,
        literals: &[String],
        exists: &str,
    ) -> Option<Predicate> {
        // The generated SQL treats `<NA>` as missing, so it can't match that string literally.
        if literals.iter().any(|text| format!("'{text}'") == MISSING) {
            return None;
        }

        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "only glob operators need conversion"
        )]
        let literals: Option<Vec<String>> = match operator {
            Operator::Glob => literals.iter().map(|text| glob_to_like(text)).collect(),
            Operator::IgnoreCaseGlob => literals
                .iter()
                .map(|text| glob_to_like(&text.to_ascii_lowercase()))
                .collect(),
            _ => Some(literals.to_vec()),
        };

        let placeholders: Vec<String> = literals?.iter().map(|text| self.parameter(text)).collect();

        // Generates SQL that is true if `test` holds for any combination of value and literal.
        let any = |test: &dyn Fn(&str, &str) -> String| {
            column.any(&|x| {
                let tests: Vec<String> = placeholders
                    .iter()
                    .map(|constant| test(x, constant))
                    .collect();
                format!("{x} != {MISSING} AND ({})", tests.join(" OR "))
            })
        };
        let sql = match operator {
            Operator::Equal | Operator::In | Operator::Intersects => {
                column.is_one_of(&placeholders)
            }
            // For a multivalued field such as `tags`, `!=` must hold for every value.
            Operator::NotEqual if field.is_multi_valued() => {
                format!("({exists} AND NOT {})", column.is_one_of(&placeholders))
            }
            Operator::NotEqual
            | Operator::Less
            | Operator::LessEqual
            | Operator::Greater
            | Operator::GreaterEqual => {
                any(&|x, constant| format!("{x} {} {constant}", operator.text()))
            }
            Operator::Contains => any(&|x, constant| format!("position({x}, {constant}) > 0")),
            Operator::IgnoreCaseContains => {
                any(&|x, constant| format!("positionCaseInsensitive({x}, {constant}) > 0"))
            }
            Operator::StartsWith => any(&|x, constant| format!("startsWith({x}, {constant})")),
            Operator::EndsWith => any(&|x, constant| format!("endsWith({x}, {constant})")),
            Operator::Glob => any(&|x, constant| format!("{x} LIKE {constant}")),
            Operator::IgnoreCaseGlob => any(&|x, constant| format!("lower({x}) LIKE {constant}")),
            Operator::Regex
            | Operator::RegexDotAll
            | Operator::RegexContains
            | Operator::PathMatch
            | Operator::BytesContain
            | Operator::BytesStartWith => return None,
        };

        // For a list field, the SQL checks whether any item matches. That is only exact for
        // `intersects`. The `in` operator, for example, requires every item to match.
        Some(Predicate {
            sql,
            is_exact: !field.is_list() || operator == Operator::Intersects,
        })
    }
}

/// Translates a numeric comparison. The generated SQL rounds large numbers and parses non-numeric
/// text as zero, so the result is only exact for the `priority` field.
fn compare_numbers(
    field: &SearchField,
    column: &Column,
    operator: Operator,
    literals: &[String],
) -> Option<Predicate> {
    // An inexact comparison must not exclude matching alerts, so relax `<` and `>` to `<=` and
    // `>=`, and skip `!=`.
    let is_exact = field.name() == "priority";
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "no other operators apply to numbers"
    )]
    let sql_operator = match operator {
        Operator::Equal | Operator::In | Operator::Intersects => "=",
        Operator::NotEqual if !is_exact => return None,
        Operator::Less if !is_exact => "<=",
        Operator::Greater if !is_exact => ">=",
        _ => operator.text(),
    };

    // Don't translate named ports, or negative literals for unsigned fields (they wrap around).
    let is_signed = field.value_type() == FieldType::Signed;
    let number = |text: &String| {
        text.parse::<f64>()
            .ok()
            .filter(|number| is_signed || *number >= 0.0)
    };
    let numbers: Vec<f64> = literals.iter().map(number).collect::<Option<_>>()?;

    // The table stores all values as strings.
    let test = |x: &str| {
        let tests = numbers
            .iter()
            .map(|number| format!("toFloat64OrZero({x}) {sql_operator} {number}"));
        tests.collect::<Vec<_>>().join(" OR ")
    };
    Some(Predicate {
        sql: column.any(&test),
        is_exact,
    })
}

/// Translates an IPv4 address comparison to a string comparison. The result is inexact: an IPv4
/// address can also be written in IPv6 form, so the SQL also matches any value that contains a
/// colon.
fn compare_addresses(
    column: &Column,
    operator: Operator,
    literals: &[String],
) -> Option<Predicate> {
    let addresses: Option<Vec<String>> = literals
        .iter()
        .map(|text| Some(format!("'{}'", text.parse::<Ipv4Addr>().ok()?)))
        .collect();
    let addresses = addresses
        .filter(|_| operator != Operator::NotEqual)?
        .join(", ");
    Some(Predicate {
        sql: column.any(&|x| format!("{x} IN ({addresses}) OR position({x}, ':') > 0")),
        is_exact: false,
    })
}

/// Converts a glob to a `LIKE` pattern. Returns `None` if it contains a bracket expression.
fn glob_to_like(pattern: &str) -> Option<String> {
    let mut like = String::new();
    let mut chars = pattern.chars();
    while let Some(c) = chars.next() {
        let literal = match c {
            '*' => {
                like.push('%');
                continue;
            }
            '?' => {
                like.push('_');
                continue;
            }
            '[' => return None,
            '\\' => chars.next()?,
            _ => c,
        };
        if matches!(literal, '%' | '_' | '\\') {
            like.push('\\');
        }
        like.push(literal);
    }
    Some(like)
}
