//! Which rules are active: reads, reloads and reports rule files, artifacts of registries, and the
//! rule bundles of the cluster.

mod artifacts;
pub mod builtin;
mod bundles;
mod express;
mod files;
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
pub use express::Express;
pub(crate) use express::Request;
pub(crate) use files::with_contents;
pub use files::{
    FileDigest, LoadedRules, Pulled, ReadError, load, load_for, read, read_with_sigma, recorded_by,
};
pub use loader::RuleLoader;
pub use reloader::{Reloader, ReplaceRules, RuleWriter, TakeRuleWriter};
pub use state::RulesState;
pub(crate) use usage::UsageMeter;
pub use watch::RuleWatch;
