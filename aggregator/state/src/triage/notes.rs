//! Notes of operators, for example for the next shift. Notes about an incident are in its log.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_proto::AlertId;

use crate::UnixMillis;

/// Limit for notes, which have at most 2 KiB each. Beyond it the oldest one is removed. Enough for
/// a year of three shifts that write nine notes a day.
const NOTES_MAX: usize = 10_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    /// What the note is about.
    pub subject: NoteSubject,
    /// The user who wrote the note.
    pub author: Text,
    /// When the note was written.
    pub at: UnixMillis,
    pub text: Text,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoteSubject {
    Alert(AlertId),
    Host(Text),
    Shift,
}

impl NoteSubject {
    /// Returns the name of its kind, as in the REST API.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Alert(_) => "alert",
            Self::Host(_) => "host",
            Self::Shift => "shift",
        }
    }
}

impl fmt::Display for NoteSubject {
    /// Writes the ID or name.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Alert(id) => id.fmt(formatter),
            Self::Host(hostname) => formatter.write_str(hostname),
            Self::Shift => Ok(()),
        }
    }
}

/// All notes by number.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Notes {
    by_number: BTreeMap<u64, Note>,
}

impl Notes {
    pub(crate) fn add(&mut self, note: Note) {
        let number = self
            .by_number
            .last_key_value()
            .map_or(1, |(last, _)| last + 1);
        self.by_number.insert(number, note);
        if self.by_number.len() > NOTES_MAX {
            self.by_number.pop_first();
        }
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (u64, &Note)> {
        self.by_number.iter().map(|(number, note)| (*number, note))
    }
}
