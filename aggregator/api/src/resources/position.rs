//! Positions in the stream of alerts and incident changes.

use std::fmt;

use tiercel_history::Cursor;

use crate::{Api, ApiError};

/// A client's position in the event stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) alerts: Option<Cursor>,
    /// Sequence number of the last incident change.
    pub(crate) incident_change: u64,
}

impl Position {
    /// Returns the head of the stream on this member.
    pub(crate) fn current(api: &Api) -> Self {
        let mut position = Self {
            alerts: api.history.head(),
            incident_change: 0,
        };
        api.view.read(&mut |state| {
            position.incident_change = state.last_incident_change();
        });
        position
    }

    /// Parses a stream event ID or the `head` field of a list response. If `text` contains only an
    /// alert cursor, incidents start from their current position.
    pub(crate) fn parse(text: &str, api: &Api) -> Result<Self, ApiError> {
        let invalid = |error: &dyn fmt::Display| {
            ApiError::parameter(
                "after",
                error,
                "use the `head` field from a previous response",
            )
        };

        // The full form is `ALERTS.INCIDENT_CHANGE`, where the first part can be empty.
        let mut parts = text.split('.');
        let alerts = parts
            .next()
            .filter(|text| !text.is_empty())
            .map(str::parse)
            .transpose();
        let alerts = alerts.map_err(|error| invalid(&error))?;

        let Some(incident_change) = parts.next() else {
            return Ok(Self {
                alerts,
                ..Self::current(api)
            });
        };

        Ok(Self {
            alerts,
            incident_change: incident_change.parse().map_err(|error| invalid(&error))?,
        })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let alerts = self
            .alerts
            .map(|cursor| cursor.to_string())
            .unwrap_or_default();
        write!(formatter, "{alerts}.{}", self.incident_change)
    }
}
