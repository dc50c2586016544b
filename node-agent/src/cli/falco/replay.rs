//! Replays a capture file or audit log. Unlike the daemon, a replay waits for slow outputs and
//! exits at the end of its input.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use jiff::tz::TimeZone;
use tiercel_agent::config::{Config, DropAction, DropPolicy};
use tiercel_agent::detect::Statistics;
use tiercel_agent::kubernetes_audit::AuditFile;
use tiercel_agent::outputs::Outputs;
use tiercel_agent::scap;
use tiercel_agent::self_protection::privileges;
use tiercel_agent_host::clock::now;
use tiercel_agent_host::{internal_alert, seccomp};
use tiercel_alert::{Alert, InternalRule, Priority, Timestamp, TokenBucket};
use tiercel_detection::{Engine, OutputContext, RuleSet};
use tracing::{error, info, warn};

/// How long to wait for the outputs to flush queued alerts before exiting.
const FINISH_TIMEOUT: Duration = Duration::from_secs(30);

/// Interval between simulated drops, in event time.
const DROP_INTERVAL_NS: u64 = 1_000_000_000;

/// Replays the capture file and then the audit log. Returns the statistics and whether the run
/// completed. With `simulate_drops`, a simulated event drop can abort the run.
pub(super) fn run(
    config: &Config,
    rules: RuleSet,
    capture_file: Option<&Path>,
    simulate_drops: bool,
) -> anyhow::Result<(Statistics, bool)> {
    if config.kubernetes_audit.webhook.is_some() {
        warn!("the k8saudit webhook has no effect when replaying a capture file");
    }
    privileges::restrict(config)?;

    let hostname = config.node_name.as_str().into();
    let context = OutputContext {
        time_format: config.time_format,
        ..OutputContext::new(hostname, TimeZone::system())
    };
    let mut replay = Replay {
        engine: Engine::new(rules, context.clone()),
        context,
        outputs: Outputs::start(&config.outputs)?,
        statistics: Statistics::default(),
        deadline: config.time_limit.map(|limit| Instant::now() + limit),
        drops: simulate_drops.then(|| SimulatedDrops::new(&config.capture.event_drops)),
        must_exit: false,
    };
    seccomp::restrict(config.spawns_processes());

    let result = replay.evaluate(capture_file, config.kubernetes_audit.file.as_deref());

    if !replay.outputs.finish(Instant::now() + FINISH_TIMEOUT) {
        error!("timed out flushing alerts to the outputs");
    }
    if let Some(drops) = replay.drops.filter(|drops| drops.occurrences > 0) {
        eprintln!("event drop detected: {} occurrences", drops.occurrences);
        eprintln!("num times actions taken: {}", drops.actions_taken);
    }
    result.map(|()| (replay.statistics, !replay.must_exit))
}

struct Replay {
    engine: Engine,
    context: OutputContext,
    outputs: Outputs,
    statistics: Statistics,
    deadline: Option<Instant>,
    drops: Option<SimulatedDrops>,
    must_exit: bool,
}

impl Replay {
    fn evaluate(
        &mut self,
        capture_file: Option<&Path>,
        audit_log: Option<&Path>,
    ) -> anyhow::Result<()> {
        if let Some(path) = capture_file {
            self.replay_capture_file(path)?;
        }
        if let Some(path) = audit_log {
            self.replay_audit_log(path)?;
        }
        Ok(())
    }

    fn replay_capture_file(&mut self, path: &Path) -> anyhow::Result<()> {
        info!("Replaying capture file: {}", path.display());
        let (_, mut records) = scap::read(path, self.engine.rules())
            .with_context(|| format!("Unable to open capture file {}", path.display()))?;
        while self.should_continue()
            && let Some((time, event)) = records.next().transpose()?
        {
            let mut alerts = Vec::new();
            if let Some(event) = &event {
                self.engine.evaluate(event, &mut alerts);
            }
            self.send(alerts);

            let actions = self.drops.as_mut().map(|drops| drops.due_actions(time));
            for action in actions.unwrap_or_default() {
                self.take_action(action, time);
            }
        }
        Ok(())
    }

    fn replay_audit_log(&mut self, path: &Path) -> anyhow::Result<()> {
        let mut file =
            AuditFile::open(path).with_context(|| format!("failed to open {}", path.display()))?;
        while self.should_continue()
            && let Some(event) = file.next_event().context("failed to read the audit log")?
        {
            let mut alerts = Vec::new();
            self.engine.evaluate_audit_event(&event, now(), &mut alerts);
            self.send(alerts);
        }
        Ok(())
    }

    fn should_continue(&self) -> bool {
        !self.must_exit
            && self
                .deadline
                .is_none_or(|deadline| Instant::now() < deadline)
    }

    fn send(&mut self, alerts: Vec<Alert>) {
        for alert in alerts {
            self.statistics.count(&alert);
            self.outputs.send(alert);
        }
    }

    fn take_action(&mut self, action: DropAction, time: Timestamp) {
        let rule = InternalRule::ReplayedEventDrop;
        let message = format!("{rule}. 1 system calls dropped in last second.");
        match action {
            DropAction::Ignore => {}
            DropAction::Log => warn!("{message}"),
            DropAction::Alert => {
                let fields = vec![internal_alert::text("n_drops", "1")];
                self.outputs.send(internal_alert::alert(
                    &self.context,
                    rule,
                    Priority::Debug,
                    &message,
                    fields,
                    time,
                ));
            }
            DropAction::Exit => {
                error!("{message}");
                error!("Exiting.");
                self.must_exit = true;
            }
        }
    }
}

/// Implements `syscall_event_drops.simulate_drops`, which simulates one dropped event per second of
/// the capture.
struct SimulatedDrops {
    actions: Vec<DropAction>,
    rate_limit: TokenBucket,
    last_ns: Option<u64>,
    occurrences: u64,
    actions_taken: u64,
}

impl SimulatedDrops {
    fn new(policy: &DropPolicy) -> Self {
        let rate_limit = TokenBucket::new(policy.rate, policy.max_burst);
        Self {
            actions: policy.actions.clone(),
            rate_limit,
            last_ns: None,
            occurrences: 0,
            actions_taken: 0,
        }
    }

    /// Simulates a drop if a second has passed since the last one. Returns the actions to take,
    /// unless they are rate-limited.
    fn due_actions(&mut self, time: Timestamp) -> Vec<DropAction> {
        let last_ns = *self.last_ns.get_or_insert(time.0);
        if time.0.saturating_sub(last_ns) <= DROP_INTERVAL_NS {
            return Vec::new();
        }
        self.last_ns = Some(time.0);
        self.occurrences += 1;
        if !self.rate_limit.take(time) {
            return Vec::new();
        }
        self.actions_taken += 1;
        self.actions.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simulated_drop_actions_are_rate_limited() {
        let mut drops = SimulatedDrops::new(&DropPolicy {
            rate: 0.25,
            max_burst: 2.0,
            ..DropPolicy::default()
        });
        let second = |number: u64| Timestamp((1_000 + number) * DROP_INTERVAL_NS + number);
        let due: Vec<_> = (0..20)
            .filter(|number| !drops.due_actions(second(*number)).is_empty())
            .collect();
        assert_eq!(due, [1, 2, 5, 9, 13, 17]);
        assert_eq!((drops.occurrences, drops.actions_taken), (19, 6));
    }
}
