//! Columns: the values of many alerts by field. Each different value is stored once, so conditions
//! test it once.
//!
//! A *row* is one alert. An encoded column has a number of 16 bits for each row, first all low
//! bytes and then all high bytes. The different [values](super::values) follow. The number of a row
//! selects its value: 1 is the first value, and 0 means that the alert does not have the field.

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::ops::Range;

use memchr::{memchr, memchr_iter};
use regex::bytes::Regex;
use rustc_hash::{FxBuildHasher, FxHashMap};
use tiercel_alert::Text;
use tiercel_detection::field::Value;
use tiercel_detection::search::{self, SearchField, WORD_SEPARATORS};

use super::values::{self, END, FIELD, LIST, LIST_END, TEXT, UNSIGNED};
use crate::record::{Cursor, Key};

/// Column with the agent, and PID and start time of the process and its ancestors.
pub(crate) const PROCESSES: &str = "\0processes";

// Names of the columns that are not output fields. They begin with a zero byte, so that they do not
// collide with an output field of the same name, which other programs can send.
pub(crate) const OUTPUT: &str = "\0output";
pub(crate) const TACTIC: &str = "\0tactic";
pub(crate) const OUTCOME: &str = "\0outcome";
pub(crate) const NOTIFIED: &str = "\0notified";
pub(crate) const FINGERPRINT: &str = "\0fingerprint";

/// Column with the ID of the incident. It is stored among the output fields, and only in blocks
/// where an alert has an incident.
pub(crate) const INCIDENT: &str = "\0incident";

/// Column with the names of the ancestors of the process, from the output fields and the processes
/// of an alert. It is not stored, but computed for a search.
pub(crate) const ANCESTORS: &str = "\0ancestors";

/// Whether a column after the properties is no output field.
pub(super) fn is_hidden(name: &str) -> bool {
    name == INCIDENT || name == ANCESTORS
}

/// Stands for the searchable texts of an alert other than its message and its host name.
pub(crate) const OTHER_TEXT: &str = "\0text";

/// The first columns of each part. Those of output fields follow.
pub(super) const PROPERTIES: [&str; 11] = [
    "priority",
    "source",
    FINGERPRINT,
    OUTCOME,
    NOTIFIED,
    PROCESSES,
    TACTIC,
    OUTPUT,
    "rule",
    "hostname",
    "tags",
];

/// Indexes of [`PROPERTIES`]. A search for a text reads `Output` and all later columns.
#[derive(Debug, Clone, Copy)]
pub(super) enum Property {
    Priority,
    Source,
    Fingerprint,
    Outcome,
    Notified,
    Processes,
    Tactic,
    Output,
    Rule,
    Hostname,
    Tags,
}

/// A reference in a message has twelve bits for the index of a column.
const REFERENCED_COLUMNS_MAX: usize = 1 << 12;

/// Limit for the fields of an alert, and for the `=` signs in its message, that are checked for
/// references. Each field is compared at each sign.
const REFERENCES_MAX: usize = 128;

/// Collects the columns of at most 65,535 alerts.
#[derive(Debug)]
pub(crate) struct ColumnsBuilder {
    rows: usize,
    columns: Vec<ColumnBuilder>,
    /// Indexes of the columns of output fields.
    fields: FxHashMap<String, usize>,
    /// The fields of the current alert to which its message can refer.
    last_fields: Vec<FieldText>,
}

/// Where the text of a field is.
#[derive(Debug)]
struct FieldText {
    /// The index among all columns.
    column: usize,
    /// The range in the `values` of that column, which is never empty.
    range: Range<usize>,
    /// A copy of the first byte, which rules most fields out without a look at their columns.
    first_byte: u8,
}

#[derive(Debug, Default)]
struct ColumnBuilder {
    name: String,
    /// The number of the value of each row.
    numbers: Vec<u16>,
    /// The different values, encoded.
    values: Vec<u8>,
    /// Number of different values.
    count: u16,
    /// Number and offset of values by their hash. After a collision, a value is stored twice.
    known: FxHashMap<u64, (u16, usize)>,
}

impl Default for ColumnsBuilder {
    fn default() -> Self {
        let columns = PROPERTIES.map(|name| ColumnBuilder {
            name: name.to_owned(),
            ..ColumnBuilder::default()
        });
        Self {
            rows: 0,
            columns: columns.into(),
            fields: FxHashMap::default(),
            last_fields: Vec::new(),
        }
    }
}

impl ColumnsBuilder {
    /// Begins the next alert.
    pub(crate) fn add_row(&mut self) {
        self.rows += 1;
        self.last_fields.clear();
    }

    pub(super) fn columns(&self) -> usize {
        self.columns.len()
    }

    /// Sets a property of the current alert. `put` appends the encoded value to its argument.
    pub(super) fn set(&mut self, property: Property, put: impl FnOnce(&mut Vec<u8>)) {
        self.columns[property as usize].set(self.rows, put);
    }

    /// Sets an output field of the current alert, unless the alert already has this field.
    pub(super) fn set_field(&mut self, name: &str, put: impl FnOnce(&mut Vec<u8>)) {
        let index = self.fields.get(name).copied().unwrap_or_else(|| {
            self.fields.insert(name.to_owned(), self.columns.len());
            self.columns.push(ColumnBuilder {
                name: name.to_owned(),
                ..ColumnBuilder::default()
            });
            self.columns.len() - 1
        });
        let Some(value) = self.columns[index].set(self.rows, put) else {
            return;
        };

        // Remember where the text is, without its type byte, so that the message can refer to it.
        let is_text = value.len() > 1 && self.columns[index].values[value.start] != LIST;
        let has_room = index < REFERENCED_COLUMNS_MAX && self.last_fields.len() < REFERENCES_MAX;
        if is_text && !is_hidden(name) && has_room {
            self.last_fields.push(FieldText {
                column: index,
                range: value.start + 1..value.end,
                first_byte: self.columns[index].values[value.start + 1],
            });
        }
    }

    /// Sets the message of the current alert. Call it after the fields are set.
    ///
    /// A message repeats the values of the fields. Where such a value follows `=` and ends before
    /// one of [`WORD_SEPARATORS`], it is replaced by a reference to its column. What remains is the
    /// same for most alerts of a rule, and is therefore stored once.
    #[expect(clippy::cast_possible_truncation, reason = "the index has twelve bits")]
    pub(super) fn set_message(&mut self, message: &str) {
        // The first columns are the fixed properties, among them the message. The columns of the
        // output fields follow.
        let (properties, fields) = self.columns.split_at_mut(PROPERTIES.len());
        let is_word_end = |byte: Option<&u8>| {
            byte.is_none_or(|byte| WORD_SEPARATORS.contains(&char::from(*byte)))
        };

        properties[Property::Output as usize].set(self.rows, |bytes| {
            bytes.push(TEXT);
            let mut rest = message.as_bytes();

            // Each round copies the message up to and including the next `=`.
            for _ in 0..REFERENCES_MAX {
                let Some(before) = memchr(b'=', rest).and_then(|at| rest.split_off(..=at)) else {
                    break;
                };
                bytes.extend_from_slice(before);

                // Find the longest value of a field that follows the `=`.
                let candidates = self.last_fields.iter().filter(|field| {
                    let values = || &fields[field.column - PROPERTIES.len()].values;
                    rest.first() == Some(&field.first_byte)
                        && is_word_end(rest.get(field.range.len()))
                        && rest.starts_with(&values()[field.range.clone()])
                });

                // A reference is the byte `FIELD` and the index of the column, in two halves of six
                // bits. With 0x80, neither half is an ASCII character or a type byte.
                if let Some(field) = candidates.max_by_key(|field| field.range.len()) {
                    bytes.extend([
                        FIELD,
                        0x80 | (field.column >> 6) as u8,
                        0x80 | (field.column & 0x3f) as u8,
                    ]);
                    rest = &rest[field.range.len()..];
                }
            }
            bytes.extend_from_slice(rest);
        });
    }

    /// Sets a column from a database, which returns each value as a list of texts.
    pub(crate) fn set_texts(&mut self, name: &str, texts: &[String]) {
        if texts.is_empty() {
            return;
        }

        let is_list = texts.len() > 1;
        let put = |bytes: &mut Vec<u8>| {
            bytes.extend(is_list.then_some(LIST));
            for (at, text) in texts.iter().enumerate() {
                let is_number = name == "priority" || (name == PROCESSES && at > 0);
                values::put_display(bytes, if is_number { UNSIGNED } else { TEXT }, text);
            }
            bytes.extend(is_list.then_some(LIST_END));
        };

        match PROPERTIES.iter().position(|known| *known == name) {
            Some(index) => drop(self.columns[index].set(self.rows, put)),
            None => self.set_field(name, put),
        }
    }

    /// Returns the names and the encoded columns.
    pub(crate) fn encode(&self) -> impl Iterator<Item = (String, Vec<u8>)> {
        self.columns.iter().map(|column| {
            let mut bytes = vec![0; 2 * self.rows];
            for (row, number) in column.numbers.iter().enumerate() {
                [bytes[row], bytes[self.rows + row]] = number.to_le_bytes();
            }
            bytes.extend_from_slice(&column.values);
            (column.name.clone(), bytes)
        })
    }
}

impl ColumnBuilder {
    /// Gives the last of `rows` rows the value that `put` writes. Each distinct value is stored
    /// once in `values`, and rows refer to it by a number. Returns where the value is in `values`,
    /// or `None` if the row already has a value.
    fn set(&mut self, rows: usize, put: impl FnOnce(&mut Vec<u8>)) -> Option<Range<usize>> {
        // `numbers` has, for each row, the number of its value.
        if self.numbers.len() == rows {
            return None;
        }

        // The value is appended first, and removed again if it is known. That needs no allocation.
        let start = self.values.len();
        put(&mut self.values);
        self.values.push(END);
        let (old, new) = self.values.split_at(start);
        let length = new.len() - 1; // Without `END`.

        // `known` has the number and the offset of each value by its hash. Numbers begin at 1.
        // If two values have the same hash, the later one replaces the entry.
        let (number, offset) = self
            .known
            .entry(FxBuildHasher.hash_one(new))
            .or_insert((0, start));

        // A new hash has the offset `start`, so its slice of `old` is empty and does not match.
        let is_known = old[*offset..].starts_with(new);
        if is_known {
            self.values.truncate(start);
        } else {
            self.count += 1;
            *number = self.count;
            *offset = start;
        }

        // Earlier rows without this field get the number 0.
        self.numbers.resize(rows - 1, 0);
        self.numbers.push(*number);
        Some(*offset..*offset + length)
    }
}

/// Status and assignee of an incident, which can change after its alerts were stored.
#[derive(Debug, Clone)]
pub struct IncidentState {
    pub status: &'static str,
    pub assignee: Option<Text>,
}

/// The current state of each incident, by the text of its ID.
pub type IncidentStates = HashMap<String, IncidentState>;

/// Returns the column that contains a property or an output field.
pub(crate) fn column_of(name: &str) -> &str {
    match name {
        "output" => OUTPUT,
        "tactic" => TACTIC,
        "outcome" => OUTCOME,
        "notified" => NOTIFIED,
        "incident" | "status" | "assignee" => INCIDENT,
        search::ANCESTORS => ANCESTORS,
        "fingerprint" => FINGERPRINT,
        _ => name,
    }
}

/// Returns the names of the columns that [`Part::search_column`] uses.
pub(crate) fn names_of(field: &SearchField) -> Vec<&str> {
    if field.text().is_some() {
        return vec![OUTPUT, "hostname", OTHER_TEXT];
    }
    if field.is_label() {
        vec![field.name()]
    } else {
        vec![column_of(field.name())]
    }
}

/// The columns that a search has read of one block, or of one result of a database.
#[derive(Debug)]
pub struct Part {
    /// Positions of the alerts. The index is the row in all columns.
    pub(crate) keys: Vec<Key>,
    /// Number of alerts in each row; empty if each row is one.
    pub(crate) alerts: Vec<u64>,
    /// The position of the oldest alert in each row, where `keys` has the newest. Empty if each row
    /// is one alert.
    pub(crate) oldest: Vec<Key>,
    /// Names and encoded columns, see [`ColumnsBuilder::encode`]. Columns that were not read are
    /// empty.
    pub(crate) columns: Vec<(String, Vec<u8>)>,
}

/// The values of one field.
#[derive(Debug)]
pub(crate) struct Column<'a> {
    /// The different values. Index 0 is `None`, for the rows without the field.
    pub(crate) values: Vec<Option<Value<'a>>>,
    /// The index of the value of each row.
    pub(crate) numbers: Vec<u32>,
}

impl Column<'_> {
    pub(crate) fn value(&self, row: u32) -> Option<&Value<'_>> {
        self.values[self.numbers[row as usize] as usize].as_ref()
    }
}

/// A column whose values are still encoded.
#[derive(Debug)]
pub(super) struct Cells<'a> {
    /// The low byte of the number of each row.
    low: &'a [u8],
    /// The high byte of the number of each row.
    high: &'a [u8],
    /// The different values. Index 0 is empty, for the rows without the field.
    values: Vec<&'a [u8]>,
}

impl<'a> Cells<'a> {
    fn new(mut bytes: &'a [u8], rows: usize) -> Self {
        let low = bytes.split_off(..rows).unwrap_or_default();
        let high = bytes.split_off(..rows).unwrap_or_default();

        let mut values = vec![&bytes[..0]];
        let mut start = 0;
        for end in memchr_iter(END, bytes) {
            values.push(&bytes[start..end]);
            start = end + 1;
        }
        Self { low, high, values }
    }

    /// Returns the encoded value of a row, which is empty if the alert does not have the field.
    pub(super) fn get(&self, row: usize) -> &'a [u8] {
        let number = self
            .low
            .get(row)
            .zip(self.high.get(row))
            .map(|(low, high)| u16::from_le_bytes([*low, *high]));
        number
            .and_then(|number| self.values.get(usize::from(number)).copied())
            .unwrap_or_default()
    }
}

/// Appends the message of an alert, with each reference replaced by the value of its field.
fn put_message(message: &mut Vec<u8>, columns: &[Cells<'_>], row: usize) {
    let mut rest = columns[Property::Output as usize]
        .get(row)
        .get(1..)
        .unwrap_or_default();
    while let Some((text, [_, high, low, later @ ..])) =
        memchr(FIELD, rest).map(|at| rest.split_at(at))
    {
        let field = columns.get(usize::from(high & 0x3f) << 6 | usize::from(low & 0x3f));
        message.extend_from_slice(text);
        message.extend_from_slice(
            field
                .and_then(|field| field.get(row).get(1..))
                .unwrap_or_default(),
        );
        rest = later;
    }
    message.extend_from_slice(rest);
}

pub(super) fn message(columns: &[Cells<'_>], row: usize) -> String {
    let mut message = Vec::with_capacity(512);
    put_message(&mut message, columns, row);
    String::from_utf8(message).unwrap_or_default()
}

impl Part {
    /// Returns the number of alerts in a row.
    pub(crate) fn alerts(&self, row: u32) -> u64 {
        self.alerts.get(row as usize).copied().unwrap_or(1)
    }

    /// Returns the positions of the oldest and the newest alert in a row.
    pub(crate) fn ends(&self, row: u32) -> [Cursor; 2] {
        let newest = self.keys[row as usize];
        [
            self.oldest.get(row as usize).copied().unwrap_or(newest),
            newest,
        ]
        .map(Cursor::from_key)
    }

    pub(super) fn cells(&self) -> Vec<Cells<'_>> {
        self.columns
            .iter()
            .map(|(_, bytes)| Cells::new(bytes, self.keys.len()))
            .collect()
    }

    /// Returns a column that was read; all values are missing if no alert has the field.
    pub(crate) fn column(&self, name: &str) -> Column<'_> {
        let rows = 0..self.keys.len();

        // Messages refer to other columns, so each row gets its own value, put together here.
        // Index 0 of `values` is reserved for a missing value, so the rows are numbered from 1.
        if name == OUTPUT {
            let columns = self.cells();
            let messages = rows.map(|row| Some(Value::owned(message(&columns, row))));
            let numbers = (1..).take(self.keys.len()).collect();
            return Column {
                values: std::iter::once(None).chain(messages).collect(),
                numbers,
            };
        }

        // A column stores each different value once, and for each row the number of its value.
        let bytes = self
            .columns
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, bytes)| &**bytes);
        let cells = Cells::new(bytes.unwrap_or_default(), rows.len());
        let values: Vec<_> = cells
            .values
            .iter()
            .map(|value| values::search_value(value))
            .collect();

        // Map each stored number to itself, or to 0 if searches treat its value as missing (an
        // empty list, for example).
        let renumbered = Vec::from_iter(
            values
                .iter()
                .zip(0..)
                .map(|(value, number)| value.as_ref().map_or(0, |_| number)),
        );

        // The number of each row's value is stored as a low and a high byte, in two separate lists.
        let mut numbers = vec![0; rows.len()];
        for (number, (low, high)) in numbers.iter_mut().zip(cells.low.iter().zip(cells.high)) {
            *number = renumbered
                .get(usize::from(u16::from_le_bytes([*low, *high])))
                .copied()
                .unwrap_or(0);
        }
        Column { values, numbers }
    }

    /// Returns the values of a property or an output field. Status and assignee are not stored, so
    /// they are looked up in `incidents`.
    pub(crate) fn values_of<'a>(&'a self, name: &str, incidents: &'a IncidentStates) -> Column<'a> {
        let column = self.column(column_of(name));
        if name != "status" && name != "assignee" {
            return column;
        }

        let values = column.values.into_iter().map(|id| {
            let Some(Value::Text(id)) = id else {
                return None;
            };
            let IncidentState { status, assignee } = incidents.get(&*id)?;
            if name == "status" {
                Some(Value::text(status))
            } else {
                assignee.as_deref().map(Value::text)
            }
        });
        Column {
            values: values.collect(),
            numbers: column.numbers,
        }
    }

    /// Returns the values that a condition tests.
    pub(crate) fn search_column<'a>(
        &'a self,
        field: &SearchField,
        incidents: &'a IncidentStates,
    ) -> Column<'a> {
        // A full-text search is treated as a field that exists only in the rows with this text.
        if let Some(text) = field.text() {
            let is_found = self.find_text(text, field.words());
            return Column {
                values: vec![None, Some(Value::Bool(true))],
                numbers: is_found.into_iter().map(u32::from).collect(),
            };
        }

        let Column { values, numbers } = if field.is_label() {
            self.column(field.name())
        } else {
            self.values_of(field.name(), incidents)
        };
        let values = values.into_iter().map(|value| field.convert(value));
        Column {
            values: values.collect(),
            numbers,
        }
    }

    /// Returns for each row whether it contains the text. `words` has the words of the text, and is
    /// empty if the text is a single word.
    fn find_text(&self, text: &Regex, words: &[Regex]) -> Vec<bool> {
        // Only rows that have every word can contain the text.
        let mut candidates: Vec<usize> = (0..self.keys.len()).collect();
        for word in words {
            let has_word = self.find_in_values(word);
            candidates.retain(|row| has_word[*row]);
            if candidates.is_empty() {
                return vec![false; self.keys.len()];
            }
        }

        // A single word cannot span a placeholder (see below), so the stored values decide.
        let mut is_found = self.find_in_values(text);
        if words.is_empty() {
            return is_found;
        }
        candidates.retain(|row| !is_found[*row]);
        if candidates.is_empty() {
            return is_found;
        }

        // A stored message has placeholders for the values of its fields (see `set_message`), and a
        // text of several words can span such a placeholder. So the full message is rebuilt and
        // searched for the remaining candidates.
        let columns = self.cells();
        let mut message = Vec::new();
        for row in candidates {
            message.clear();
            put_message(&mut message, &columns, row);
            is_found[row] = text.is_match(&message);
        }
        is_found
    }

    /// Returns for each row whether one of its searchable values contains the text.
    fn find_in_values(&self, text: &Regex) -> Vec<bool> {
        let mut rows = vec![false; self.keys.len()];
        let searchable = self.columns[Property::Output as usize..]
            .iter()
            .filter(|(name, _)| !is_hidden(name));
        for (_, bytes) in searchable {
            let values = bytes.get(2 * rows.len()..).unwrap_or_default();
            let Some(has_text) = values_with_text(values, text) else {
                continue;
            };

            let (low, high) = bytes.split_at(rows.len().min(bytes.len()));
            for (is_found, (low, high)) in rows.iter_mut().zip(low.iter().zip(high)) {
                let number = usize::from(u16::from_le_bytes([*low, *high]));
                *is_found |= has_text.get(number) == Some(&true);
            }
            if !rows.contains(&false) {
                break;
            }
        }
        rows
    }
}

/// Returns for each distinct value, indexed by its number, whether it contains the text. Returns
/// `None` if no value does. All values are searched in one pass, which is faster than searching
/// each.
fn values_with_text(values: &[u8], text: &Regex) -> Option<Vec<bool>> {
    let mut match_end = Some(text.shortest_match(values)?);

    // Number 0 is the missing value.
    let mut has_text = vec![false];
    for value_end in memchr_iter(END, values) {
        let is_found = match_end.is_some_and(|match_end| match_end <= value_end);
        if is_found {
            match_end = text.shortest_match_at(values, value_end + 1);
        }
        has_text.push(is_found);
    }
    Some(has_text)
}
