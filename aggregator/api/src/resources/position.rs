//! Positions in the stream of alerts and changed incidents.

use std::fmt;

use tiercel_history::Cursor;

use crate::{Api, ApiError};

/// How far a client has read the alerts and the incident changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) alerts: Option<Cursor>,
    /// Number of the last change of an incident.
    pub(crate) incident_change: u64,
}

impl Position {
    /// Returns the position after everything that this node has.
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

    /// Parses a position, which is the ID of a stream event or the `head` field of a list response.
    /// If the text has only a position for alerts, incidents start at their current position.
    pub(crate) fn parse(text: &str, api: &Api) -> Result<Self, ApiError> {
        let invalid = |error: &dyn fmt::Display| {
            ApiError::parameter("after", error, "`head` of an earlier response")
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
