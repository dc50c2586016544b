//! Static analysis of conditions, used to index rules, build kernel filters and report likely
//! mistakes.

pub(super) mod contradiction;
pub(super) mod dependencies;
pub(super) mod event_kinds;
pub(super) mod kernel_prefilter;
pub(super) mod lint;
pub(super) mod necessary_tests;
pub(super) mod unavailable_fields;
