//! Parses rule files and merges appends and overrides into the items they modify.

pub(super) mod correlation;
pub(super) mod decode;
pub(super) mod define;
pub(super) mod exception;
pub(super) mod item;
pub(super) mod list;
pub(super) mod merge;
pub(super) mod requirement;
pub(super) mod sigma;
pub(super) mod sigma_documents;
pub(super) mod source;
