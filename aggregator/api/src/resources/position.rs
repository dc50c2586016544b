//! Positions in the stream of alerts and incident changes.

use std::fmt;

use tiercel_history::Cursor;

use crate::{Api, ApiError};

/// A client's position in the event stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) alert_cursor: Option<Cursor>,
    /// Sequence number of the last incident change.
    pub(crate) incident_change: u64,
}

impl Position {
    /// Returns the head of the stream on this member.
    pub(crate) fn current(api: &Api) -> Self {
        let mut position = Self {
            alert_cursor: api.history.head(),
            incident_change: 0,
        };
        api.view.read(&mut |state| {
            position.incident_change = state.last_incident_change();
        });
        position
    }

    /// Parses a stream event ID or the `head` field of a list response. If `text` contains only an
    /// alert cursor, the incident part defaults to the latest change.
    pub(crate) fn parse(text: &str, api: &Api) -> Result<Self, ApiError> {
        let invalid = |error: &dyn fmt::Display| {
            ApiError::invalid_parameter(
                "after",
                error,
                "use the `head` field from a previous response",
            )
        };

        // The full form is `ALERT_CURSOR.INCIDENT_CHANGE`, where the cursor can be empty.
        let mut parts = text.split('.');
        let alerts = parts
            .next()
            .filter(|text| !text.is_empty())
            .map(str::parse)
            .transpose();
        let alert_cursor = alerts.map_err(|error| invalid(&error))?;

        let Some(incident_change) = parts.next() else {
            return Ok(Self {
                alert_cursor,
                ..Self::current(api)
            });
        };

        Ok(Self {
            alert_cursor,
            incident_change: incident_change.parse().map_err(|error| invalid(&error))?,
        })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let alerts = self
            .alert_cursor
            .map(|cursor| cursor.to_string())
            .unwrap_or_default();
        write!(formatter, "{alerts}.{}", self.incident_change)
    }
}
