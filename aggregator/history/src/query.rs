//! Queries and their results.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tiercel_state::UnixMillis;

use super::record::Key;
use super::{Cursor, Filter, HistoryAlert};

/// A query of the history.
#[derive(Debug, Clone, Default)]
pub struct Query {
    /// Which alerts to return.
    pub filter: Filter,
    /// Only alerts received at or after this time.
    pub since: Option<UnixMillis>,
    /// Only alerts received before this time.
    pub until: Option<UnixMillis>,
    /// Only alerts newer than this position, usually `head` of an earlier response.
    pub after: Option<Cursor>,
    /// Only alerts older than this position, usually `next_cursor` of the previous page.
    pub cursor: Option<Cursor>,
    /// Whether a page begins with the oldest alert. Its `next_cursor` is then `after` of the next
    /// query.
    pub is_oldest_first: bool,
    /// Maximum number of alerts.
    pub limit: usize,
    /// Stops the search when the client is gone.
    pub cancelled: Arc<AtomicBool>,
}

/// A page of results, in the order of the query.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    pub alerts: Vec<HistoryAlert>,
    /// Cursor for the next page; absent at the end. A page can be short or empty and still have
    /// one, because the time of one query is limited.
    pub next_cursor: Option<Cursor>,
    /// Position of the newest alert, whether it matches or not. A client polls for alerts after it.
    pub head: Option<Cursor>,
    /// Which alerts of the searched period were not available.
    pub missing: Option<String>,
}

impl Query {
    /// Returns the indexes of the positions that are within the query. `keys` is in ascending
    /// order.
    pub(super) fn rows_within(&self, keys: &[Key]) -> Vec<u32> {
        let start = keys.partition_point(|key| self.is_before(Cursor::from_key(*key)));
        let end = keys.partition_point(|key| !self.is_after(Cursor::from_key(*key)));
        let [start, end] =
            [start, end].map(|row| u32::try_from(row).expect("a block has some thousand rows"));
        (start..end).collect()
    }

    /// Whether this position and all later ones are outside of the query.
    pub(super) fn is_after(&self, cursor: Cursor) -> bool {
        self.until.is_some_and(|until| cursor.received_at >= until)
            || self.cursor.is_some_and(|end| cursor >= end)
    }

    /// Whether this position and all earlier ones are outside of the query.
    pub(super) fn is_before(&self, cursor: Cursor) -> bool {
        self.after.is_some_and(|after| cursor <= after)
            || self.since.is_some_and(|since| cursor.received_at < since)
    }
}
