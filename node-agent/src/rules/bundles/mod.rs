//! Rule bundles from the cluster: verifies them, runs their canary period, and keeps the last accepted one
//! on disk.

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
use super::saved_file::{SavedFile, store};
use super::usage::Usage;
use crate::config::BundlesConfig;

/// The file with the accepted bundle, a [`SignedBundle`].
const ACCEPTED_FILE: &str = "rule-bundle";

/// The file with the signature of the bundle in its canary period. If the file exists at the start, that bundle
/// may have crashed the agent.
const CANARY_PERIOD_FILE: &str = "rule-bundle-canary-period";

/// How long a new agent measures its usage before it starts a canary period.
const BASELINE_MIN: Duration = Duration::from_secs(5);

/// Decides which bundle is active.
#[derive(Debug)]
pub struct Bundles {
    config: BundlesConfig,
    labels: watch::Receiver<Labels>,
    /// The bundle that is active except during a canary period. `None` stands for the configured rules.
    accepted: Option<Verified>,
    accepted_file: SavedFile,
    /// The usage with the accepted rules.
    baseline: Window,
    canary_period: Option<CanaryPeriod>,
    /// The signature of the bundle that the cluster has sent last.
    received: Bytes,
    /// Why the bundle that was received last is not active; empty if it has not failed.
    failure: String,
    /// The signature of the bundle that was in its canary period when the previous run ended.
    interrupted: Option<Vec<u8>>,
}

/// What the caller of [`Bundles::step`] must do.
#[derive(Debug, Default)]
pub(super) struct Step {
    /// Rules to pass to detection.
    pub(super) rules: Option<LoadedRules>,
    /// The version of a bundle that has failed, and the reason, for an alert.
    pub(super) failure: Option<(u64, String)>,
}

/// A bundle that a trusted key has signed.
#[derive(Debug)]
struct Verified {
    signed: SignedBundle,
    bundle: Bundle,
}

#[derive(Debug)]
struct CanaryPeriod {
    candidate: Verified,
    remaining: Duration,
    window: Window,
}

impl Bundles {
    /// Creates the state without a bundle. Must be called inside a tokio runtime if labels are read
    /// from Kubernetes.
    pub fn new(config: BundlesConfig) -> Self {
        Self {
            labels: labels::watch(&config),
            accepted: None,
            accepted_file: SavedFile::new(&config.directory, ACCEPTED_FILE),
            baseline: Window::default(),
            canary_period: None,
            received: Bytes::new(),
            failure: String::new(),
            interrupted: fs::read(config.directory.join(CANARY_PERIOD_FILE)).ok(),
            config,
        }
    }

    /// Loads the bundle that the previous run has accepted, if there is one and it is still valid.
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

    /// Records that the bundle in its canary period, if there is one, has not crashed the agent. Must also be
    /// called at a clean shutdown.
    pub fn end_canary_period(config: &BundlesConfig) {
        record_canary_period(config, None);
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
            received: self.received.clone(),
            in_canary_period: self.canary_period.is_some(),
            failure: self.failure.clone(),
        }
    }

    /// Advances a running canary period by `usage`, which is the usage since the previous call. Then
    /// switches to the bundle that the cluster wants, if it is a new one.
    pub(super) fn step(
        &mut self,
        usage: Usage,
        wanted: Option<UseBundle>,
        loader: &mut RuleLoader,
    ) -> Step {
        self.accepted_file.retry();

        if let Err(exceeded) = self.measure(usage) {
            return self.fail(self.status().version, exceeded.to_string(), loader);
        }

        let Some(UseBundle {
            bundle,
            needs_canary_period,
        }) = wanted
        else {
            return Step::default();
        };

        // A bundle is identified by its signature. If `bundle` is `None`, the cluster wants the
        // configured rules, and the signature is empty.
        let signature = bundle
            .as_ref()
            .map(|signed| signed.signature.clone())
            .unwrap_or_default();
        let is_already_handled = signature == self.received;
        // A canary period is postponed until there is enough earlier usage to compare it with.
        let lacks_baseline = needs_canary_period && self.baseline.elapsed() < BASELINE_MIN;
        if is_already_handled || lacks_baseline {
            return Step::default();
        }

        self.received = signature;
        self.failure.clear();

        // If the cluster returns to the accepted bundle, only a running canary period has to end.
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
                // The version is only for the alert, and 0 if it cannot be read.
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
        self.received = saved.signed.signature.clone();
        self.accepted = Some(saved);
        Ok(rules)
    }

    /// Adds the usage to the canary period or, without a canary period, to the baseline. Accepts the bundle at the
    /// end of its canary period.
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

    /// Loads a bundle from the cluster, and either accepts it at once or starts its canary period. Without
    /// a bundle, loads the configured rules.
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
                Matcher::parse(text)?.selects(&self.labels.borrow()),
                "the bundle is for nodes with {text}"
            );
        }

        let remaining = Duration::from_secs(candidate.bundle.canary_period_seconds);
        if !needs_canary_period || remaining.is_zero() {
            let rules = loader.load_bundle(&candidate.bundle)?;
            self.accept(Some(candidate));
            return Ok(rules);
        }

        // The signature is stored in a file during the canary period. `interrupted` is what that file
        // contained when the agent started, so a bundle that crashes the agent is not tried again.
        let signature = Some(&*candidate.signed.signature);
        ensure!(
            self.interrupted.as_deref() != signature,
            "the agent has crashed or was killed during the canary period"
        );
        record_canary_period(&self.config, signature);

        let rules = loader.load_bundle(&candidate.bundle)?;
        info!(version = candidate.bundle.version, duration = ?remaining, "started canary period of rule bundle");
        self.canary_period = Some(CanaryPeriod {
            candidate,
            remaining,
            window: Window::default(),
        });
        Ok(rules)
    }

    fn verify(&self, signed: SignedBundle) -> anyhow::Result<Verified> {
        let (bundle, key) = signed.open()?;
        ensure!(
            self.config.public_keys.contains(&key),
            "the key {key} of the bundle is not in `rules.public_keys`"
        );
        Ok(Verified { signed, bundle })
    }

    fn accept(&mut self, accepted: Option<Verified>) {
        let bytes = accepted
            .as_ref()
            .map(|accepted| accepted.signed.encode_to_vec());
        self.accepted_file.save(bytes);
        Self::end_canary_period(&self.config);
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

    /// Ends the canary period, if there is one, and loads the accepted rules.
    fn roll_back(&mut self, loader: &mut RuleLoader) -> Option<LoadedRules> {
        Self::end_canary_period(&self.config);
        self.canary_period.take()?;
        let rules = match &self.accepted {
            Some(accepted) => loader.load_bundle(&accepted.bundle),
            None => loader.start().map_err(anyhow::Error::from),
        };
        rules
            .inspect_err(
                |error| error!(%error, "failed to load the previous rules: restart the agent"),
            )
            .ok()
    }
}

/// Records the signature of the bundle in its canary period, or that there is none. A failure is only logged, so
/// that bundles also work with a full disk.
fn record_canary_period(config: &BundlesConfig, signature: Option<&[u8]>) {
    let path = config.directory.join(CANARY_PERIOD_FILE);
    if let Err(error) = store(&path, signature) {
        warn!(%error, path = %path.display(), "failed to record the canary period of a rule bundle");
    }
}
