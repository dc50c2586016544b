//! Verifies rule bundles from the cluster, runs their canary periods, and persists the last
//! accepted bundle.
//!
//! During a canary period, the new rules' usage (alerts, CPU time and dropped events) is compared
//! with a baseline measured under the previous rules. A bundle is accepted once it passes its
//! canary period, or immediately if it doesn't need one.

mod labels;
mod limits;
#[cfg(test)]
mod tests;

use std::fs;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use prost::Message as _;
use tiercel_detection::Matcher;
use tiercel_proto::bundle::Labels;
use tiercel_proto::v1::{Bundle, BundleStatus, SignedBundle, UseBundle};
use tokio::sync::watch;
use tracing::{error, info, warn};

use self::limits::{LimitExceeded, Window};
use super::files::LoadedRules;
use super::loader::RuleLoader;
use super::saved_file::{SavedFile, write_or_remove};
use super::usage::Usage;
use crate::config::BundlesConfig;

/// Stores the accepted [`SignedBundle`].
const ACCEPTED_FILE: &str = "rule-bundle";

/// A marker file that holds a bundle's signature during its canary period. If it exists at startup,
/// the bundle may have crashed the agent.
const CANARY_MARKER_FILE: &str = "rule-bundle-canary-period";

/// How long the baseline must be measured before a canary period can start.
const BASELINE_DURATION_MIN: Duration = Duration::from_secs(5);

/// Decides which bundle is active.
#[derive(Debug)]
pub struct Bundles {
    config: BundlesConfig,
    labels: watch::Receiver<Labels>,
    /// The bundle to use outside a canary period. `None` means the configured rules.
    accepted: Option<VerifiedBundle>,
    accepted_file: SavedFile,
    /// Usage under the accepted rules.
    baseline: Window,
    canary_period: Option<CanaryPeriod>,
    /// The signature of the most recently received bundle.
    received_signature: Bytes,
    /// Why the most recently received bundle failed, or empty if it didn't.
    failure: String,
    /// The signature of the bundle that was in its canary period when the previous run ended.
    interrupted_signature: Option<Vec<u8>>,
}

/// Actions for the caller of [`Bundles::step`].
#[derive(Debug, Default)]
pub(super) struct Step {
    /// Rules to activate.
    pub(super) rules: Option<LoadedRules>,
    /// The version of a failed bundle and the reason, to be reported in an alert.
    pub(super) failure: Option<(u64, String)>,
}

/// A bundle signed by a trusted key.
#[derive(Debug)]
struct VerifiedBundle {
    signed: SignedBundle,
    bundle: Bundle,
}

#[derive(Debug)]
struct CanaryPeriod {
    candidate: VerifiedBundle,
    remaining: Duration,
    window: Window,
}

impl Bundles {
    /// Creates the initial state, with no bundle loaded. Requires a Tokio runtime if labels come
    /// from Kubernetes.
    pub fn new(config: BundlesConfig) -> Self {
        Self {
            labels: labels::watch(&config),
            accepted: None,
            accepted_file: SavedFile::new(&config.directory, ACCEPTED_FILE),
            baseline: Window::default(),
            canary_period: None,
            received_signature: Bytes::new(),
            failure: String::new(),
            interrupted_signature: fs::read(config.directory.join(CANARY_MARKER_FILE)).ok(),
            config,
        }
    }

    /// Loads the bundle accepted by the previous run, if it exists and is still valid.
    pub fn start(&mut self, loader: &mut RuleLoader) -> Option<LoadedRules> {
        if !self.accepted_file.path().exists() {
            return None;
        }

        match self.load_saved(loader) {
            Ok(rules) => Some(rules),
            Err(error) => {
                error!(%error, "failed to load saved rule bundle, using the configured rules");
                None
            }
        }
    }

    /// Clears the canary marker to record that the bundle didn't crash the agent. Must also be
    /// called on clean shutdown.
    pub fn clear_canary_marker(config: &BundlesConfig) {
        set_canary_marker(config, None);
    }

    /// Returns the status for heartbeats.
    pub fn status(&self) -> BundleStatus {
        let active = self
            .canary_period
            .as_ref()
            .map(|canary_period| &canary_period.candidate)
            .or(self.accepted.as_ref());
        BundleStatus {
            labels: self.labels.borrow().clone(),
            version: active.map_or(0, |active| active.bundle.version),
            received: self.received_signature.clone(),
            in_canary_period: self.canary_period.is_some(),
            failure: self.failure.clone(),
        }
    }

    /// Records the `usage` since the last call, advancing any canary period. Then switches to the
    /// requested bundle if it is new.
    pub(super) fn step(
        &mut self,
        usage: Usage,
        request: Option<UseBundle>,
        loader: &mut RuleLoader,
    ) -> Step {
        self.accepted_file.retry();

        if let Err(exceeded) = self.measure(usage) {
            return self.fail(self.status().version, exceeded.to_string(), loader);
        }

        let Some(UseBundle {
            bundle,
            needs_canary_period,
        }) = request
        else {
            return Step::default();
        };

        // Bundles are identified by signature. An empty signature means the cluster requested the
        // configured rules.
        let signature = bundle
            .as_ref()
            .map(|signed| signed.signature.clone())
            .unwrap_or_default();
        let is_already_handled = signature == self.received_signature;
        // Postpone the canary period until there is a baseline to compare against.
        let needs_baseline = needs_canary_period && self.baseline.elapsed() < BASELINE_DURATION_MIN;
        if is_already_handled || needs_baseline {
            return Step::default();
        }

        self.received_signature = signature;
        self.failure.clear();

        // Reverting to the accepted bundle only requires canceling any canary period.
        if bundle.as_ref() == self.accepted.as_ref().map(|accepted| &accepted.signed) {
            return Step {
                rules: self.roll_back(loader),
                failure: None,
            };
        }

        match self.load(bundle.clone(), needs_canary_period, loader) {
            Ok(rules) => Step {
                rules: Some(rules),
                failure: None,
            },
            Err(error) => {
                // The version is only used in the alert, so fall back to 0 if it is unreadable.
                let version = bundle
                    .and_then(|signed| signed.open().ok())
                    .map_or(0, |(bundle, _)| bundle.version);
                self.fail(version, format!("{error:#}"), loader)
            }
        }
    }

    fn load_saved(&mut self, loader: &mut RuleLoader) -> anyhow::Result<LoadedRules> {
        let bytes = fs::read(self.accepted_file.path())?;
        let saved = self.verify(SignedBundle::decode(&*bytes)?)?;
        let rules = loader.load_bundle(&saved.bundle)?;
        self.received_signature = saved.signed.signature.clone();
        self.accepted = Some(saved);
        Ok(rules)
    }

    /// Adds `usage` to the current canary period, or to the baseline if there is none. Accepts the
    /// bundle once its canary period completes.
    fn measure(&mut self, usage: Usage) -> Result<(), LimitExceeded> {
        let Some(canary_period) = &mut self.canary_period else {
            self.baseline.add(usage);
            return Ok(());
        };
        canary_period.remaining = canary_period.remaining.saturating_sub(usage.elapsed);
        canary_period.window.add(usage);
        canary_period
            .window
            .check(&self.baseline, &canary_period.candidate.bundle)?;
        if let Some(canary_period) = self
            .canary_period
            .take_if(|canary_period| canary_period.remaining.is_zero())
        {
            self.baseline = canary_period.window;
            self.accept(Some(canary_period.candidate));
        }
        Ok(())
    }

    /// Loads a bundle and either accepts it immediately or starts its canary period. Loads the
    /// configured rules if `signed` is `None`.
    fn load(
        &mut self,
        signed: Option<SignedBundle>,
        needs_canary_period: bool,
        loader: &mut RuleLoader,
    ) -> anyhow::Result<LoadedRules> {
        let Some(signed) = signed else {
            let rules = loader.start()?;
            self.accept(None);
            return Ok(rules);
        };

        let candidate = self.verify(signed)?;
        for text in &candidate.bundle.selector {
            ensure!(
                Matcher::parse(text)?.matches_node_labels(&self.labels.borrow()),
                "the bundle is for nodes with {text}"
            );
        }

        let remaining = Duration::from_secs(candidate.bundle.canary_period_seconds);
        if !needs_canary_period || remaining.is_zero() {
            let rules = loader.load_bundle(&candidate.bundle)?;
            self.accept(Some(candidate));
            return Ok(rules);
        }

        // Don't retry a bundle that may have crashed the previous run.
        let signature = Some(&*candidate.signed.signature);
        ensure!(
            self.interrupted_signature.as_deref() != signature,
            "the agent crashed or was killed during the canary period"
        );
        set_canary_marker(&self.config, signature);

        let rules = loader.load_bundle(&candidate.bundle)?;
        info!(version = candidate.bundle.version, duration = ?remaining, "started canary period for rule bundle");
        self.canary_period = Some(CanaryPeriod {
            candidate,
            remaining,
            window: Window::default(),
        });
        Ok(rules)
    }

    fn verify(&self, signed: SignedBundle) -> anyhow::Result<VerifiedBundle> {
        let (bundle, key) = signed.open()?;
        ensure!(
            self.config.public_keys.contains(&key),
            "bundle signing key {key} is not in `rules.public_keys`"
        );
        Ok(VerifiedBundle { signed, bundle })
    }

    fn accept(&mut self, accepted: Option<VerifiedBundle>) {
        let bytes = accepted
            .as_ref()
            .map(|accepted| accepted.signed.encode_to_vec());
        self.accepted_file.save(bytes);
        Self::clear_canary_marker(&self.config);
        self.canary_period = None;
        self.accepted = accepted;
        info!(version = self.status().version, "accepted rule bundle");
    }

    fn fail(&mut self, version: u64, reason: String, loader: &mut RuleLoader) -> Step {
        self.failure.clone_from(&reason);
        Step {
            rules: self.roll_back(loader),
            failure: Some((version, reason)),
        }
    }

    /// Cancels the canary period and reloads the accepted rules. Returns `None` if no canary period
    /// is in progress or the rules fail to load.
    fn roll_back(&mut self, loader: &mut RuleLoader) -> Option<LoadedRules> {
        Self::clear_canary_marker(&self.config);
        self.canary_period.take()?;
        let rules = match &self.accepted {
            Some(accepted) => loader.load_bundle(&accepted.bundle),
            None => loader.start().map_err(anyhow::Error::from),
        };
        rules
            .inspect_err(
                |error| error!(%error, "failed to load the previous rules; restart the agent"),
            )
            .ok()
    }
}

/// Writes the canary marker, or clears it if `signature` is `None`. Errors are only logged, so
/// bundles keep working on a full disk.
fn set_canary_marker(config: &BundlesConfig, signature: Option<&[u8]>) {
    let path = config.directory.join(CANARY_MARKER_FILE);
    if let Err(error) = write_or_remove(&path, signature) {
        warn!(%error, path = %path.display(), "failed to update canary period marker");
    }
}
