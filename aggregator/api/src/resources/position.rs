//! Positions in the stream of alerts, changed incidents and notes.

use std::fmt;

use tiercel_history::Cursor;
use tiercel_state::State;

use crate::{Api, ApiError};

/// How far a client has read the alerts, the changes of incidents and the notes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) alerts: Option<Cursor>,
    /// Number of the last change of an incident.
    pub(crate) incident_change: u64,
    /// Number of the last note.
    pub(crate) note: u64,
}

impl Position {
    /// Returns the position after everything that this node has.
    pub(crate) fn current(api: &Api) -> Self {
        let mut position = Self {
            alerts: api.history.head(),
            incident_change: 0,
            note: 0,
        };
        api.view.read(&mut |state| {
            position.incident_change = state.last_incident_change();
            position.note = last_note(state);
        });
        position
    }

    /// Parses a position, which is the ID of a stream event or the `head` field of a list response.
    /// If the text has only a position for alerts, incidents and notes start at their current
    /// position.
    pub(crate) fn parse(text: &str, api: &Api) -> Result<Self, ApiError> {
        let invalid = |error: &dyn fmt::Display| {
            ApiError::parameter("after", error, "`head` of an earlier response")
        };

        // The full form is `ALERTS.INCIDENT_CHANGE.NOTE`, where the first part can be empty. The
        // parts are the position in the history of alerts, and the numbers of the last change of an
        // incident and of the last note.
        let mut parts = text.split('.');
        let alerts = parts
            .next()
            .filter(|text| !text.is_empty())
            .map(str::parse)
            .transpose();
        let alerts = alerts.map_err(|error| invalid(&error))?;

        let (Some(incident_change), Some(note)) = (parts.next(), parts.next()) else {
            return Ok(Self {
                alerts,
                ..Self::current(api)
            });
        };

        let number = |text: &str| text.parse().map_err(|error| invalid(&error));
        Ok(Self {
            alerts,
            incident_change: number(incident_change)?,
            note: number(note)?,
        })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let alerts = self
            .alerts
            .map(|cursor| cursor.to_string())
            .unwrap_or_default();
        write!(formatter, "{alerts}.{}.{}", self.incident_change, self.note)
    }
}

pub(crate) fn last_note(state: &State) -> u64 {
    state.notes().next_back().map_or(0, |(number, _)| number)
}
