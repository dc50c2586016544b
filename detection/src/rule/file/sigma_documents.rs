//! Keeps track of the Sigma documents, so that correlations can find their rules at the end.

use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::source::File;
use crate::rule::report::SigmaReport;
use crate::sigma::Category;
use tiercel_config::yaml::Node;

/// The documents of all Sigma files so far.
#[derive(Debug, Default)]
pub(crate) struct SigmaItems {
    pub(crate) report: SigmaReport,
    /// Each document, under its `id` and under its `name`.
    pub(super) documents: FxHashMap<String, Referred>,
    pub(super) correlations: Vec<PendingCorrelation>,
}

/// A Sigma correlation that has no steps yet, because its rules can be in later files.
#[derive(Debug)]
pub(super) struct PendingCorrelation {
    /// The index of the correlation's item among all rules.
    pub(super) index: usize,
    pub(super) file: Arc<File>,
    pub(super) document: Node,
}

/// What a Sigma correlation finds under a name or an ID in its `rules`.
#[derive(Debug, Clone)]
pub(super) enum Referred {
    /// A loaded rule, with the index of its item among all rules.
    Rule(usize, Category),
    /// A rule that was skipped because it is for this unsupported log source.
    Skipped(String),
    Rejected,
    /// Several documents have this name.
    Ambiguous,
    Correlation,
}
