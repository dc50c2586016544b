//! Search filter evaluation.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use tiercel_alert::{ProcessSummary, Timestamp};
use tiercel_detection::condition::ast::{Expression, Operand, Operator, Test};
use tiercel_detection::field::Value;
use tiercel_detection::search::{Parts, SearchCondition};
use tiercel_proto::AlertId;
use tiercel_state::Sender;

use super::block::columns::{Column, IncidentStates, PROCESSES, Part, required_columns};

/// A search filter. An alert must match every condition.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    pub conditions: Vec<SearchCondition>,
    /// Restricts the search to alerts from these processes or their descendants.
    pub processes: Option<ProcessFilter>,
    /// Used by conditions on incident status or assignee.
    pub incidents: Arc<IncidentStates>,
}

/// Matches one sender's alerts from specific processes or their descendants.
#[derive(Debug, Clone)]
pub struct ProcessFilter {
    pub sender: Sender,
    pub processes: Vec<ProcessSummary>,
}

impl ProcessFilter {
    /// Tests a value from the [`PROCESSES`] column.
    fn matches(&self, value: &Option<Value<'_>>) -> bool {
        let Some(Value::List(items)) = value else {
            return false;
        };
        let Some((Value::Text(sender), processes)) = items.split_first() else {
            return false;
        };
        let is_match = |process: &[Value<'_>; 2]| {
            let [Value::Unsigned(pid), Value::Unsigned(started_at)] = process else {
                return false;
            };
            self.processes.iter().any(|target| {
                u64::from(target.pid) == *pid && target.started_near(Timestamp(*started_at))
            })
        };
        **sender == *self.sender.name && processes.as_chunks().0.iter().any(is_match)
    }
}

impl Filter {
    /// Whether any condition refers to the field.
    pub fn uses_field(&self, name: &str) -> bool {
        self.conditions
            .iter()
            .flat_map(SearchCondition::fields)
            .any(|field| field.name() == name)
    }

    /// Returns the incident that a condition of the form `incident = ID` limits the filter to.
    pub fn incident(&self) -> Option<AlertId> {
        self.conditions
            .iter()
            .flat_map(SearchCondition::conjuncts)
            .find_map(|condition| required_incident(&condition))
    }

    /// Whether the filter matches every alert because it has neither conditions nor a process
    /// filter.
    pub(super) fn is_empty(&self) -> bool {
        self.conditions.is_empty() && self.processes.is_none()
    }

    /// Names of the columns that the filter needs.
    pub(super) fn columns(&self) -> impl Iterator<Item = &str> {
        let fields = self.conditions.iter().flat_map(SearchCondition::fields);
        fields
            .flat_map(required_columns)
            .chain(self.processes.iter().map(|_| PROCESSES))
    }

    /// Returns the subset of `rows` that matches the filter.
    pub(super) fn select(&self, part: &Part, mut rows: Vec<u32>) -> Vec<u32> {
        if let Some(processes) = &self.processes {
            retain(&mut rows, &part.column(PROCESSES), |value| {
                processes.matches(value)
            });
        }
        self.conditions.iter().fold(rows, |rows, condition| {
            self.select_by_condition(part, condition, rows)
        })
    }

    /// Returns the subset of `rows` that matches `condition`.
    fn select_by_condition(
        &self,
        part: &Part,
        condition: &SearchCondition,
        mut rows: Vec<u32>,
    ) -> Vec<u32> {
        if rows.is_empty() {
            return rows;
        }

        // Evaluate subconditions separately if they share no fields. Evaluating them together would
        // mean testing far more combinations of values.
        match condition.independent_parts() {
            Some(Parts::All(conditions)) => {
                return conditions.iter().fold(rows, |rows, condition| {
                    self.select_by_condition(part, condition, rows)
                });
            }
            Some(Parts::Any(conditions)) => {
                let mut row_matches = vec![false; part.keys.len()];
                for row in conditions
                    .iter()
                    .flat_map(|condition| self.select_by_condition(part, condition, rows.clone()))
                {
                    row_matches[row as usize] = true;
                }
                rows.retain(|row| row_matches[*row as usize]);
                return rows;
            }
            None => {}
        }

        // Evaluate the condition once per distinct combination of values.
        let columns: Vec<_> = condition
            .fields()
            .iter()
            .map(|field| part.search_column(field, &self.incidents))
            .collect();
        let (groups, example_rows) = group(&columns, &rows);

        let matches = condition.matches(example_rows.len(), |group, field| {
            columns[field].value(example_rows[group])
        });

        let mut groups = groups.into_iter();
        rows.retain(|_| groups.next().is_some_and(|group| matches[group as usize]));
        rows
    }
}

fn required_incident(condition: &SearchCondition) -> Option<AlertId> {
    if let Expression::Check(check) = condition.expression()
        && let Operand::Field(name) = &check.left
        && condition.field(name)?.name() == "incident"
        && let Test::Compare {
            operator: Operator::Equal,
            right,
            ..
        } = &check.test
        && let [id] = right.literals()
    {
        return str::from_utf8(&id.bytes).ok()?.parse().ok();
    }
    None
}

/// Keeps the rows whose value satisfies `predicate`, which is called once per distinct value.
fn retain(
    rows: &mut Vec<u32>,
    column: &Column<'_>,
    predicate: impl Fn(&Option<Value<'_>>) -> bool,
) {
    let accepted: Vec<bool> = column.values.iter().map(predicate).collect();
    rows.retain(|row| accepted[column.value_ids[*row as usize] as usize]);
}

/// Groups rows that have identical values. Returns each row's group, and an example row for each
/// group.
fn group(columns: &[Column<'_>], rows: &[u32]) -> (Vec<u32>, Vec<u32>) {
    const NO_GROUP: u32 = u32::MAX;

    let mut groups = vec![0; rows.len()];
    if let [column] = columns {
        // Fast path: a single column (the common case) doesn't need a hash table.
        let mut group_by_value = vec![NO_GROUP; column.values.len()];
        let mut examples = Vec::new();
        for (group, row) in groups.iter_mut().zip(rows) {
            let slot = &mut group_by_value[column.value_ids[*row as usize] as usize];
            if *slot == NO_GROUP {
                *slot = u32::try_from(examples.len()).expect("a part has only a few thousand rows");
                examples.push(*row);
            }
            *group = *slot;
        }
        return (groups, examples);
    }

    // Each column subdivides the existing groups.
    for column in columns {
        let mut subgroups = FxHashMap::default();
        let mut next = 0_u32;
        for (group, row) in groups.iter_mut().zip(rows) {
            *group = *subgroups
                .entry((*group, column.value_ids[*row as usize]))
                .or_insert_with(|| {
                    next += 1;
                    next - 1
                });
        }
    }

    // Groups are numbered in order of first appearance.
    let mut examples = Vec::new();
    for (group, row) in groups.iter().zip(rows) {
        if *group as usize == examples.len() {
            examples.push(*row);
        }
    }
    (groups, examples)
}
