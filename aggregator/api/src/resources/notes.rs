//! Notes as the API shows them.

use tiercel_rest as rest;
use tiercel_state::{Note, rfc3339};

use crate::resources::to_rest;

pub(crate) fn describe((id, note): (u64, &Note)) -> rest::Note {
    rest::Note {
        id,
        at: rfc3339(note.at),
        author: note.author.to_string(),
        about: to_rest::note_subject(&note.subject),
        subject: note.subject.to_string(),
        text: note.text.to_string(),
    }
}
