//! Detection: enriches events, evaluates them against the rules, and sends the alerts to the outputs. Loads the rule files.

pub mod actor;
pub mod builtin;
mod bundles;
mod detector;
mod engine_pool;
mod event_drops;
mod express;
mod inventory;
mod loader;
#[cfg(test)]
mod loader_tests;
mod metrics;
mod pending_events;
mod reloader;
pub mod rules;
mod saved_rules;
mod state;
mod token_bucket;
mod usage;
mod watch;

pub use bundles::Bundles;
pub use detector::{DetectCounters, Detector, TICK};
pub use engine_pool::{EnginePool, default_threads};
pub use event_drops::DroppedEvents;
pub use express::Express;
pub use loader::RuleLoader;
pub use metrics::DetectMetrics;
pub use pending_events::PendingCounts;
pub use reloader::{Reloader, RuleWriter, TakeRuleWriter};
pub use rules::{FileDigest, LoadedRules};
pub use state::RulesState;
pub use token_bucket::TokenBucket;
pub use watch::RuleWatch;
