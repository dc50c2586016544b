//! The part of the configuration that all members share. It can change while they run.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tiercel_alert::Text;
use tiercel_config::Part;
use tiercel_notify::{InstrumentedNotifier, Receivers};
use tiercel_state::{NewConfig, Policy, Route, Router};
use tokio::sync::watch;
use uuid::Uuid;

/// The shared sections of `aggregator.yaml`, validated and with defaults.
#[derive(Debug)]
pub struct SharedConfig {
    /// Deduplication and rate limits.
    pub policy: Policy,
    /// An agent without a heartbeat for this time raises an alert.
    pub agents_offline_after: Duration,
    /// Certificate names of agents that may report any host name.
    pub honor_hostnames: Vec<Text>,
    /// `route` and `inhibit_rules`.
    pub router: Router,
    /// Receivers of notifications, and archives.
    pub receivers: Receivers,
    /// The notifying receivers that neither a route nor the watchdog names.
    pub unused_receivers: Vec<String>,
    /// The notification that is sent at intervals to show that the cluster works.
    pub watchdog: Option<Watchdog>,
    /// URL of the web UI behind a proxy.
    pub external_url: Option<String>,
    /// The sections as written.
    pub source: Part,
}

/// `watchdog` in the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watchdog {
    pub receiver: Text,
    /// Time between notifications.
    pub interval: Duration,
}

impl From<Route> for SharedConfig {
    /// Uses the defaults of all other keys, and no receivers.
    fn from(route: Route) -> Self {
        Self {
            policy: Policy {
                dedup_window_ms: 300_000,
                rule_rate_per_minute: 60,
                rule_burst: 60,
                summary_interval_ms: 60_000,
            },
            agents_offline_after: Duration::from_secs(60),
            honor_hostnames: Vec::new(),
            router: Router {
                root: route,
                inhibit_rules: Vec::new(),
            },
            receivers: Receivers::default(),
            unused_receivers: Vec::new(),
            watchdog: None,
            external_url: None,
            source: Part::default(),
        }
    }
}

impl SharedConfig {
    /// Stands for the shared sections of a file that has none. No alert may be routed by it.
    pub(crate) fn absent() -> Self {
        Route::root("".into(), Vec::new()).into()
    }

    pub(crate) fn is_absent(&self) -> bool {
        self.source.values.is_empty()
    }

    /// Identifies the content: equal for texts that differ only in formatting and comments.
    pub fn digest(&self) -> u128 {
        if self.is_absent() {
            return NewConfig::NO_SECTIONS;
        }
        Uuid::new_v5(&Uuid::nil(), self.source.values.as_bytes()).as_u128()
    }

    /// Returns the receiver for a pending notification. If the receiver `name` was removed from the
    /// configuration, the receiver of the top route replaces it. Returns `None` if this node cannot
    /// use the receiver.
    pub fn notifier(&self, name: &str) -> Option<&InstrumentedNotifier> {
        let is_removed = self.receivers.get(name).is_none() && !self.receivers.is_unavailable(name);
        self.receivers.get(if is_removed {
            &self.router.root.receiver
        } else {
            name
        })
    }
}

/// The configuration that this node uses now. Clones share it.
#[derive(Debug, Clone)]
pub struct CurrentConfig(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    config: watch::Sender<Arc<SharedConfig>>,
    status: Mutex<ConfigStatus>,
}

/// What an operator has to know about the configuration of this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConfigStatus {
    /// The version in use; 0 until the cluster has one.
    pub version: u64,
    /// Why this node cannot use some receivers of this version, for example because a file is
    /// missing.
    pub errors: Vec<String>,
    /// Errors in the configuration file of this node. The cluster does not use it until they are
    /// corrected.
    pub file_errors: Vec<String>,
    /// Keys that have changed in the file, but are read only at the start. Separated by commas.
    pub changed_keys: String,
    /// The parts that are off, because their files could not be read at the start.
    pub start_errors: Vec<String>,
}

impl<T: Into<SharedConfig>> From<T> for CurrentConfig {
    fn from(config: T) -> Self {
        Self::new(Arc::new(config.into()))
    }
}

impl CurrentConfig {
    /// Starts with the configuration in the file of this node.
    pub fn new(config: Arc<SharedConfig>) -> Self {
        config.receivers.register_metrics();
        Self(Arc::new(Inner {
            config: watch::Sender::new(config),
            status: Mutex::default(),
        }))
    }

    /// Returns the configuration in use. A later change does not affect the returned value.
    pub fn get(&self) -> Arc<SharedConfig> {
        self.0.config.borrow().clone()
    }

    /// Replaces the configuration.
    pub fn set(&self, mut config: SharedConfig) {
        config.receivers.continue_stats(&self.get().receivers);
        config.receivers.register_metrics();
        self.0.config.send_replace(Arc::new(config));
    }

    /// Returns a channel that changes with the configuration.
    pub fn changes(&self) -> watch::Receiver<Arc<SharedConfig>> {
        self.0.config.subscribe()
    }

    /// Locks the status, to read or change it. The lock must not be held for long.
    pub fn status(&self) -> MutexGuard<'_, ConfigStatus> {
        self.0.status.lock()
    }
}
