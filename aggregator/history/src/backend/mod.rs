//! Where searches find alerts: in the files of this node, or in a database.

pub(crate) mod counts;
pub(crate) mod tallies;

use std::collections::HashMap;
use std::fmt::Debug;

use tiercel_alert::Fingerprint;
use tiercel_proto::AlertId;
use tiercel_rest as rest;
use tiercel_state::UnixMillis;
use tokio::sync::Semaphore;

use self::tallies::{FindingCounts, IncidentCounts, Occurrences, Variant};
use super::block::columns::Part;
use super::{Cursor, FacetQuery, Filter, HistoryAlert, HistoryError, Page, Query};

/// A callback that gets a part of the history and the indexes of its matching rows.
pub(super) type Visit<'a> = dyn FnMut(&Part, Vec<u32>) + 'a;

/// The precision of times that a count needs.
#[derive(Debug, Clone, Copy)]
pub struct Resolution {
    /// The start of the first step, in milliseconds since 1970. Earlier alerts need only their
    /// hour.
    pub(super) from: u64,
    /// Length of the steps.
    pub(super) step_ms: u64,
}

/// Stored alerts. All functions can take seconds, so call them where blocking is permitted.
pub trait Backend: Debug + Send + Sync {
    /// Permits for searches that run at the same time; others wait.
    fn permits(&self) -> &'static Semaphore;

    /// Whether the values of matching alerts are sent over a network, so that a count needs a
    /// narrow filter.
    fn is_remote(&self) -> bool {
        false
    }

    /// Briefly waits until the alerts that this member has applied are searchable, so that a search
    /// right after an ack finds the alert. Does nothing for a remote database.
    fn catch_up(&self) {}

    /// Returns one page of the alerts that match the query.
    fn query(&self, query: &Query) -> Result<Page, HistoryError>;

    /// Returns the alerts with these IDs that exist and match the filter.
    fn find(
        &self,
        alert_ids: &[AlertId],
        filter: &Filter,
    ) -> Result<Vec<HistoryAlert>, HistoryError>;

    /// Returns the alerts at these positions, in any order.
    fn alerts_at(&self, positions: &[Cursor]) -> Result<Vec<HistoryAlert>, HistoryError>;

    /// Returns when the oldest alert was received.
    fn oldest_at(&self) -> Result<Option<UnixMillis>, HistoryError>;

    /// Describes the alerts in the period of the query that are not available now.
    fn missing(&self, _: &Query) -> Option<String> {
        None
    }

    /// Calls `visit` with the columns of all matching alerts. Without a resolution, times are not
    /// needed. Returns the reason if some alerts were not counted.
    fn count(
        &self,
        query: &Query,
        columns: &[&str],
        resolution: Option<Resolution>,
        visit: &mut Visit<'_>,
    ) -> Result<Option<String>, HistoryError>;

    /// Counts the matching alerts by their combination of values in `fields`. Also returns whether
    /// all alerts were read.
    fn variants(
        &self,
        query: &Query,
        fields: &[&str],
    ) -> Result<(Vec<Variant>, bool), HistoryError> {
        tallies::variants(self, query, fields)
    }

    /// Counts the matching alerts of each finding. Also returns whether all alerts were read.
    fn findings(
        &self,
        query: &Query,
        now: UnixMillis,
    ) -> Result<(HashMap<Fingerprint, FindingCounts>, bool), HistoryError> {
        tallies::findings(self, query, now)
    }

    /// Counts the matching alerts of each incident. Also returns whether all alerts were read.
    fn incidents(
        &self,
        query: &Query,
    ) -> Result<(HashMap<AlertId, IncidentCounts>, bool), HistoryError> {
        tallies::incidents(self, query)
    }

    /// Counts the matching alerts that mention each of the caller's artifacts, such as files or
    /// addresses. Also returns whether all alerts were read.
    ///
    /// `thing` maps the name and the value of one of `fields` to the caller's index of the artifact
    /// that the value names, if any.
    fn occurrences(
        &self,
        query: &Query,
        fields: &[&str],
        thing: &dyn Fn(&str, &str) -> Option<usize>,
    ) -> Result<(HashMap<usize, Occurrences>, bool), HistoryError> {
        tallies::occurrences(self, query, fields, thing)
    }

    /// Counts alerts in at most `steps_max` steps up to `until`, and compares with the previous
    /// days if `with_baseline` is set.
    fn histogram(
        &self,
        query: &Query,
        until: UnixMillis,
        steps_max: u64,
        with_baseline: bool,
    ) -> Result<rest::Histogram, HistoryError> {
        counts::histogram(self, query, until, steps_max, with_baseline)
    }

    /// Counts alerts by the values of fields.
    fn facets(&self, query: &Query, wanted: &FacetQuery) -> Result<rest::Facets, HistoryError> {
        counts::facets(self, query, wanted)
    }
}
