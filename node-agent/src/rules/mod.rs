//! Loads, reloads and reports on the active rules, which come from local files, OCI registries or
//! the cluster's rule bundles.

mod artifacts;
pub mod builtin;
mod bundles;
mod express;
mod files;
mod high_water_mark;
mod inventory;
mod loader;
#[cfg(test)]
mod loader_tests;
mod reloader;
mod saved_file;
mod saved_rules;
mod state;
mod usage;
mod watch;

pub use artifacts::Artifacts;
pub use bundles::Bundles;
pub use express::ExpressLane;
pub(crate) use express::Request;
pub(crate) use files::expanded_paths;
pub use files::{
    FileDigest, LoadedRules, PulledRules, ReadError, kinds_captured_by, load, load_for, read,
    read_with_sigma,
};
pub use high_water_mark::HighWaterMark;
pub use loader::RuleLoader;
pub use reloader::{Reloader, ReplaceRules, RuleWriter, TakeRuleWriter};
pub(crate) use saved_file::SavedFile;
pub use state::SharedRulesStatus;
pub(crate) use usage::UsageMeter;
pub use watch::RuleWatch;
