//! The search interface shared by the local history and external databases.

pub(crate) mod counts;
pub(crate) mod tallies;

use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::Arc;

use tiercel_alert::Fingerprint;
use tiercel_proto::AlertId;
use tiercel_rest as rest;
use tiercel_state::UnixMillis;
use tokio::sync::Semaphore;

use self::tallies::{FindingCounts, IncidentCounts, Variant};
use super::block::columns::Part;
use super::{Cursor, FacetQuery, Filter, HistoryAlert, HistoryError, Page, Query};

/// A callback that receives a [`Part`] (a batch of alerts stored by column) and the indexes of its
/// matching rows.
pub(super) type Visit<'a> = dyn FnMut(&Part, Vec<u32>) + 'a;

/// The timestamp precision that an aggregation needs.
#[derive(Debug, Clone, Copy)]
pub struct Resolution {
    /// Start of the first bucket, in Unix milliseconds. Earlier alerts only need hourly precision.
    pub(super) from: u64,
    /// Bucket width.
    pub(super) step_ms: u64,
}

/// A searchable alert store. Any method can block for several seconds.
pub trait Backend: Debug + Send + Sync {
    /// Returns the semaphore that limits concurrent searches.
    fn permits(&self) -> &'static Semaphore;

    /// Briefly waits until the alerts that this member has applied from the Raft log are
    /// searchable, so that a search finds an alert right after it's acked. Does nothing for a
    /// remote database.
    fn catch_up(&self) {}

    /// Returns one page of the alerts that match the query.
    fn query(&self, query: &Query) -> Result<Page, HistoryError>;

    /// Looks up alerts by ID, skipping any that don't exist or don't match the filter.
    fn find(
        &self,
        alert_ids: &[AlertId],
        filter: &Filter,
    ) -> Result<Vec<HistoryAlert>, HistoryError>;

    /// Returns the alerts at these positions, in any order.
    fn alerts_at(&self, positions: &[Cursor]) -> Result<Vec<HistoryAlert>, HistoryError>;

    /// Returns when the oldest alert was received.
    fn oldest_at(&self) -> Result<Option<UnixMillis>, HistoryError>;

    /// Describes any alerts that are currently missing from the query's time range.
    fn describe_missing(&self, _: &Query) -> Option<String> {
        None
    }

    /// Returns the arrival time of the newest alert that retention is known to have removed.
    fn removed_through(&self) -> Option<UnixMillis> {
        None
    }

    /// Describes the part of the query's time range from which retention has removed alerts. Unlike
    /// a [gap](Self::describe_missing), this doesn't imply that any incident lost evidence. Never
    /// blocks.
    fn describe_removed(&self, _: &Query) -> Option<String> {
        None
    }

    /// Returns a database's copy of the incident activity.
    fn activity(&self) -> Option<Arc<dyn Backend>> {
        None
    }

    /// Scans the matching alerts and passes their `columns` to `visit`, which counts them.
    /// `resolution` is `None` if timestamps aren't needed. If the scan is incomplete, returns the
    /// reason.
    fn count(
        &self,
        query: &Query,
        columns: &[&str],
        resolution: Option<Resolution>,
        visit: &mut Visit<'_>,
    ) -> Result<Option<String>, HistoryError>;

    /// Counts matching alerts per distinct combination of `fields`. Also returns whether all alerts
    /// were read.
    fn variants(
        &self,
        query: &Query,
        fields: &[&str],
    ) -> Result<(Vec<Variant>, bool), HistoryError> {
        tallies::variants(self, query, fields)
    }

    /// Counts matching alerts per finding. Also returns whether all alerts were read.
    fn findings(
        &self,
        query: &Query,
        now: UnixMillis,
    ) -> Result<(HashMap<Fingerprint, FindingCounts>, bool), HistoryError> {
        tallies::findings(self, query, now)
    }

    /// Counts matching alerts per incident. Also returns whether all alerts were read.
    fn incidents(
        &self,
        query: &Query,
    ) -> Result<(HashMap<AlertId, IncidentCounts>, bool), HistoryError> {
        tallies::incidents(self, query)
    }

    /// Counts alerts in at most `buckets_max` buckets ending at `until`, optionally with a baseline
    /// from previous days.
    fn histogram(
        &self,
        query: &Query,
        until: UnixMillis,
        buckets_max: u64,
        with_baseline: bool,
    ) -> Result<rest::Histogram, HistoryError> {
        counts::histogram(self, query, until, buckets_max, with_baseline)
    }

    /// Counts alerts by field value.
    fn facets(
        &self,
        query: &Query,
        facet_query: &FacetQuery,
    ) -> Result<rest::Facets, HistoryError> {
        counts::facets(self, query, facet_query)
    }
}
