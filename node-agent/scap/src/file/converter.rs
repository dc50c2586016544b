//! Converts events from older `.scap` files to the current format by merging enter and exit events
//! and filling in defaults for newer parameters.

use rustc_hash::FxHashMap;
use serde_json::json;

use super::conversion::{ConversionRule, ParameterSource};
use super::tables::{self, EventRow};
use super::{CapturedEvent, Values};

/// The maximum number of enter events waiting for their exit events. Each thread has at most one.
const ENTER_EVENTS_MAX: usize = 65_536;

/// The maximum number of conversions applied to one event. Must cover the longest chain of
/// conversions in `tables/conversions.rs`.
const CONVERSIONS_MAX: usize = 16;

/// Backing bytes for numeric parameters that default to zero.
static ZEROS: [u8; 16] = [0; 16];

/// Holds each enter event until its exit event arrives.
#[derive(Debug, Default)]
pub(super) struct Converter {
    enter_events: FxHashMap<i64, EnterEvent>,
    /// The most recently removed enter event's buffer, kept for reuse.
    spare_buffer: Values,
}

#[derive(Debug)]
struct EnterEvent {
    exit_code: u16,
    values: Values,
}

impl Converter {
    /// Converts a legacy event to the current format. Returns `false` if the event should be
    /// skipped because it's obsolete or will be merged into another event.
    ///
    /// Older files split each syscall into an enter event and an exit event. In the current format,
    /// the exit event carries all the parameters. `tables` describes each event type and its
    /// conversions.
    pub(super) fn convert(&mut self, event: &mut CapturedEvent) -> bool {
        // A legacy event may need a chain of conversions.
        for _ in 0..CONVERSIONS_MAX {
            let Some(row) = tables::event(event.code).filter(|row| !row.is_unused()) else {
                return false;
            };

            // Enter events have even codes. Types that need no conversion pass through, except for
            // obsolete enter events.
            let is_enter = event.code.is_multiple_of(2);
            let may_need_conversion = row.is_converter_managed();
            if !may_need_conversion {
                return !(is_enter && row.is_legacy());
            }

            let count = event.values.len();
            let is_current = !is_enter && !row.is_legacy() && count >= row.parameters.len();
            if is_current {
                return true;
            }
            let Some(conversion) = tables::conversion(event.code, count) else {
                // An enter event with an unknown layout is useless, but an exit event may still
                // have useful parameters.
                return !is_enter;
            };

            match conversion.rule {
                // Swap in the spare buffer to avoid an allocation.
                ConversionRule::Store => {
                    let values = std::mem::replace(
                        &mut event.values,
                        std::mem::take(&mut self.spare_buffer),
                    );
                    self.store(event, values);
                    return false;
                }
                ConversionRule::Pass => return true,
                ConversionRule::StoreAndPass => {
                    self.store(event, event.values.clone());
                    return true;
                }
                ConversionRule::Extend => self.append(event, row, count, conversion.sources),
                // Append the new parameters before removing the old ones that they're built from.
                ConversionRule::Become(code) => {
                    let Some(row) = tables::event(code) else {
                        return false;
                    };
                    self.append(event, row, 0, conversion.sources);
                    event.values.remove_first(count);
                    event.code = code;
                }
            }
        }
        true
    }

    fn store(&mut self, event: &CapturedEvent, values: Values) {
        if self.enter_events.len() >= ENTER_EVENTS_MAX
            && !self.enter_events.contains_key(&event.tid)
        {
            self.enter_events.clear();
        }
        let enter = EnterEvent {
            exit_code: event.code + 1,
            values,
        };
        if let Some(replaced) = self.enter_events.insert(event.tid, enter) {
            self.spare_buffer = replaced.values;
        }
    }

    /// Appends one parameter per source. The first new parameter is described by
    /// `row.parameters[first_position]`.
    fn append(
        &mut self,
        event: &mut CapturedEvent,
        row: &EventRow,
        first_position: usize,
        sources: &[ParameterSource],
    ) {
        let uses_enter = sources.iter().any(|source| {
            matches!(
                source,
                ParameterSource::Enter(_) | ParameterSource::EnterOrEmpty(_)
            )
        });
        let enter = if uses_enter {
            self.take_enter_event(event)
        } else {
            None
        };

        // If no enter event was stored, this returns `None`, and the parameter falls back to zero
        // or empty.
        let enter_value =
            |index: u8| enter.map(|values| values.get(index.into()).unwrap_or_default());

        let values = &mut event.values;
        let original_count = values.len();
        for (position, source) in (first_position..).zip(sources) {
            let zero = || zero_value(row, position);
            match *source {
                ParameterSource::Own(index) if usize::from(index) < original_count => {
                    values.push_copy(index.into())
                }
                ParameterSource::Own(_) | ParameterSource::Empty => values.push(&[]),
                ParameterSource::Enter(index) => {
                    values.push(enter_value(index).unwrap_or_else(zero))
                }
                ParameterSource::EnterOrEmpty(index) => {
                    values.push(enter_value(index).unwrap_or_default())
                }
                ParameterSource::Zero => values.push(zero()),
                ParameterSource::ContainerJson => values.push(&container_json(values)),
            }
        }
    }

    /// Removes the matching enter event, so that a later exit event can't reuse it, and returns its
    /// parameters.
    fn take_enter_event(&mut self, event: &CapturedEvent) -> Option<&Values> {
        self.enter_events
            .get(&event.tid)
            .filter(|enter| enter.exit_code == event.code)?;
        self.spare_buffer = self.enter_events.remove(&event.tid)?.values;
        Some(&self.spare_buffer)
    }
}

/// Returns a zero value with the width of the parameter at `position`.
fn zero_value(row: &EventRow, position: usize) -> &'static [u8] {
    let parameter = row.parameters.get(position);
    &ZEROS[..parameter.map_or(0, |parameter| parameter.kind.width())]
}

/// Builds a container's JSON description from a legacy event's ID, type, name and image parameters.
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
