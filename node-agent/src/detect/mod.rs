//! Detection: enriches events, evaluates them against the rules, and sends the alerts to the
//! outputs.

pub mod actor;
mod capture_limits;
mod detector;
mod engine_pool;
mod event_drops;
mod hit_queue;
mod metrics;
mod pending_events;
mod pending_hashes;
mod statistics;
mod watcher;

pub use detector::{DetectCounters, Detector, TICK};
pub use engine_pool::{EnginePool, default_threads};
pub use event_drops::DroppedEvents;
pub use pending_events::PendingCounts;
pub use pending_hashes::RaisedAlert;
pub use statistics::Statistics;
