//! Queries and their results.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tiercel_state::UnixMillis;

use super::record::Key;
use super::{Cursor, Filter, HistoryAlert};

/// A history query.
#[derive(Debug, Clone, Default)]
pub struct Query {
    /// Which alerts to return.
    pub filter: Filter,
    /// Only alerts received at or after this time.
    pub since: Option<UnixMillis>,
    /// Only alerts received before this time.
    pub until: Option<UnixMillis>,
    /// Only alerts newer than this position, usually the `head` from an earlier response.
    pub after: Option<Cursor>,
    /// Only alerts older than this position, usually the previous page's `next_cursor`.
    pub before: Option<Cursor>,
    /// Whether to return the oldest alerts first. If set, pass each page's `next_cursor` as `after`
    /// in the next query.
    pub is_oldest_first: bool,
    /// Maximum number of alerts.
    pub limit: usize,
    /// Set if this member isn't up to date, to the time of the last command that it applied.
    pub stale_since: Option<UnixMillis>,
    /// Set when the client disconnects, to stop the search.
    pub canceled: Arc<AtomicBool>,
}

/// A page of results, in query order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    pub alerts: Vec<HistoryAlert>,
    /// The cursor for the next page, or `None` on the last page. Queries have a time budget, so
    /// even a short or empty page can have a cursor.
    pub next_cursor: Option<Cursor>,
    /// The position of the newest alert, matching or not. Clients poll for new alerts from here.
    pub head: Option<Cursor>,
    /// Describes any alerts in the time range that were unavailable.
    pub missing: Option<String>,
}

impl Query {
    /// Returns the part of the query that a page with this `next_cursor` covers.
    #[must_use]
    pub fn up_to(&self, next_cursor: Option<Cursor>) -> Self {
        let mut covered = self.clone();
        if self.is_oldest_first {
            covered.before = next_cursor.or(self.before);
        } else {
            covered.after = next_cursor.or(self.after);
        }
        covered
    }

    /// Returns the indexes of the keys in the query's range. `keys` must be sorted in ascending
    /// order.
    pub(super) fn rows_within(&self, keys: &[Key]) -> Vec<u32> {
        let start = keys.partition_point(|key| self.starts_after(Cursor::from_key(*key)));
        let end = keys.partition_point(|key| !self.ends_before(Cursor::from_key(*key)));
        let [start, end] = [start, end]
            .map(|row| u32::try_from(row).expect("a block has only a few thousand rows"));
        (start..end).collect()
    }

    /// Whether the query's range ends before `cursor`.
    pub(super) fn ends_before(&self, cursor: Cursor) -> bool {
        self.until.is_some_and(|until| cursor.received_at >= until)
            || self.before.is_some_and(|end| cursor >= end)
    }

    /// Whether the query's range starts after `cursor`.
    pub(super) fn starts_after(&self, cursor: Cursor) -> bool {
        self.after.is_some_and(|after| cursor <= after)
            || self.since.is_some_and(|since| cursor.received_at < since)
    }
}
