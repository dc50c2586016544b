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
    column_of,
};
use crate::record::Key;
use crate::{Filter, Query};

/// The time of an alert, in milliseconds.
pub(super) const AT: &str = "toUnixTimestamp64Milli(received_at)";

/// All values of output fields. The table has an index with this expression.
const VALUES: &str = "arrayFlatten(mapValues(fields))";

/// The output without time and priority.
const MESSAGE: &str = "if(position(output, concat(': ', priority, ' ')) = 0, output, \
    substring(output, position(output, concat(': ', priority, ' ')) + length(priority) + 3))";

/// The processes of an alert as JSON objects: its own process, and then its ancestors.
const PROCESS_CHAIN: &str = "JSONExtractArrayRaw(alert, 'tiercel', 'processes')";

/// Some versions of Falco write this for a missing value.
const MISSING: &str = "'<NA>'";

/// The conditions of a query, and their parameters.
#[derive(Debug, Default)]
pub(super) struct Sql {
    conditions: Vec<String>,
    parameters: Vec<String>,
}

/// The SQL expression for a field, whose value is a text or a list of texts.
pub(super) struct Column {
    sql: String,
    is_list: bool,
}

/// A translated condition. Its SQL is true for all alerts that match the original. If it is exact,
/// it is true for no others; if not, the caller must test the original too.
struct Bound {
    sql: String,
    is_exact: bool,
}

impl Column {
    /// Returns the values as a list.
    pub(super) fn into_list(self) -> String {
        if self.is_list {
            self.sql
        } else {
            format!("[{}]", self.sql)
        }
    }

    /// Returns SQL that is true if any of the values passes a test. `test` writes the SQL for one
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

        // For output fields, an additional test of all values lets the database use its index.
        let by_index = if sql.starts_with("fields[") {
            format!("hasAny({VALUES}, [{constants}]) AND ")
        } else {
            String::new()
        };
        format!("({by_index}hasAny({sql}, [{constants}]))")
    }
}

fn time(milliseconds: u64) -> String {
    /// The last time of the type of `received_at`, in the year 2299.
    const TIME_MAX: u64 = 10_413_791_999_999;
    format!(
        "fromUnixTimestamp64Milli({}, 'UTC')",
        milliseconds.min(TIME_MAX)
    )
}

fn position((at, log_index, log_offset): Key) -> String {
    format!("({}, {log_index}, {log_offset})", time(at))
}

impl Sql {
    /// Selects the time range of a query.
    pub(super) fn new(query: &Query) -> Self {
        let mut sql = Self::default();
        let conditions = &mut sql.conditions;
        if let Some(since) = query.since {
            conditions.push(format!("received_at >= {}", time(since.0)));
        }
        if let Some(until) = query.until {
            conditions.push(format!("received_at < {}", time(until.0)));
        }

        // `after` selects the alerts that are newer than a position, and `cursor` the older ones.
        for (cursor, order) in [(query.after, '>'), (query.cursor, '<')] {
            let Some(cursor) = cursor else {
                continue;
            };
            // The condition on the time alone lets the database skip partitions.
            conditions.push(format!(
                "received_at {order}= {}",
                time(cursor.received_at.0)
            ));
            conditions.push(format!(
                "(received_at, log_index, log_offset) {order} {}",
                position(cursor.key())
            ));
        }
        sql
    }

    /// Returns the `WHERE` clause.
    pub(super) fn conditions(&self) -> String {
        if self.conditions.is_empty() {
            String::new()
        } else {
            format!("WHERE {}", self.conditions.join(" AND "))
        }
    }

    /// Returns names and values of the parameters.
    pub(super) fn parameters(&self) -> impl Iterator<Item = (String, &String)> {
        self.parameters
            .iter()
            .enumerate()
            .map(|(index, value)| (format!("param_p{index}"), value))
    }

    /// Selects alerts by their IDs, unless there are none.
    pub(super) fn add_ids(&mut self, alert_ids: &[AlertId]) {
        if !alert_ids.is_empty() {
            let ids: Vec<String> = alert_ids.iter().map(|id| format!("'{id}'")).collect();
            self.conditions
                .push(format!("alert_id IN ({})", ids.join(", ")));
        }
    }

    /// Selects alerts by their positions.
    pub(super) fn add_positions(&mut self, positions: &[Key]) {
        let [newest, oldest] = [positions.iter().max(), positions.iter().min()]
            .map(|key| time(key.map_or(0, |key| key.0)));
        let positions: Vec<String> = positions.iter().map(|key| position(*key)).collect();
        self.conditions
            .push(format!("received_at BETWEEN {oldest} AND {newest}"));
        self.conditions.push(format!(
            "(received_at, log_index, log_offset) IN ({})",
            positions.join(", ")
        ));
    }

    /// Adds the conditions of a filter. Returns the conditions that SQL cannot decide exactly,
    /// which the caller must test.
    pub(super) fn add_filter(&mut self, filter: &Filter) -> Filter {
        let mut rest = Filter {
            conditions: Vec::new(),
            ..filter.clone()
        };
        for condition in filter
            .conditions
            .iter()
            .flat_map(SearchCondition::conjuncts)
        {
            let bound = self.expression(&condition, condition.expression());
            if bound.as_ref().is_none_or(|bound| !bound.is_exact) {
                rest.conditions.push(condition);
            }
            self.conditions.extend(bound.map(|bound| bound.sql));
        }

        if let Some(processes) = &filter.processes {
            let agent = self.parameter(&processes.sender.name);
            self.conditions.push(format!("sender = {agent}"));
        }
        rest
    }

    /// Returns an SQL expression with the values that a block of the local history has in the
    /// column `name`. In ClickHouse, the indexes of arrays and texts begin at 1.
    pub(super) fn column(&mut self, name: &str) -> Column {
        let text = |sql: &str| Column {
            sql: sql.to_owned(),
            is_list: false,
        };
        let list = |sql: String| Column { sql, is_list: true };

        match name {
            "rule" | "source" | "hostname" => text(name),
            "priority" => {
                // The table has the name of a priority, and a block has its number, counted from 0.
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
            // The table has no columns for incident and ancestors, so they are read from the JSON.
            INCIDENT => {
                let id = "JSONExtractString(alert, 'tiercel', 'incident')";
                list(format!("arrayFilter(x -> x != '', [{id}])"))
            }
            ANCESTORS => {
                let names_ancestor = "name = 'proc.pname' OR startsWith(name, 'proc.aname')";
                let from_fields = format!(
                    "arrayFlatten(arrayFilter((x, name) -> {names_ancestor}, \
                     mapValues(fields), mapKeys(fields)))"
                );

                // Index 1 is the alert's own process, so its ancestors begin at index 2.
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
            // The texts are joined with zero bytes, so that a match does not span two of them.
            OTHER_TEXT => text(&format!(
                "arrayStringConcat(arrayConcat([rule], tags, {VALUES}), char(0))"
            )),
            // The list has the sender, and then the PID and the start time of each process.
            PROCESSES => {
                let pid_and_start = "[JSONExtractRaw(x, 'pid'), JSONExtractRaw(x, 'started_at')]";
                let pairs = format!("arrayMap(x -> {pid_and_start}, {PROCESS_CHAIN})");
                list(format!("arrayConcat([sender], arrayFlatten({pairs}))"))
            }
            // Any other name is an output field. The map `fields` has a list of texts for each.
            _ => list(format!("fields[{}]", self.parameter(name))),
        }
    }

    /// Adds a parameter, and returns its placeholder. The text is escaped, because ClickHouse
    /// parses it like a value in a tab-separated file.
    fn parameter(&mut self, text: &str) -> String {
        let mut escaped = String::new();
        for letter in text.chars() {
            match letter {
                '\\' => escaped.push_str("\\\\"),
                '\t' => escaped.push_str("\\t"),
                '\n' => escaped.push_str("\\n"),
                '\r' => escaped.push_str("\\r"),
                _ => escaped.push(letter),
            }
        }
        self.parameters.push(escaped);
        format!("{{p{}:String}}", self.parameters.len() - 1)
    }

    /// Translates an expression of a condition. Returns `None` if SQL cannot rule out any alert.
    ///
    /// The SQL of a `Bound` is true for all matching alerts. If it is exact, it is true for no
    /// others.
    fn expression(
        &mut self,
        condition: &SearchCondition,
        expression: &Expression,
    ) -> Option<Bound> {
        match expression {
            // Parts that cannot be translated are left out, which only admits more alerts.
            Expression::And(parts) => {
                let parts: Vec<_> = parts
                    .iter()
                    .map(|part| self.expression(condition, part))
                    .collect();
                let is_exact = parts
                    .iter()
                    .all(|part| part.as_ref().is_some_and(|part| part.is_exact));
                let sql: Vec<String> = parts.into_iter().flatten().map(|part| part.sql).collect();
                (!sql.is_empty()).then(|| Bound {
                    sql: format!("({})", sql.join(" AND ")),
                    is_exact,
                })
            }
            // One part that cannot be translated might match any alert.
            Expression::Or(parts) => {
                let parts: Option<Vec<_>> = parts
                    .iter()
                    .map(|part| self.expression(condition, part))
                    .collect();
                let parts = parts?;
                let is_exact = parts.iter().all(|part| part.is_exact);
                let sql: Vec<String> = parts.into_iter().map(|part| part.sql).collect();
                Some(Bound {
                    sql: format!("({})", sql.join(" OR ")),
                    is_exact,
                })
            }
            // The negation of an inexact condition would exclude alerts that match.
            Expression::Not(part) => {
                let part = self
                    .expression(condition, part)
                    .filter(|part| part.is_exact)?;
                Some(Bound {
                    sql: format!("NOT {}", part.sql),
                    is_exact: true,
                })
            }
            Expression::Check(check) => self.check(condition, check),
            // Searches have no macros.
            Expression::Macro(..) | Expression::Expanded(..) => None,
        }
    }

    /// Translates the test of one field. Returns `None` if SQL cannot rule out any alert.
    ///
    /// The SQL of a `Bound` is true for all matching alerts. If it is exact, it is true for no
    /// others.
    fn check(&mut self, condition: &SearchCondition, check: &Check) -> Option<Bound> {
        let Operand::Field(name) = &check.left else {
            return None;
        };
        let field = condition.field(name)?;

        // A free-text search has the form of a field, which holds the searched text.
        if let Some(text) = field.text() {
            return Some(self.contains(text.as_str()));
        }

        // A matcher on a label can also match alerts that lack the label, so it is not translated.
        // Status and assignee are not in the table, because they change after an alert was stored.
        if field.is_label() || ["status", "assignee"].contains(&field.name()) {
            return None;
        }

        let column = self.column(column_of(field.name()));
        let is_text = matches!(field.value_type(), FieldType::Text | FieldType::Dynamic);

        // Every comparison with a missing value is false. So the existence of the field is the
        // fallback for each comparison that cannot be translated. `column.any` writes SQL that is
        // true if a test holds for any value `x` of the column.
        let exists = Bound {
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
            return Some(Bound {
                is_exact: is_text,
                ..exists
            });
        };

        // A modifier says how a comparison treats a list of literals. The SQL joins the tests of
        // several literals with OR, which fits only `anyof`. But `!= anyof` can mean "equals none
        // of them", so it is not translated either.
        let is_translatable = match modifier {
            None => true,
            Some(Modifier::AnyOf) => *operator != Operator::NotEqual,
            Some(Modifier::OneOf | Modifier::AllOf) => false,
        };
        let text = |literal: &Literal| String::from_utf8(literal.bytes.to_vec()).ok();
        let literals: Option<Vec<String>> = right.literals().iter().map(text).collect();
        let literals = literals.filter(|texts| is_translatable && !texts.is_empty());

        let bound = literals.and_then(|literals| match field.value_type() {
            FieldType::Text | FieldType::Dynamic => {
                self.text(field, &column, *operator, &literals, &exists.sql)
            }
            FieldType::Signed | FieldType::Unsigned | FieldType::Port | FieldType::Double => {
                numbers(field, &column, *operator, &literals)
            }
            FieldType::Address => addresses(&column, *operator, &literals),
            FieldType::Bytes
            | FieldType::AbsoluteTime
            | FieldType::RelativeTime
            | FieldType::Bool
            | FieldType::Network => None,
        });
        Some(bound.unwrap_or(exists))
    }

    /// Translates a search for a text in all values of an alert.
    fn contains(&mut self, pattern: &str) -> Bound {
        let pattern = self.parameter(pattern);
        let mut sql =
            format!("(arrayExists(x -> match(x, {pattern}), arrayConcat(tags, {VALUES}))");
        for text in [MESSAGE, "hostname", "rule"] {
            write!(sql, " OR match({text}, {pattern})").expect("writing to a string does not fail");
        }
        Bound {
            sql: sql + ")",
            is_exact: true,
        }
    }

    /// Translates the comparison of a text field with literals. `exists` is SQL that is true if the
    /// field has a value.
    fn text(
        &mut self,
        field: &SearchField,
        column: &Column,
        operator: Operator,
        literals: &[String],
        exists: &str,
    ) -> Option<Bound> {
        // The SQL treats the text `<NA>` as a missing value, so it cannot compare with that text.
        if literals.iter().any(|text| format!("'{text}'") == MISSING) {
            return None;
        }

        // Shell patterns become patterns for `LIKE`.
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "the other operators have no patterns"
        )]
        let literals: Option<Vec<String>> = match operator {
            Operator::Glob => literals.iter().map(|text| like(text)).collect(),
            Operator::IgnoreCaseGlob => literals
                .iter()
                .map(|text| like(&text.to_ascii_lowercase()))
                .collect(),
            _ => Some(literals.to_vec()),
        };

        // The literals are sent as parameters of the query. `constants` has their placeholders.
        let constants: Vec<String> = literals?.iter().map(|text| self.parameter(text)).collect();

        // Writes SQL that is true if `test` holds for any value `x` and any constant.
        let any = |test: &dyn Fn(&str, &str) -> String| {
            column.any(&|x| {
                let tests: Vec<String> =
                    constants.iter().map(|constant| test(x, constant)).collect();
                format!("{x} != {MISSING} AND ({})", tests.join(" OR "))
            })
        };
        let sql = match operator {
            Operator::Equal | Operator::In | Operator::Intersects => column.is_one_of(&constants),
            // For a field with several values, such as the tags, `!=` must hold for each of them.
            Operator::NotEqual if field.has_several_values() => {
                format!("({exists} AND NOT {})", column.is_one_of(&constants))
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
            | Operator::RegexAcrossLines
            | Operator::RegexContains
            | Operator::PathMatch
            | Operator::BytesContain
            | Operator::BytesStartWith => return None,
        };

        // The SQL tests whether any item of a list matches. That is exact only for `intersects`:
        // with `in`, for example, all items must match.
        Some(Bound {
            sql,
            is_exact: !field.is_list() || operator == Operator::Intersects,
        })
    }
}

/// Translates a comparison with numbers. The database rounds large numbers and reads non-numeric
/// text as zero, so only the comparison of a priority is exact.
fn numbers(
    field: &SearchField,
    column: &Column,
    operator: Operator,
    literals: &[String],
) -> Option<Bound> {
    // An inexact comparison must not exclude an alert that matches, so `<` and `>` admit equal
    // numbers too, and `!=` is not translated.
    let is_exact = field.name() == "priority";
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "numbers have no other operators"
    )]
    let relation = match operator {
        Operator::Equal | Operator::In | Operator::Intersects => "=",
        Operator::NotEqual if !is_exact => return None,
        Operator::Less if !is_exact => "<=",
        Operator::Greater if !is_exact => ">=",
        _ => operator.text(),
    };

    // Negative numbers of an unsigned field wrap around, and ports can have names. Such literals
    // are not translated.
    let is_signed = field.value_type() == FieldType::Signed;
    let number = |text: &String| {
        text.parse::<f64>()
            .ok()
            .filter(|number| is_signed || *number >= 0.0)
    };
    let numbers: Vec<f64> = literals.iter().map(number).collect::<Option<_>>()?;

    // The table stores all values as text. `x` is the SQL for one value of the column.
    let test = |x: &str| {
        let tests = numbers
            .iter()
            .map(|number| format!("toFloat64OrZero({x}) {relation} {number}"));
        tests.collect::<Vec<_>>().join(" OR ")
    };
    Some(Bound {
        sql: column.any(&test),
        is_exact,
    })
}

/// Translates a comparison with IPv4 addresses to a comparison of texts. An IPv4 address can also
/// be written in IPv6 form, so every value with a colon passes too, and the result is inexact.
fn addresses(column: &Column, operator: Operator, literals: &[String]) -> Option<Bound> {
    let addresses: Option<Vec<String>> = literals
        .iter()
        .map(|text| Some(format!("'{}'", text.parse::<Ipv4Addr>().ok()?)))
        .collect();
    let addresses = addresses
        .filter(|_| operator != Operator::NotEqual)?
        .join(", ");
    Some(Bound {
        sql: column.any(&|x| format!("{x} IN ({addresses}) OR position({x}, ':') > 0")),
        is_exact: false,
    })
}

/// Converts a shell pattern for `LIKE`; `None` if it contains a bracket expression.
fn like(pattern: &str) -> Option<String> {
    let mut like = String::new();
    let mut letters = pattern.chars();
    while let Some(letter) = letters.next() {
        let literal = match letter {
            '*' => {
                like.push('%');
                continue;
            }
            '?' => {
                like.push('_');
                continue;
            }
            '[' => return None,
            '\\' => letters.next()?,
            _ => letter,
        };
        if matches!(literal, '%' | '_' | '\\') {
            like.push('\\');
        }
        like.push(literal);
    }
    Some(like)
}
