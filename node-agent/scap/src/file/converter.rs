//! Converts events of older `.scap` files to their current form: an enter and an exit event become
//! one event, and parameters that were added later get a default.

use rustc_hash::FxHashMap;
use serde_json::json;

use super::conversion::{ConversionRule, Step};
use super::tables::{self, EventRow};
use super::{CapturedEvent, Values};

/// The limit for stored enter events that wait for their exit event. Each thread has at most one.
const ENTRIES_MAX: usize = 65_536;

/// Limit of conversions of one event; the longest chain in the table has three.
const CONVERSIONS_MAX: usize = 16;

/// The bytes of the value zero, which is the default of numeric parameters.
static ZEROS: [u8; 16] = [0; 16];

/// Keeps enter events until their exit events.
#[derive(Debug, Default)]
pub(super) struct Converter {
    entries: FxHashMap<i64, Entry>,
    /// Memory of the enter event that was removed last, for reuse.
    spare: Values,
}

/// An enter event.
#[derive(Debug)]
struct Entry {
    exit_code: u16,
    values: Values,
}

impl Converter {
    /// Converts an event of an older file to its current form. Returns false if the event must be
    /// skipped, because it is obsolete or only part of another event.
    ///
    /// Older files split a system call into an enter event and an exit event. Today the exit event
    /// has all parameters. `tables` describes each type of event (a row) and its conversions.
    pub(super) fn convert(&mut self, event: &mut CapturedEvent) -> bool {
        // Each round applies one conversion, because an old event may need several.
        for _ in 0..CONVERSIONS_MAX {
            let Some(row) = tables::event(event.code).filter(|row| !row.is_unused()) else {
                return false;
            };

            // Enter events have even codes. A type that needs no conversion is returned unchanged,
            // unless it is an obsolete enter event.
            let is_enter = event.code.is_multiple_of(2);
            let may_need_conversion = row.is_managed();
            if !may_need_conversion {
                return !(is_enter && row.is_old());
            }

            let count = event.values.len();
            let is_current = !is_enter && !row.is_old() && count >= row.parameters.len();
            if is_current {
                return true;
            }
            let Some(conversion) = tables::conversion(event.code, count) else {
                // An enter event with an unknown form is useless; an exit event may still have
                // useful parameters.
                return !is_enter;
            };

            match conversion.rule {
                // The parameters of this enter event are kept for its exit event. `event` gets
                // spare memory in exchange, which saves an allocation.
                ConversionRule::Store => {
                    let values =
                        std::mem::replace(&mut event.values, std::mem::take(&mut self.spare));
                    self.store(event, values);
                    return false;
                }
                ConversionRule::Pass => return true,
                ConversionRule::StoreAndPass => {
                    self.store(event, event.values.clone());
                    return true;
                }
                ConversionRule::Extend => self.append(event, row, count, conversion.steps),
                // The event gets another type. The new parameters are appended first, because they
                // are built from the old ones.
                ConversionRule::Become(code) => {
                    let Some(row) = tables::event(code) else {
                        return false;
                    };
                    self.append(event, row, 0, conversion.steps);
                    event.values.remove_first(count);
                    event.code = code;
                }
            }
        }
        true
    }

    fn store(&mut self, event: &CapturedEvent, values: Values) {
        if self.entries.len() >= ENTRIES_MAX && !self.entries.contains_key(&event.tid) {
            self.entries.clear();
        }
        let entry = Entry {
            exit_code: event.code + 1,
            values,
        };
        if let Some(replaced) = self.entries.insert(event.tid, entry) {
            self.spare = replaced.values;
        }
    }

    /// Appends one parameter for each step. `first` is the position in `row` of the first parameter
    /// that is appended. A step copies a parameter of the event itself (`Own`) or of its stored
    /// enter event (`Entry`), or supplies a value.
    fn append(&mut self, event: &mut CapturedEvent, row: &EventRow, first: usize, steps: &[Step]) {
        let uses_entry = steps
            .iter()
            .any(|step| matches!(step, Step::Entry(_) | Step::EntryOrEmpty(_)));
        let entry = if uses_entry {
            self.take_entry(event)
        } else {
            None
        };

        // Without a stored enter event, `entry_value` is `None`, and the step supplies a default.
        let entry_value =
            |index: u8| entry.map(|entry| entry.get(index.into()).unwrap_or_default());

        let values = &mut event.values;
        let original_count = values.len();
        for (position, step) in (first..).zip(steps) {
            let zero = || zero_value(row, position);
            match *step {
                Step::Own(index) if usize::from(index) < original_count => {
                    values.repeat(index.into())
                }
                Step::Own(_) | Step::Empty => values.push(&[]),
                Step::Entry(index) => values.push(entry_value(index).unwrap_or_else(zero)),
                Step::EntryOrEmpty(index) => values.push(entry_value(index).unwrap_or_default()),
                Step::Default => values.push(zero()),
                Step::ContainerJson => values.push(&container_json(values)),
            }
        }
    }

    /// Removes the enter event of an exit event, so that a later exit event does not use its
    /// parameters.
    fn take_entry(&mut self, event: &CapturedEvent) -> Option<&Values> {
        self.entries
            .get(&event.tid)
            .filter(|entry| entry.exit_code == event.code)?;
        self.spare = self.entries.remove(&event.tid)?.values;
        Some(&self.spare)
    }
}

/// Returns the value zero in the size of the parameter at this position.
fn zero_value(row: &EventRow, position: usize) -> &'static [u8] {
    let parameter = row.parameters.get(position);
    &ZEROS[..parameter.map_or(0, |parameter| parameter.kind.width())]
}

/// Builds the JSON description of a container from an older event, whose parameters are the ID, the
/// type, the name and the image.
fn container_json(values: &Values) -> Vec<u8> {
    let text = |index: usize| {
        let bytes = values
            .get(index)
            .map(|bytes| bytes.strip_suffix(b"\0").unwrap_or(bytes))
            .unwrap_or_default();
        String::from_utf8_lossy(bytes).into_owned()
    };
    let kind = values
        .get(1)
        .and_then(|bytes| bytes.first_chunk())
        .map_or(0, |bytes| u32::from_le_bytes(*bytes));

    let document =
        json!({"container": {"id": text(0), "type": kind, "name": text(2), "image": text(3)}});
    let mut bytes = document.to_string().into_bytes();
    bytes.push(0);
    bytes
}
