//! Selects the alerts of a search.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use tiercel_alert::{ProcessSummary, Timestamp};
use tiercel_detection::field::Value;
use tiercel_detection::search::{Parts, SearchCondition};
use tiercel_state::Sender;

use super::block::columns::{Column, IncidentStates, PROCESSES, Part, names_of};

/// A filter; all conditions must match.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    pub conditions: Vec<SearchCondition>,
    /// Only alerts that these processes or their descendants have caused.
    pub processes: Option<ProcessFilter>,
    /// Needed by conditions that test the status or the assignee of incidents.
    pub incidents: Arc<IncidentStates>,
}

/// Matches alerts of processes of one agent, and of the processes that these started.
#[derive(Debug, Clone)]
pub struct ProcessFilter {
    pub sender: Sender,
    pub processes: Vec<ProcessSummary>,
}

impl ProcessFilter {
    /// Tests a value of the column [`PROCESSES`].
    fn matches(&self, value: &Option<Value<'_>>) -> bool {
        let Some(Value::List(items)) = value else {
            return false;
        };
        let Some((Value::Text(agent), processes)) = items.split_first() else {
            return false;
        };
        let is_wanted = |process: &[Value<'_>]| {
            let [Value::Unsigned(pid), Value::Unsigned(started_at)] = process else {
                return false;
            };
            self.processes.iter().any(|wanted| {
                u64::from(wanted.pid) == *pid && wanted.started_near(Timestamp(*started_at))
            })
        };
        **agent == *self.sender.name && processes.chunks_exact(2).any(is_wanted)
    }
}

impl Filter {
    /// Whether a condition tests the field.
    pub fn tests(&self, name: &str) -> bool {
        self.conditions
            .iter()
            .flat_map(SearchCondition::fields)
            .any(|field| field.name() == name)
    }

    /// Whether all alerts match.
    pub(super) fn is_empty(&self) -> bool {
        self.conditions.is_empty() && self.processes.is_none()
    }

    /// Names of the columns that the filter needs.
    pub(super) fn columns(&self) -> impl Iterator<Item = &str> {
        let fields = self.conditions.iter().flat_map(SearchCondition::fields);
        fields
            .flat_map(names_of)
            .chain(self.processes.iter().map(|_| PROCESSES))
    }

    /// Returns the rows that match the filter, out of `rows`.
    pub(super) fn select(&self, part: &Part, mut rows: Vec<u32>) -> Vec<u32> {
        if let Some(processes) = &self.processes {
            retain(&mut rows, &part.column(PROCESSES), |value| {
                processes.matches(value)
            });
        }
        self.conditions
            .iter()
            .fold(rows, |rows, condition| self.test(part, condition, rows))
    }

    /// Returns the rows that match a condition, out of `rows`.
    fn test(&self, part: &Part, condition: &SearchCondition, mut rows: Vec<u32>) -> Vec<u32> {
        if rows.is_empty() {
            return rows;
        }

        // Subconditions without common fields are tested separately. Together they would have far
        // more combinations of values to evaluate.
        match condition.independent_parts() {
            Some(Parts::All(conditions)) => {
                return conditions
                    .iter()
                    .fold(rows, |rows, condition| self.test(part, condition, rows));
            }
            Some(Parts::Any(conditions)) => {
                let mut is_found = vec![false; part.keys.len()];
                for row in conditions
                    .iter()
                    .flat_map(|condition| self.test(part, condition, rows.clone()))
                {
                    is_found[row as usize] = true;
                }
                rows.retain(|row| is_found[*row as usize]);
                return rows;
            }
            None => {}
        }

        // The condition is evaluated for one example of each combination of values.
        let columns: Vec<_> = condition
            .fields()
            .iter()
            .map(|field| part.search_column(field, &self.incidents))
            .collect();
        let (groups, example_rows) = group(&columns, &rows);

        // `matches` has the result for each group. The callback provides the value of a field.
        let matches = condition.matches(example_rows.len(), |group, field| {
            columns[field].value(example_rows[group])
        });

        // `groups` has the group of each row, in the order of `rows`.
        let mut groups = groups.into_iter();
        rows.retain(|_| groups.next().is_some_and(|group| matches[group as usize]));
        rows
    }
}

/// Removes the rows whose value is not accepted. Each different value is tested once.
fn retain(rows: &mut Vec<u32>, column: &Column<'_>, accepts: impl Fn(&Option<Value<'_>>) -> bool) {
    let accepted: Vec<bool> = column.values.iter().map(accepts).collect();
    rows.retain(|row| accepted[column.numbers[*row as usize] as usize]);
}

/// Groups rows with the same values, so that a condition is evaluated once for each combination.
/// Returns the group of each row, and one row of each group.
fn group(columns: &[Column<'_>], rows: &[u32]) -> (Vec<u32>, Vec<u32>) {
    const NO_GROUP: u32 = u32::MAX;

    // A column has each different value once in `values`, and in `numbers` the index of the value
    // of each row.
    let mut groups = vec![0; rows.len()];
    if let [column] = columns {
        // A single column, the usual case, needs no hash table.
        let mut group_by_value = vec![NO_GROUP; column.values.len()];
        let mut examples = Vec::new();
        for (group, row) in groups.iter_mut().zip(rows) {
            let known = &mut group_by_value[column.numbers[*row as usize] as usize];
            if *known == NO_GROUP {
                *known = u32::try_from(examples.len()).expect("a part has some thousand rows");
                examples.push(*row);
            }
            *group = *known;
        }
        return (groups, examples);
    }

    // Each column splits the groups of the previous columns further.
    for column in columns {
        let mut known = FxHashMap::default();
        let mut next = 0_u32;
        for (group, row) in groups.iter_mut().zip(rows) {
            *group = *known
                .entry((*group, column.numbers[*row as usize]))
                .or_insert_with(|| {
                    next += 1;
                    next - 1
                });
        }
    }

    // Groups are numbered in the order of their first rows.
    let mut examples = Vec::new();
    for (group, row) in groups.iter().zip(rows) {
        if *group as usize == examples.len() {
            examples.push(*row);
        }
    }
    (groups, examples)
}
