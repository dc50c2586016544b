//! Where searches find alerts: in the files of this node, or in a database.

pub(crate) mod counts;

use std::collections::{HashMap, HashSet};
use std::fmt::Debug;

use tiercel_proto::AlertId;
use tiercel_rest as rest;
use tiercel_state::{AlertCounts, UnixMillis};
use tokio::sync::Semaphore;

use super::block::columns::Part;
use super::{FacetQuery, Filter, HistoryAlert, HistoryError, Page, Query};

/// Gets a part of the history and its matching rows.
pub(super) type Visit<'a> = dyn FnMut(&Part, Vec<u32>) + 'a;

/// The precision of times that a count needs.
#[derive(Debug, Clone, Copy)]
pub struct Resolution {
    /// Steps begin here. Before, hours are enough.
    pub(super) from: u64,
    /// Length of the steps.
    pub(super) step_ms: u64,
}

/// Stored alerts. All functions can take seconds, so call them where blocking is permitted.
pub trait Backend: Debug + Send + Sync {
    /// Permits for searches that run at the same time; others wait.
    fn permits(&self) -> &'static Semaphore;

    /// Returns one page, newest first.
    fn query(&self, query: &Query) -> Result<Page, HistoryError>;

    /// Returns those of the alerts that exist and match the filter.
    fn find(&self, alert_ids: &[AlertId], filter: &Filter) -> Result<Vec<HistoryAlert>, HistoryError>;

    /// Returns when the oldest alert was received.
    fn oldest_at(&self) -> Result<Option<UnixMillis>, HistoryError>;

    /// Describes the alerts in the period of the query that are not available now.
    fn missing(&self, _: &Query) -> Option<String> {
        None
    }

    /// Calls `visit` with the columns of all matching alerts. Without a resolution, times are not needed. Returns the reason
    /// if some alerts were not counted.
    fn count(
        &self,
        query: &Query,
        columns: &[&str],
        resolution: Option<Resolution>,
        visit: &mut Visit<'_>,
    ) -> Result<Option<String>, HistoryError>;

    /// Returns the fingerprints of matching alerts, and whether all were read.
    fn fingerprints(&self, query: &Query) -> Result<(HashSet<u128>, bool), HistoryError> {
        counts::fingerprints(self, query)
    }

    /// Counts the matching alerts of some findings, and returns whether all were read. Times may be rounded down: to seconds
    /// within the last day, and to hours before.
    fn findings(
        &self,
        query: &Query,
        wanted: &HashSet<u128>,
        now: UnixMillis,
    ) -> Result<(HashMap<u128, AlertCounts>, bool), HistoryError> {
        counts::findings(self, query, wanted, now)
    }

    /// Counts alerts in at most `steps_max` steps up to `until`, and compares with the previous days if `with_baseline` is
    /// set.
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
