//! Dictionary-encoded columns. Each distinct value is stored once, so a search condition only has
//! to test it once.
//!
//! A *row* is one alert. An encoded column starts with a 16-bit value ID per row (all the low
//! bytes, then all the high bytes), followed by the distinct [values](super::values). IDs start at
//! 1; 0 means that the alert doesn't have the field.
//!
//! An alert's message usually repeats the values of its output fields. The stored message replaces
//! these values with *field references*, which point to the fields' columns.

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

/// The sender's name, followed by the PID and start time of the alert's process and each of its
/// ancestors.
pub(crate) const PROCESSES: &str = "\0processes";

// These column names start with a NUL byte so that they can't collide with output fields sent by
// third-party programs.
pub(crate) const OUTPUT: &str = "\0output";
pub(crate) const TACTIC: &str = "\0tactic";
pub(crate) const OUTCOME: &str = "\0outcome";
pub(crate) const NOTIFIED: &str = "\0notified";
pub(crate) const FINGERPRINT: &str = "\0fingerprint";

/// The incident ID. Stored alongside the output fields, and only in blocks where at least one alert
/// belongs to an incident.
pub(crate) const INCIDENT: &str = "\0incident";

/// Ancestor process names. This column isn't stored; it is computed at search time from the alert's
/// output fields and processes.
pub(crate) const ANCESTORS: &str = "\0ancestors";

/// Returns whether `name` is an internal column that is listed among the output fields.
pub(super) fn is_internal_field(name: &str) -> bool {
    name == INCIDENT || name == ANCESTORS
}

/// A pseudo-column for all searchable text except the message and hostname.
pub(crate) const OTHER_TEXT: &str = "\0text";

/// The fixed columns at the start of every [`Part`], ahead of the output fields.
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

/// Indexes into [`PROPERTIES`]. Full-text search reads every column from `Output` onward.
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

/// Field references in a message use a 12-bit column index.
const REFERENCED_COLUMNS_MAX: usize = 1 << 12;

/// Limits how many fields and how many of a message's `=` signs are checked for field references.
/// The cost is quadratic because every field is compared at every `=`.
const REFERENCES_MAX: usize = 128;

/// Builds the columns for up to 65,535 alerts.
#[derive(Debug)]
pub(crate) struct ColumnsBuilder {
    rows: usize,
    columns: Vec<ColumnBuilder>,
    /// Column indexes by output field name.
    fields: FxHashMap<String, usize>,
    /// The fields that the current alert's message can reference.
    current_fields: Vec<FieldText>,
}

/// The location of a field's text.
#[derive(Debug)]
struct FieldText {
    /// An index into `ColumnsBuilder::columns`.
    column: usize,
    /// A nonempty range in the column's `values`.
    range: Range<usize>,
    /// The first byte of the text, cached so that most fields can be ruled out without reading
    /// their columns.
    first_byte: u8,
}

#[derive(Debug, Default)]
struct ColumnBuilder {
    name: String,
    /// Each row's value ID.
    value_ids: Vec<u16>,
    /// The distinct values, encoded.
    values: Vec<u8>,
    distinct_count: u16,
    /// Maps a value's hash to its ID and offset. A collision only causes a value to be stored
    /// twice.
    by_hash: FxHashMap<u64, (u16, usize)>,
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
            current_fields: Vec::new(),
        }
    }
}

impl ColumnsBuilder {
    pub(crate) fn add_row(&mut self) {
        self.rows += 1;
        self.current_fields.clear();
    }

    pub(super) fn column_count(&self) -> usize {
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

        // Record where the text is (skipping the type byte) so that the message can reference it.
        let is_text = value.len() > 1 && self.columns[index].values[value.start] != LIST;
        let has_room = index < REFERENCED_COLUMNS_MAX && self.current_fields.len() < REFERENCES_MAX;
        if is_text && !is_internal_field(name) && has_room {
            self.current_fields.push(FieldText {
                column: index,
                range: value.start + 1..value.end,
                first_byte: self.columns[index].values[value.start + 1],
            });
        }
    }

    /// Sets the current alert's message. Must be called after setting the fields.
    ///
    /// Messages repeat field values. A value that appears between `=` and one of the
    /// [`WORD_SEPARATORS`] is replaced with a reference to its column. The remaining text is
    /// identical for most alerts from the same rule, so it is only stored once.
    #[expect(clippy::cast_possible_truncation, reason = "the index fits in 12 bits")]
    pub(super) fn set_message(&mut self, message: &str) {
        let (properties, fields) = self.columns.split_at_mut(PROPERTIES.len());
        let is_word_end = |byte: Option<&u8>| {
            byte.is_none_or(|byte| WORD_SEPARATORS.contains(&char::from(*byte)))
        };

        properties[Property::Output as usize].set(self.rows, |bytes| {
            bytes.push(TEXT);
            let mut rest = message.as_bytes();

            // Each iteration copies the message up to and including the next `=`.
            for _ in 0..REFERENCES_MAX {
                let Some(before) = memchr(b'=', rest).and_then(|at| rest.split_off(..=at)) else {
                    break;
                };
                bytes.extend_from_slice(before);

                // Find the longest field value that follows the `=`.
                let candidates = self.current_fields.iter().filter(|field| {
                    let values = || &fields[field.column - PROPERTIES.len()].values;
                    rest.first() == Some(&field.first_byte)
                        && is_word_end(rest.get(field.range.len()))
                        && rest.starts_with(&values()[field.range.clone()])
                });

                // A reference is the `FIELD` byte followed by the column index in two 6-bit halves.
                // Setting the high bit keeps either half from looking like ASCII or a type byte.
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

    /// Sets a column of the current row from a list of strings, such as a value in a database
    /// result. An empty list leaves the column unset.
    pub(crate) fn set_strings(&mut self, name: &str, strings: &[String]) {
        if strings.is_empty() {
            return;
        }

        let is_list = strings.len() > 1;
        let put = |bytes: &mut Vec<u8>| {
            bytes.extend(is_list.then_some(LIST));
            for (index, text) in strings.iter().enumerate() {
                let is_number = name == "priority" || (name == PROCESSES && index > 0);
                values::put_display(bytes, if is_number { UNSIGNED } else { TEXT }, text);
            }
            bytes.extend(is_list.then_some(LIST_END));
        };

        match PROPERTIES.iter().position(|property| *property == name) {
            Some(index) => drop(self.columns[index].set(self.rows, put)),
            None => self.set_field(name, put),
        }
    }

    /// Returns each column's name and encoded bytes.
    pub(crate) fn encode(&self) -> impl Iterator<Item = (String, Vec<u8>)> {
        self.columns.iter().map(|column| {
            let mut bytes = vec![0; 2 * self.rows];
            for (row, id) in column.value_ids.iter().enumerate() {
                [bytes[row], bytes[self.rows + row]] = id.to_le_bytes();
            }
            bytes.extend_from_slice(&column.values);
            (column.name.clone(), bytes)
        })
    }
}

impl ColumnBuilder {
    /// Sets the last row to the value written by `put`. Returns the value's range in `values`, or
    /// `None` if the row was already set.
    fn set(&mut self, rows: usize, put: impl FnOnce(&mut Vec<u8>)) -> Option<Range<usize>> {
        if self.value_ids.len() == rows {
            return None;
        }

        // To avoid an allocation, append the value first and remove it if it's a duplicate.
        let start = self.values.len();
        put(&mut self.values);
        self.values.push(END);
        let (old, new) = self.values.split_at(start);
        let length = new.len() - 1; // Without `END`.

        // On a hash collision, the newer value replaces the entry.
        let (id, offset) = self
            .by_hash
            .entry(FxBuildHasher.hash_one(new))
            .or_insert((0, start));

        // A new entry's offset is `start`, so its slice of `old` is empty and can't match.
        let is_duplicate = old[*offset..].starts_with(new);
        if is_duplicate {
            self.values.truncate(start);
        } else {
            self.distinct_count += 1;
            *id = self.distinct_count;
            *offset = start;
        }

        // Earlier rows that don't have this field get ID 0.
        self.value_ids.resize(rows - 1, 0);
        self.value_ids.push(*id);
        Some(*offset..*offset + length)
    }
}

/// An incident's status and assignee, which can change after its alerts are stored.
#[derive(Debug, Clone)]
pub struct IncidentState {
    pub status: &'static str,
    pub assignee: Option<Text>,
}

/// The current state of each incident, keyed by ID.
pub type IncidentStates = HashMap<String, IncidentState>;

/// Returns the column that contains a property or an output field.
pub(crate) fn column_for(name: &str) -> &str {
    match name {
        "output" => OUTPUT,
        "tactic" => TACTIC,
        "outcome" => OUTCOME,
        "notified" => NOTIFIED,
        "incident" | "status" | "assignee" => INCIDENT,
        search::ANCESTOR_NAME_FIELD => ANCESTORS,
        "fingerprint" => FINGERPRINT,
        _ => name,
    }
}

/// Returns the names of the columns that [`Part::search_column`] uses.
pub(crate) fn required_columns(field: &SearchField) -> Vec<&str> {
    if field.free_text_pattern().is_some() {
        return vec![OUTPUT, "hostname", OTHER_TEXT];
    }
    if field.is_label() {
        vec![field.name()]
    } else {
        vec![column_for(field.name())]
    }
}

/// The columns that a search read from one block or one database result.
#[derive(Debug)]
pub struct Part {
    /// Alert positions, indexed by row.
    pub(crate) keys: Vec<Key>,
    /// The number of alerts in each row, since a database can group alerts into one row. Empty if
    /// each row is a single alert.
    pub(crate) alerts: Vec<u64>,
    /// The position of each row's oldest alert (`keys` holds the newest). Empty if each row is a
    /// single alert.
    pub(crate) oldest: Vec<Key>,
    /// The output of [`ColumnsBuilder::encode`]. Columns that weren't read are empty.
    pub(crate) columns: Vec<(String, Vec<u8>)>,
}

/// The values of one field.
#[derive(Debug)]
pub(crate) struct Column<'a> {
    /// The distinct values. Index 0 is `None`, for rows that don't have the field.
    pub(crate) values: Vec<Option<Value<'a>>>,
    /// Each row's index into `values`.
    pub(crate) value_ids: Vec<u32>,
}

impl Column<'_> {
    pub(crate) fn value(&self, row: u32) -> Option<&Value<'_>> {
        self.values[self.value_ids[row as usize] as usize].as_ref()
    }
}

/// A column whose values are still encoded.
#[derive(Debug)]
pub(super) struct Cells<'a> {
    /// The low byte of each row's value ID.
    low: &'a [u8],
    /// The high byte of each row's value ID.
    high: &'a [u8],
    /// The distinct values. Index 0 is empty, for rows that don't have the field.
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
        let id = self
            .low
            .get(row)
            .zip(self.high.get(row))
            .map(|(low, high)| u16::from_le_bytes([*low, *high]));
        id.and_then(|id| self.values.get(usize::from(id)).copied())
            .unwrap_or_default()
    }
}

/// Appends an alert's message, expanding its field references.
fn put_message(message: &mut Vec<u8>, columns: &[Cells<'_>], row: usize) {
    let mut rest = columns[Property::Output as usize]
        .get(row)
        .get(1..)
        .unwrap_or_default();
    while let Some((text, [_, high, low, tail @ ..])) =
        memchr(FIELD, rest).map(|at| rest.split_at(at))
    {
        let field = columns.get(usize::from(high & 0x3f) << 6 | usize::from(low & 0x3f));
        message.extend_from_slice(text);
        message.extend_from_slice(
            field
                .and_then(|field| field.get(row).get(1..))
                .unwrap_or_default(),
        );
        rest = tail;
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

    /// Returns the positions of the oldest and newest alerts in a row.
    pub(crate) fn bounds(&self, row: u32) -> [Cursor; 2] {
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

    /// Decodes a column. If no alert has the field, every value is missing.
    pub(crate) fn column(&self, name: &str) -> Column<'_> {
        let rows = 0..self.keys.len();

        // Messages reference other columns, so each row needs its own expanded value. IDs start at
        // 1 because 0 means missing.
        if name == OUTPUT {
            let columns = self.cells();
            let messages = rows.map(|row| Some(Value::owned(message(&columns, row))));
            let value_ids = (1..).take(self.keys.len()).collect();
            return Column {
                values: std::iter::once(None).chain(messages).collect(),
                value_ids,
            };
        }

        let bytes = self
            .columns
            .iter()
            .find(|(column_name, _)| column_name == name)
            .map(|(_, bytes)| &**bytes);
        let cells = Cells::new(bytes.unwrap_or_default(), rows.len());
        let values: Vec<_> = cells
            .values
            .iter()
            .map(|value| values::search_value(value))
            .collect();

        // Remap an ID to 0 if searches treat its value as missing (an empty list, for example).
        let remapped = Vec::from_iter(
            values
                .iter()
                .zip(0..)
                .map(|(value, id)| value.as_ref().map_or(0, |_| id)),
        );

        let mut value_ids = vec![0; rows.len()];
        for (id, (low, high)) in value_ids.iter_mut().zip(cells.low.iter().zip(cells.high)) {
            *id = remapped
                .get(usize::from(u16::from_le_bytes([*low, *high])))
                .copied()
                .unwrap_or(0);
        }
        Column { values, value_ids }
    }

    /// Returns the values of a property or an output field. Status and assignee are not stored, so
    /// they are looked up in `incidents`.
    pub(crate) fn field_values<'a>(
        &'a self,
        name: &str,
        incidents: &'a IncidentStates,
    ) -> Column<'a> {
        let column = self.column(column_for(name));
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
            value_ids: column.value_ids,
        }
    }

    /// Returns the values of `field` for evaluating a search condition.
    pub(crate) fn search_column<'a>(
        &'a self,
        field: &SearchField,
        incidents: &'a IncidentStates,
    ) -> Column<'a> {
        // Treat a full-text search as a field that exists only in matching rows.
        if let Some(text) = field.free_text_pattern() {
            let row_matches = self.find_text(text, field.word_patterns());
            return Column {
                values: vec![None, Some(Value::Bool(true))],
                value_ids: row_matches.into_iter().map(u32::from).collect(),
            };
        }

        let Column { values, value_ids } = if field.is_label() {
            self.column(field.name())
        } else {
            self.field_values(field.name(), incidents)
        };
        let values = values.into_iter().map(|value| field.convert(value));
        Column {
            values: values.collect(),
            value_ids,
        }
    }

    /// Returns whether each row contains `text`. `words` holds the individual words of a phrase,
    /// and is empty for a single-word search.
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

        // A single word can't span a field reference, so searching the stored values is enough.
        let mut row_matches = self.find_in_values(text);
        if words.is_empty() {
            return row_matches;
        }
        candidates.retain(|row| !row_matches[*row]);
        if candidates.is_empty() {
            return row_matches;
        }

        // A phrase can span a field reference (see `set_message`), so expand and search the
        // remaining candidates' messages.
        let columns = self.cells();
        let mut message = Vec::new();
        for row in candidates {
            message.clear();
            put_message(&mut message, &columns, row);
            row_matches[row] = text.is_match(&message);
        }
        row_matches
    }

    /// Returns whether each row has a searchable value that contains `text`.
    fn find_in_values(&self, text: &Regex) -> Vec<bool> {
        let mut rows = vec![false; self.keys.len()];
        let searchable = self.columns[Property::Output as usize..]
            .iter()
            .filter(|(name, _)| !is_internal_field(name));
        for (_, bytes) in searchable {
            let values = bytes.get(2 * rows.len()..).unwrap_or_default();
            let Some(has_text) = values_with_text(values, text) else {
                continue;
            };

            let (low, high) = bytes.split_at(rows.len().min(bytes.len()));
            for (is_found, (low, high)) in rows.iter_mut().zip(low.iter().zip(high)) {
                let id = usize::from(u16::from_le_bytes([*low, *high]));
                *is_found |= has_text.get(id) == Some(&true);
            }
            if !rows.contains(&false) {
                break;
            }
        }
        rows
    }
}

/// Returns whether each distinct value contains `text`, indexed by value ID, or `None` if there are
/// no matches. A single pass over the buffer is faster than searching each value separately.
fn values_with_text(values: &[u8], text: &Regex) -> Option<Vec<bool>> {
    let mut match_end = Some(text.shortest_match(values)?);

    // ID 0 is the missing value.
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
