//! Tracks Sigma documents so that the rules that a correlation references can be looked up once all
//! files are loaded.

use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::source::File;
use crate::rule::report::SigmaReport;
use crate::sigma::Category;
use tiercel_config::yaml::Node;

/// The Sigma documents loaded so far.
#[derive(Debug, Default)]
pub(crate) struct SigmaDocuments {
    pub(crate) report: SigmaReport,
    /// The status of each document, keyed by both `id` and `name`.
    pub(super) statuses: FxHashMap<String, DocumentStatus>,
    pub(super) correlations: Vec<PendingCorrelation>,
}

/// A Sigma correlation with no steps yet, because it may reference rules in later files.
#[derive(Debug)]
pub(super) struct PendingCorrelation {
    /// The correlation's index in the rule list.
    pub(super) index: usize,
    pub(super) file: Arc<File>,
    pub(super) document: Node,
}

/// The outcome of loading a Sigma document.
#[derive(Debug, Clone)]
pub(super) enum DocumentStatus {
    /// A loaded rule and its index in the rule list.
    Rule(usize, Category),
    /// A skipped rule and its unsupported log source.
    Skipped(String),
    Rejected,
    /// Multiple documents have this name or ID.
    Ambiguous,
    Correlation,
}
