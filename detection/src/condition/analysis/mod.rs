//! Analyses a condition without an event: finds its event types, its necessary tests, its kernel
//! filter and probable mistakes.

pub(super) mod contradiction;
pub(super) mod dependencies;
pub(super) mod event_kinds;
pub(super) mod kernel_prefilter;
pub(super) mod lint;
pub(super) mod necessary_tests;
pub(super) mod unavailable_fields;
