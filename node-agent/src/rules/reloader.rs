//! Reloads the rules on SIGHUP, when their files change, and when a bundle or pulled rules arrive.
//! Reports each change.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use actix::{Message, Recipient};
use tiercel_agent_host::clock::now;
use tiercel_agent_host::internal_alert::{self, number, text};
use tiercel_agent_host::memory::trim_heap;
use tiercel_agent_host::metrics::{counter, counter_with, gauge};
use tiercel_agent_host::ticker;
use tiercel_agent_uplink::BundleExchange;
use tiercel_alert::{FieldValue, InternalRule, Priority, Text};
use tiercel_detection::OutputContext;
use tokio::signal::unix::Signal;
use tokio::sync::watch;
use tracing::{debug, error, info};

use super::bundles::{Bundles, Step};
use super::express::ExpressLane;
use super::files::{LoadedRules, PulledRules, expanded_paths};
use super::inventory::RuleChanges;
use super::loader::{Outcome, RuleLoader};
use super::state::SharedRulesStatus;
use super::watch::RuleWatch;
use crate::config::ConfigSource;
use crate::messages::InternalAlert;

/// How often to check for changed files or a new bundle, and to enforce the limits of a bundle's
/// canary period. This roughly bounds how long a bad rule can cause an alert flood.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of errors in one alert. All errors are logged.
const ERRORS_IN_ALERT_MAX: usize = 5;

/// Timeout for [`TakeRuleWriter`] requests, since an attacker could keep the self-protection actor
/// busy.
const WRITER_TIMEOUT: Duration = Duration::from_secs(2);

/// Replaces the detection actor's rules.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct ReplaceRules(pub Box<LoadedRules>);

/// Queries which process last modified a rule file, if any did since the previous query. Also
/// replaces the set of watched paths.
#[derive(Debug, Message)]
#[rtype(result = "Option<RuleWriter>")]
pub struct TakeRuleWriter(pub Vec<PathBuf>);

/// A process that modified a rule file.
#[derive(Debug)]
pub struct RuleWriter {
    /// A description of the process for the alert message.
    pub description: String,
    pub fields: Vec<(Text, FieldValue)>,
}

/// Applies rule updates and reports them through alerts, logs and metrics.
#[derive(Debug)]
pub struct Reloader {
    /// Reread on SIGHUP.
    pub config_source: Box<dyn ConfigSource>,
    /// The rule loader, which must already have performed the initial load.
    pub loader: RuleLoader,
    /// Bundle state and the cluster connection, if the agent accepts bundles.
    pub bundles: Option<(Bundles, BundleExchange)>,
    /// The rules from registries. The channel is closed when no more rules will be pulled.
    pub pulled: watch::Receiver<PulledRules>,
    /// Watches the rule files. Must be started before the initial load so that no change is missed.
    pub watch: RuleWatch,
    pub context: OutputContext,
    /// Updated after each load.
    pub shared_status: SharedRulesStatus,
    /// Sends new rules to the detection actor.
    pub detect: Recipient<ReplaceRules>,
    /// Sends alerts to the detection actor.
    pub alerts: Recipient<InternalAlert>,
    /// Sends bundle rules to the detection actor, ahead of any queued events.
    pub express: ExpressLane,
    /// Tracks which processes modify rule files. `None` if self-protection isn't running.
    pub self_protection: Option<Recipient<TakeRuleWriter>>,
}

impl Reloader {
    /// Reports the initial load, then listens for SIGHUP and, if configured, file changes.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub async fn start(mut self, hangup: Signal) -> anyhow::Result<()> {
        // Initialize the counters to zero so that the first failure shows up as an increase.
        for result in ["loaded", "failed"] {
            count_reload(result, 0);
        }

        let writer = self.take_writer().await;
        let is_complete = self.loader.status().active_errors.is_empty();
        let consequence = if is_complete {
            "Using the last valid rule files."
        } else {
            "Some rules were not loaded."
        };
        self.report_errors(InternalRule::RulesLoadFailed, consequence)
            .await;
        self.report_load("start", writer).await;

        // Reading and compiling rules blocks, so the reloader has its own thread.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()?;
        std::thread::Builder::new()
            .name("rules".to_owned())
            .spawn(move || runtime.block_on(self.run(hangup)))?;
        Ok(())
    }

    /// Waits for reload triggers: bundles, pulled rules, SIGHUP and file changes.
    async fn run(mut self, mut hangup: Signal) {
        let ticks = ticker::every(CHECK_INTERVAL);
        ticks.notify_one();
        loop {
            let is_watching = self.loader.config().watch && !self.loader.config().files.is_empty();
            tokio::select! {
                () = ticks.notified(), if is_watching || self.bundles.is_some() => {
                    if self.bundles.is_some() {
                        self.update_bundle().await;
                    }
                }
                Ok(()) = self.pulled.changed() => self.use_pulled().await,
                Some(()) = hangup.recv() => {
                    self.reload_settings().await;
                    self.reload("SIGHUP").await;
                }
                () = tokio::time::sleep(RuleWatch::INTERVAL), if is_watching && self.watch.is_settling() => {}
                else => return,
            }

            self.loader.retry_saving_mark();
            if is_watching && self.watch.take_change(Instant::now()) {
                if !self.loader.config().settings_files.is_empty() {
                    self.reload_settings().await;
                }
                self.reload("files changed").await;
            }
        }
    }

    /// Rereads the configuration and applies its rule settings to the next reload.
    async fn reload_settings(&mut self) {
        match self.config_source.reload() {
            Ok(Some(config)) if config != *self.loader.config() => {
                self.watch = RuleWatch::new(&config);
                self.loader.set_config(config);
            }
            Ok(_) => {}
            Err(error) => {
                let reason = format!("{error:#}");
                error!(
                    reason,
                    "invalid configuration; keeping the previous one, but the agent will fail to \
                     restart"
                );
                count_reload("failed", 1);
                let fields = vec![number("errors", 1_u64), text("reason", &reason)];
                self.alert(
                    InternalRule::RulesReloadFailed,
                    Priority::Critical,
                    "The previous configuration is still active.",
                    fields,
                )
                .await;
            }
        }
    }

    async fn reload(&mut self, trigger: &'static str) {
        let writer = self.take_writer().await;
        let outcome = self.loader.reload();
        self.apply(outcome, trigger, writer).await;
    }

    async fn use_pulled(&mut self) {
        let pulled = self.pulled.borrow_and_update().clone();
        let outcome = self.loader.use_pulled(pulled);
        self.apply(outcome, "pull", None).await;
    }

    /// Sends reloaded rules to the detection actor and reports the outcome.
    async fn apply(&mut self, outcome: Outcome, trigger: &'static str, writer: Option<RuleWriter>) {
        match outcome {
            Outcome::Unchanged => debug!(trigger, "rule files have not changed"),
            Outcome::Loaded(loaded) => {
                if let Err(error) = self.detect.send(ReplaceRules(loaded)).await {
                    return error!(%error, "failed to send new rules to detection");
                }
                count_reload("loaded", 1);
                self.report_load(trigger, writer).await;
                self.report_errors(
                    InternalRule::RulesLoadFailed,
                    "Some rules are missing or outdated.",
                )
                .await;
            }
            Outcome::Failed => {
                count_reload("failed", 1);
                self.report_errors(
                    InternalRule::RulesReloadFailed,
                    "The previous rules are still active.",
                )
                .await;
            }
        }

        self.shared_status.replace(self.loader.status());
        trim_heap();
    }

    /// Advances the canary period and applies the bundle requested by the cluster.
    async fn update_bundle(&mut self) {
        let Some(usage) = self.express.take_usage().await else {
            return;
        };
        let Some((bundles, uplink)) = &mut self.bundles else {
            return;
        };

        let Step { rules, failure } = bundles.step(usage, uplink.requested(), &mut self.loader);
        let status = bundles.status();

        // Replace the rules before reporting the status, so that a heartbeat never pairs the new
        // bundle version with the old rules.
        let is_replaced = match rules {
            Some(rules) => self.express.replace_rules(rules).await,
            None => false,
        };
        publish_bundle_metrics(status.version, failure.is_some());
        uplink.report(status);

        if is_replaced {
            count_reload("loaded", 1);
            self.report_load("bundle", None).await;
            // Errors are only possible after reverting from a bundle to the configured files.
            self.report_errors(
                InternalRule::RulesLoadFailed,
                "The agent has no bundle and is relying on its configured rule files.",
            )
            .await;

            // Release the memory used for loading, which the allocator would otherwise retain.
            trim_heap();
        }

        if let Some((version, reason)) = failure {
            error!(
                version,
                reason, "rule bundle failed, using the previous rules"
            );
            let message = format!("Version {version}: {reason}. The previous rules are active.");
            let fields = vec![number("bundle", version), text("reason", &reason)];
            self.alert(
                InternalRule::RuleBundleFailed,
                Priority::Critical,
                &message,
                fields,
            )
            .await;
        }
    }

    async fn take_writer(&self) -> Option<RuleWriter> {
        let paths = expanded_paths(self.loader.config());
        self.self_protection
            .as_ref()?
            .send(TakeRuleWriter(paths))
            .timeout(WRITER_TIMEOUT)
            .await
            .ok()?
    }

    /// Reports any errors in the rule files.
    async fn report_errors(&self, alert_rule: InternalRule, consequence: &str) {
        let errors: Vec<&str> = self
            .loader
            .status()
            .errors
            .values()
            .flatten()
            .map(String::as_str)
            .collect();
        if errors.is_empty() {
            return;
        }

        for error in &errors {
            error!(error, consequence, "failed to load rules");
        }
        let reason = errors[..errors.len().min(ERRORS_IN_ALERT_MAX)].join("; ");
        let fields = vec![
            number("errors", errors.len() as u64),
            text("reason", &reason),
        ];
        self.alert(alert_rule, Priority::Critical, consequence, fields)
            .await;
    }

    /// Reports and saves the newly activated rules. `writer` is the process that modified the
    /// files, if known.
    async fn report_load(&mut self, trigger: &'static str, writer: Option<RuleWriter>) {
        let status = self.loader.status();
        self.shared_status.replace(status);
        info!(
            trigger,
            enabled = status.enabled,
            files = status.files.len(),
            "loaded rules"
        );
        if status.enabled == 0 {
            error!("no rules are enabled; nothing will be detected");
        }

        if status.rules_without_plugin > 0 || self.loader.config().options.plugins_missing {
            let message = "Some rules cannot match because they need a plugin that is not built in or not \
                 loaded. See the agent log for details.";
            self.alert(
                InternalRule::PluginNotSupported,
                Priority::Error,
                message,
                vec![number("rules", status.rules_without_plugin as u64)],
            )
            .await;
        }

        if let Some(changes) = self.loader.take_changes() {
            self.report_changes(&changes, trigger, writer).await;
        }

        self.loader.save();
    }

    /// Updates the rule change metrics and sends an alert.
    async fn report_changes(
        &self,
        changes: &RuleChanges,
        trigger: &'static str,
        writer: Option<RuleWriter>,
    ) {
        let mut message = format!("Rules: {}.", changes.summary());
        let mut fields = changes.fields();
        fields.push(text("trigger", trigger));
        if let Some(writer) = writer {
            message = format!("{message} Last modified by {}.", writer.description);
            fields.extend(writer.fields);
        }
        self.alert(
            InternalRule::RulesChanged,
            changes.priority(),
            &message,
            fields,
        )
        .await;
    }

    async fn alert(
        &self,
        rule: InternalRule,
        priority: Priority,
        message: &str,
        fields: Vec<(Text, FieldValue)>,
    ) {
        let alert = internal_alert::alert(
            &self.context,
            rule,
            priority,
            &format!("{rule}. {message}"),
            fields,
            now(),
        );
        if let Err(error) = self.alerts.send(InternalAlert(Box::new(alert))).await {
            error!(%error, %rule, "failed to send an alert to detection");
        }
    }
}

fn publish_bundle_metrics(version: u64, has_failed: bool) {
    gauge(
        "tiercel_agent_rule_bundle_version",
        "Version of the active rule bundle; 0 for the configured rules.",
    )
    .set(version as f64);
    counter(
        "tiercel_agent_rule_bundle_failures_total",
        "Rule bundles that were rejected or rolled back.",
    )
    .increment(has_failed.into());
}

fn count_reload(result: &'static str, count: u64) {
    let labels = [("result", result)];
    counter_with(
        "tiercel_agent_rule_reloads_total",
        "Reloads of changed rules, by result.",
        &labels,
    )
    .increment(count);
}
