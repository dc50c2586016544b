//! Stored alerts and their positions in the history.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use tiercel_alert::{Alert, Fingerprint, Priority, ProcessSummary};
use tiercel_proto::{AlertId, v1};
use tiercel_state::{
    AlertOutcome, ArchiveAlert, ArchiveCursor, Record, Sender, UnixMillis, rfc3339,
};
use uuid::Uuid;

/// An alert's position in the Raft log, which is the same on every member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogPosition {
    /// Index of the log entry that contains the alert.
    pub log_index: u64,
    /// Index of the alert within this entry.
    pub offset: u32,
}

/// An accepted alert waiting to be written to a block.
#[derive(Debug, Clone)]
pub(crate) struct Row {
    pub(crate) cursor: ArchiveCursor,
    pub(crate) alert_id: AlertId,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) incident: Option<AlertId>,
    pub(crate) seen: u64,
    pub(crate) sender: Sender,
    pub(crate) outcome: AlertOutcome,
    /// An encoded [`v1::Alert`].
    pub(crate) body: Bytes,
    /// An encoded [`v1::AlertProcesses`].
    pub(crate) processes: Bytes,
}

impl Row {
    /// Converts an accepted alert. `offset` is its index within the log entry.
    pub(crate) fn new(log_index: u64, offset: u32, record: Record) -> Self {
        let Record {
            id: alert_id,
            number,
            received_at,
            alert,
            outcome,
            seen,
            incident,
        } = record;
        let cursor = ArchiveCursor {
            received_at,
            log_index,
            offset,
            number,
        };
        let fingerprint = alert.fingerprint;
        let sender = alert.sender;
        Self {
            cursor,
            alert_id,
            fingerprint,
            incident,
            seen,
            sender,
            outcome,
            body: alert.body,
            processes: alert.processes,
        }
    }

    /// Re-encodes an alert from one block so that it can be added to another.
    pub(crate) fn from_alert(cursor: ArchiveCursor, alert: ArchiveAlert) -> Self {
        let ArchiveAlert {
            alert_id,
            fingerprint,
            incident,
            seen,
            outcome,
            sender,
            alert,
            ..
        } = alert;

        let mut message = v1::Alert::from(&*alert);
        let processes = v1::AlertProcesses {
            processes: std::mem::take(&mut message.processes),
        };

        Self {
            cursor,
            alert_id,
            fingerprint,
            incident,
            seen,
            sender,
            outcome,
            body: message.encode_to_vec().into(),
            processes: processes.encode_to_vec().into(),
        }
    }

    /// Returns the uncompressed size in bytes.
    pub(crate) fn size(&self) -> usize {
        self.body.len() + self.processes.len()
    }

    /// Returns a position between this alert and the previous one.
    pub(crate) fn position_before(&self) -> ArchiveCursor {
        let ArchiveCursor {
            received_at,
            log_index,
            offset,
            number,
        } = self.cursor;

        // If this is the entry's first alert, use the previous entry's maximum offset.
        let log_index = log_index.saturating_sub(u64::from(offset == 0));
        ArchiveCursor {
            received_at,
            log_index,
            offset: offset.wrapping_sub(1),
            number: number.saturating_sub(1),
        }
    }
}

/// The alerts in the half-open range `(after, through]`.
///
/// Alerts are numbered consecutively, and each endpoint includes an alert number. An endpoint that
/// falls between two alerts has the earlier alert's number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Span {
    pub(crate) after: ArchiveCursor,
    pub(crate) through: ArchiveCursor,
}

impl Span {
    pub(crate) const ALL: Self = Self {
        after: ArchiveCursor {
            received_at: UnixMillis(0),
            log_index: 0,
            offset: 0,
            number: 0,
        },
        through: ArchiveCursor {
            received_at: UnixMillis(u64::MAX),
            log_index: 0,
            offset: 0,
            number: u64::MAX,
        },
    };

    /// Returns the empty span at a position.
    pub(crate) fn at(position: ArchiveCursor) -> Self {
        Self {
            after: position,
            through: position,
        }
    }

    /// Returns the gaps before and between `spans`, oldest first. Gaps whose endpoints have the
    /// same alert number contain no alerts and are omitted. The numbers are compared for equality
    /// because they can go backward after a restore from backup.
    pub(crate) fn gaps_between(mut spans: Vec<Self>) -> Vec<Self> {
        spans.sort_unstable();

        let mut gaps = Vec::new();
        let mut after = Self::ALL.after;
        for span in spans {
            let through = span.after;
            if after < through && after.number != through.number {
                gaps.push(Self { after, through });
            }
            after = after.max(span.through);
        }
        gaps
    }

    /// Returns the number of alerts that the cluster accepted in this span.
    pub(crate) fn alerts(self) -> u64 {
        self.through.number.saturating_sub(self.after.number)
    }

    pub(crate) fn contains(self, cursor: ArchiveCursor) -> bool {
        self.after < cursor && cursor <= self.through
    }

    pub(crate) fn overlaps(self, other: Self) -> bool {
        self.after < other.through && other.after < self.through
    }

    /// Summarizes sorted spans, as in "300 alerts received between … and …". Returns `None` if
    /// `spans` is empty.
    pub(crate) fn describe(spans: &[Self]) -> Option<String> {
        let from = spans.first()?.after.received_at;
        let until = rfc3339(spans.last()?.through.received_at);
        let alerts: u64 = spans.iter().map(|span| span.alerts()).sum();
        Some(match from {
            UnixMillis(0) => format!("up to {alerts} alerts received through {until}"),
            from => format!(
                "{alerts} alerts received between {} and {until}",
                rfc3339(from)
            ),
        })
    }
}

/// An alert's position in the history. Cursors sort chronologically and are the same on every
/// member. Clients use them for pagination.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cursor {
    /// When the leader received the alert.
    pub received_at: UnixMillis,
    /// Position in the log.
    pub position: LogPosition,
}

/// A [`Cursor`] as a tuple of arrival time, log index and offset.
pub(crate) type Key = (u64, u64, u32);

impl Cursor {
    pub(crate) fn key(self) -> Key {
        (
            self.received_at.0,
            self.position.log_index,
            self.position.offset,
        )
    }

    pub(crate) fn from_key((received_at, log_index, offset): Key) -> Self {
        Self {
            received_at: UnixMillis(received_at),
            position: LogPosition { log_index, offset },
        }
    }
}

impl From<ArchiveCursor> for Cursor {
    fn from(cursor: ArchiveCursor) -> Self {
        Self::from_key((cursor.received_at.0, cursor.log_index, cursor.offset))
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (received_at, log_index, offset) = self.key();
        write!(formatter, "{received_at:x}-{log_index:x}-{offset:x}")
    }
}

/// An error parsing a [`Cursor`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid cursor `{0}`; use `next_cursor` or `head` from an earlier response")]
pub struct ParseCursorError(String);

impl FromStr for Cursor {
    type Err = ParseCursorError;

    fn from_str(text: &str) -> Result<Self, ParseCursorError> {
        let parse = || {
            let mut parts = text.split('-');
            let received_at = u64::from_str_radix(parts.next()?, 16).ok()?;
            let log_index = u64::from_str_radix(parts.next()?, 16).ok()?;
            let offset = u32::from_str_radix(parts.next()?, 16).ok()?;
            parts
                .next()
                .is_none()
                .then_some(Self::from_key((received_at, log_index, offset)))
        };
        parse().ok_or_else(|| ParseCursorError(text.to_owned()))
    }
}

/// An alert returned by a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryAlert {
    pub alert_id: AlertId,
    /// Position in the history.
    pub cursor: Cursor,
    pub fingerprint: Fingerprint,
    /// The incident that the alert belongs to, or `None` for a silenced alert.
    pub incident: Option<AlertId>,
    /// Who sent the alert.
    pub sender: Sender,
    /// The finding's alert count in its deduplication window, including this alert.
    pub seen: u64,
    pub outcome: AlertOutcome,
    pub rule: String,
    pub priority: Priority,
    /// The process that caused the event, followed by its ancestors (parent first).
    pub processes: Vec<ProcessSummary>,
    /// The alert in Falco's JSON format.
    pub alert_json: String,
}

impl HistoryAlert {
    /// Converts the alert for archiving. Returns `None` if its JSON is corrupt.
    pub fn into_archive_alert(self) -> Option<ArchiveAlert> {
        let parse = || Alert::from_falco_json(&self.alert_json).ok();
        let alert = tiercel_panic::contain(self.alert_id, parse).ok()??;
        Some(ArchiveAlert {
            alert_id: self.alert_id,
            received_at: self.cursor.received_at,
            log_index: self.cursor.position.log_index,
            log_offset: self.cursor.position.offset,
            fingerprint: self.fingerprint,
            incident: self.incident,
            seen: self.seen,
            outcome: self.outcome,
            sender: self.sender,
            alert: Alert {
                processes: self.processes,
                ..alert
            }
            .into(),
        })
    }
}

impl From<ArchiveAlert> for HistoryAlert {
    fn from(archived: ArchiveAlert) -> Self {
        let position = LogPosition {
            log_index: archived.log_index,
            offset: archived.log_offset,
        };
        Self {
            alert_id: archived.alert_id,
            cursor: Cursor {
                received_at: archived.received_at,
                position,
            },
            fingerprint: archived.fingerprint,
            incident: archived.incident,
            sender: archived.sender,
            seen: archived.seen,
            outcome: archived.outcome,
            rule: archived.alert.rule.to_string(),
            priority: archived.alert.priority,
            processes: archived.alert.processes.clone(),
            alert_json: archived.alert.to_falco_json(),
        }
    }
}

/// Stored form of [`AlertOutcome`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum StoredOutcome<'a> {
    #[serde(borrow)]
    Notified(Vec<&'a str>),
    Duplicate(AlertId),
    RateLimited,
    NoRoute,
    Silenced(Uuid, &'a str),
    Acknowledged(&'a str),
    Inhibited(AlertId),
    Muted(&'a str),
}

impl<'a> StoredOutcome<'a> {
    pub(crate) fn from_outcome(outcome: &'a AlertOutcome) -> Self {
        match outcome {
            AlertOutcome::Notified { receivers } => {
                Self::Notified(receivers.iter().map(AsRef::as_ref).collect())
            }
            AlertOutcome::Duplicate { of } => Self::Duplicate(*of),
            AlertOutcome::RateLimited => Self::RateLimited,
            AlertOutcome::NoRoute => Self::NoRoute,
            AlertOutcome::Silenced { by, author } => Self::Silenced(*by, author),
            AlertOutcome::Acknowledged { by } => Self::Acknowledged(by),
            AlertOutcome::Inhibited { by } => Self::Inhibited(*by),
            AlertOutcome::Muted { by } => Self::Muted(by),
        }
    }

    pub(crate) fn to_outcome(&self) -> AlertOutcome {
        match self {
            Self::Notified(receivers) => AlertOutcome::Notified {
                receivers: receivers.iter().map(|name| (*name).into()).collect(),
            },
            Self::Duplicate(of) => AlertOutcome::Duplicate { of: *of },
            Self::RateLimited => AlertOutcome::RateLimited,
            Self::NoRoute => AlertOutcome::NoRoute,
            Self::Silenced(by, author) => AlertOutcome::Silenced {
                by: *by,
                author: (*author).into(),
            },
            Self::Acknowledged(by) => AlertOutcome::Acknowledged { by: (*by).into() },
            Self::Inhibited(by) => AlertOutcome::Inhibited { by: *by },
            Self::Muted(by) => AlertOutcome::Muted { by: (*by).into() },
        }
    }
}
