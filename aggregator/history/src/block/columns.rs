//! Columns: the values of many alerts by field. Each different value is stored once, so conditions test it once.
//!
//! An encoded column has the low bytes and then the high bytes of a number for each alert, followed by the different
//! [values](super::values). The first one has the number 1; 0 is for alerts without the field.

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

/// Columns of properties. Alerts of other programs can have output fields with the same names, which matchers test.
pub(crate) const OUTPUT: &str = "\0output";
pub(crate) const TACTIC: &str = "\0tactic";
pub(crate) const OUTCOME: &str = "\0outcome";
pub(crate) const NOTIFIED: &str = "\0notified";
pub(crate) const FINGERPRINT: &str = "\0fingerprint";

/// Follows the properties, if an alert of the block has an incident. So the format of blocks has not changed for it.
pub(crate) const INCIDENT: &str = "\0incident";

/// The names of the ancestors in the fields and the processes of an alert. It is not stored, but made for a search.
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

/// Limit for the fields of an alert and the places in its message that are compared with each other.
const REFERENCES_MAX: usize = 128;

/// Collects the columns of at most 65,535 alerts.
#[derive(Debug)]
pub(crate) struct ColumnsBuilder {
    rows: usize,
    columns: Vec<ColumnBuilder>,
    /// Indexes of the columns of output fields.
    fields: FxHashMap<String, usize>,
    /// The column of each field of the last alert, and where its text is in the values.
    last_fields: Vec<(usize, Range<usize>)>,
}

#[derive(Debug, Default)]
struct ColumnBuilder {
    name: String,
    numbers: Vec<u16>,
    values: Vec<u8>,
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

    pub(super) fn set(&mut self, property: Property, put: impl FnOnce(&mut Vec<u8>)) {
        self.columns[property as usize].set(self.rows, put);
    }

    /// Has no effect if the alert already has this field.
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
        let is_text = value.len() > 1 && self.columns[index].values[value.start] != LIST;
        if is_text && !is_hidden(name) && index < 1 << 12 && self.last_fields.len() < REFERENCES_MAX
        {
            self.last_fields.push((index, value.start + 1..value.end));
        }
    }

    /// Sets the message, after the fields. It repeats their values, so these are replaced by references where they follow `=`
    /// and end before one of [`WORD_SEPARATORS`]. What remains is the same for most alerts of a rule.
    #[expect(clippy::cast_possible_truncation, reason = "the index has twelve bits")]
    pub(super) fn set_message(&mut self, message: &str) {
        let (properties, fields) = self.columns.split_at_mut(PROPERTIES.len());
        let is_end = |byte: Option<&u8>| {
            byte.is_none_or(|byte| WORD_SEPARATORS.contains(&char::from(*byte)))
        };
        properties[Property::Output as usize].set(self.rows, |bytes| {
            bytes.push(TEXT);
            let mut rest = message.as_bytes();
            for _ in 0..REFERENCES_MAX {
                let Some(before) = memchr(b'=', rest).and_then(|at| rest.split_off(..=at)) else {
                    break;
                };
                bytes.extend_from_slice(before);
                let found = self.last_fields.iter().filter(|(index, text)| {
                    is_end(rest.get(text.len()))
                        && rest.starts_with(&fields[index - PROPERTIES.len()].values[text.clone()])
                });
                if let Some((index, text)) = found.max_by_key(|(_, text)| text.len()) {
                    bytes.extend([
                        FIELD,
                        0x80 | (index >> 6) as u8,
                        0x80 | (index & 0x3f) as u8,
                    ]);
                    rest = &rest[text.len()..];
                }
            }
            bytes.extend_from_slice(rest);
        });
    }

    /// Sets a column from a database, which returns each value as a list of texts.
    pub(crate) fn set_texts(&mut self, name: &str, texts: &[String]) {
        let put = |bytes: &mut Vec<u8>| {
            bytes.extend((texts.len() != 1).then_some(LIST));
            for (at, text) in texts.iter().enumerate() {
                let is_number = name == "priority" || (name == PROCESSES && at > 0);
                values::put_display(bytes, if is_number { UNSIGNED } else { TEXT }, text);
            }
            bytes.extend((texts.len() != 1).then_some(LIST_END));
        };
        match PROPERTIES.iter().position(|known| *known == name) {
            _ if texts.is_empty() => {}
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
    /// Sets the value of the last of `rows` unless it has one, and returns where the value is.
    fn set(&mut self, rows: usize, put: impl FnOnce(&mut Vec<u8>)) -> Option<Range<usize>> {
        if self.numbers.len() == rows {
            return None;
        }
        // Encoded in place, because most values are known and need no allocation.
        let end = self.values.len();
        put(&mut self.values);
        self.values.push(END);
        let (old, new) = self.values.split_at(end);
        let length = new.len();
        let known = self
            .known
            .entry(FxBuildHasher.hash_one(new))
            .or_insert((0, end));
        if old[known.1..].starts_with(new) {
            self.values.truncate(end);
        } else {
            self.count += 1;
            *known = (self.count, end);
        }
        self.numbers.resize(rows - 1, 0);
        self.numbers.push(known.0);
        Some(known.1..known.1 + length - 1)
    }
}

/// Status and owner of a finding, which can change after its alerts were stored.
#[derive(Debug, Clone, Default)]
pub struct FindingState {
    pub status: Option<&'static str>,
    /// Who acknowledged or resolved it.
    pub owner: Option<Text>,
}

/// Findings by fingerprint, as conditions see it.
pub type FindingStates = HashMap<String, FindingState>;

/// Returns the column that contains a property or an output field.
pub(crate) fn column_of(name: &str) -> &str {
    match name {
        "output" => OUTPUT,
        "tactic" => TACTIC,
        "outcome" => OUTCOME,
        "notified" => NOTIFIED,
        "incident" => INCIDENT,
        search::ANCESTORS => ANCESTORS,
        "fingerprint" | "status" | "owner" => FINGERPRINT,
        _ => name,
    }
}

/// Returns the names of the columns that [`Part::search_column`] uses.
pub(crate) fn names_of(field: &SearchField) -> Vec<&str> {
    if field.text().is_some() {
        return vec![OUTPUT, "hostname", OTHER_TEXT];
    }
    vec![if field.is_label() {
        field.name()
    } else {
        column_of(field.name())
    }]
}

/// Some columns of a part of the history.
#[derive(Debug)]
pub struct Part {
    /// Positions of the alerts. The index is the row in all columns.
    pub(crate) keys: Vec<Key>,
    /// Number of alerts in each row; empty if each row is one.
    pub(crate) alerts: Vec<u64>,
    /// If a row has several alerts, `keys` has the position of the newest, and this that of the oldest.
    pub(crate) oldest: Vec<Key>,
    /// As from [`ColumnsBuilder::encode`], but those that were not read are empty.
    pub(crate) columns: Vec<(String, Vec<u8>)>,
}

/// The values of one field.
#[derive(Debug)]
pub(crate) struct Column<'a> {
    /// The different values. The first one is the missing value.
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
    low: &'a [u8],
    high: &'a [u8],
    /// The first one is empty.
    values: Vec<&'a [u8]>,
}

impl<'a> Cells<'a> {
    fn new(mut bytes: &'a [u8], rows: usize) -> Self {
        let [low, high] = [(); 2].map(|()| bytes.split_off(..rows).unwrap_or_default());
        let mut start = 0;
        let values =
            memchr_iter(END, bytes).map(|end| &bytes[std::mem::replace(&mut start, end + 1)..end]);
        Self {
            low,
            high,
            values: std::iter::once(&bytes[..0]).chain(values).collect(),
        }
    }

    /// Empty if the alert does not have the field.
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

/// Appends the message of an alert, with the values of its fields.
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
        if name == OUTPUT {
            let columns = self.cells();
            let messages = rows.map(|row| Some(Value::owned(message(&columns, row))));
            let numbers = (1..).take(self.keys.len()).collect();
            return Column {
                values: std::iter::once(None).chain(messages).collect(),
                numbers,
            };
        }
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
        let present = Vec::from_iter(
            values
                .iter()
                .zip(0..)
                .map(|(value, number)| value.as_ref().map_or(0, |_| number)),
        );
        let mut numbers = vec![0; rows.len()];
        for (number, (low, high)) in numbers.iter_mut().zip(cells.low.iter().zip(cells.high)) {
            *number = present
                .get(usize::from(u16::from_le_bytes([*low, *high])))
                .copied()
                .unwrap_or(0);
        }
        Column { values, numbers }
    }

    /// Returns the values of a property or an output field.
    pub(crate) fn values_of<'a>(&'a self, name: &str, findings: &'a FindingStates) -> Column<'a> {
        let Column { values, numbers } = self.column(column_of(name));
        let of_finding = |fingerprint: Option<Value<'_>>| {
            let Some(Value::Text(fingerprint)) = fingerprint else {
                return None;
            };
            let FindingState { status, owner } = findings.get(&*fingerprint)?;
            if name == "status" {
                status.map(Value::text)
            } else {
                owner.as_deref().map(Value::text)
            }
        };
        match name {
            "status" | "owner" => Column {
                values: values.into_iter().map(of_finding).collect(),
                numbers,
            },
            _ => Column { values, numbers },
        }
    }

    /// Returns the values that a condition tests.
    pub(crate) fn search_column<'a>(
        &'a self,
        field: &SearchField,
        findings: &'a FindingStates,
    ) -> Column<'a> {
        let Some(text) = field.text() else {
            let Column { values, numbers } = if field.is_label() {
                self.column(field.name())
            } else {
                self.values_of(field.name(), findings)
            };
            return Column {
                values: values
                    .into_iter()
                    .map(|value| field.convert(value))
                    .collect(),
                numbers,
            };
        };
        let numbers = self
            .find_text(text, field.words())
            .into_iter()
            .map(u32::from)
            .collect();
        Column {
            values: vec![None, Some(Value::Bool(true))],
            numbers,
        }
    }

    /// Returns for each row whether it contains the text. Only a text of several words can reach across a reference in the
    /// message, and only in rows that contain each of them.
    fn find_text(&self, text: &Regex, words: &[Regex]) -> Vec<bool> {
        let mut rows: Vec<usize> = (0..self.keys.len()).collect();
        for word in words {
            let has_word = self.find_in_values(word);
            rows.retain(|row| has_word[*row]);
            if rows.is_empty() {
                return vec![false; self.keys.len()];
            }
        }
        let mut is_found = self.find_in_values(text);
        rows.retain(|row| !words.is_empty() && !is_found[*row]);
        let (columns, mut message) = (
            if rows.is_empty() {
                Vec::new()
            } else {
                self.cells()
            },
            Vec::new(),
        );
        for row in rows {
            message.clear();
            put_message(&mut message, &columns, row);
            is_found[row] = text.is_match(&message);
        }
        is_found
    }

    /// Returns for each row whether one of its searchable values contains the text.
    fn find_in_values(&self, text: &Regex) -> Vec<bool> {
        let mut rows = vec![false; self.keys.len()];
        for (_, bytes) in self.columns[Property::Output as usize..]
            .iter()
            .filter(|(name, _)| !is_hidden(name))
        {
            // Searching all values at once takes less time than searching each, and most columns do not have the text.
            let values = bytes.get(2 * rows.len()..).unwrap_or_default();
            let mut next = text.shortest_match(values);
            if next.is_none() {
                continue;
            }
            let is_in_value = |end: usize| {
                let is_found = next.is_some_and(|next| next <= end);
                next = if is_found {
                    text.shortest_match_at(values, end + 1)
                } else {
                    next
                };
                is_found
            };
            let is_found: Vec<bool> = std::iter::once(false)
                .chain(memchr_iter(END, values).map(is_in_value))
                .collect();
            let (low, high) = bytes.split_at(rows.len().min(bytes.len()));
            for (row, (low, high)) in rows.iter_mut().zip(low.iter().zip(high)) {
                *row |= is_found.get(usize::from(u16::from_le_bytes([*low, *high]))) == Some(&true);
            }
            if !rows.contains(&false) {
                break;
            }
        }
        rows
    }
}
