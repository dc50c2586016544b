//! Monitors component health in rounds, one per second. Each round polls the components that don't
//! report their own health, such as the history, and raises alerts about sustained outages of any
//! member or agent component.

mod alerts;
mod join_tokens;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use metrics::counter;
use tiercel_alert::Alert;
use tiercel_config::pluralize;
use tiercel_health::{Check, CheckId, Component, LOSS_WARNING_DURATION, OnFailure, State};
use tiercel_history::History;
use tiercel_raft::{Cluster, Health};
use tiercel_rest::ON_HOLD_HINT;
use tiercel_state::{
    Admission, AgentState, Batch, Command, Item, Numbering, ReportedOutage, Sender, StoredAlert,
    UnixMillis,
};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use self::alerts::{Outages, Owner, Presence};
use crate::ingest::Parser;

const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// The history writer is considered stuck after this long without progress. Applying retention can
/// take several seconds.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(30);

/// A leader steps down after a component has been in a fatal state for this many rounds. One round
/// isn't enough, because actors briefly look stuck after the whole process is paused.
const FATAL_ROUNDS_MAX: u32 = 5;

/// Maximum number of senders to list in a warning.
const SENDERS_LISTED_MAX: usize = 3;

/// How long to warn about expired incidents. Long enough for every on-call shift to see the
/// warning.
const EXPIRY_WARNING_DURATION: Duration = Duration::from_secs(24 * 3_600);

const UNAVAILABLE_RECEIVER_REASON: &str =
    "the leader cannot use this receiver; see the leader's `config` component for the reason";

/// Monitors the components until `stop` is canceled. Must be called inside a tokio runtime.
pub fn start(cluster: Cluster, history: Arc<History>, parser: Parser, stop: CancellationToken) {
    let mut monitor = Monitor {
        cluster,
        history,
        parser,
        history_progress_at: None,
        fatal_rounds: 0,
        outages: Outages::default(),
        adopted_term: None,
    };

    tokio::spawn(async move {
        loop {
            monitor.run_round().await;
            let delay = tokio::time::sleep(ROUND_INTERVAL);
            if stop.run_until_cancelled(delay).await.is_none() {
                return;
            }
        }
    });
}

struct Monitor {
    cluster: Cluster,
    history: Arc<History>,
    parser: Parser,
    history_progress_at: Option<Instant>,
    fatal_rounds: u32,
    outages: Outages,
    /// The last term in which this member, as leader, took over the open outage incidents.
    adopted_term: Option<u64>,
}

impl Monitor {
    /// Updates this member's components, and tracks outages across all members and agents.
    async fn run_round(&mut self) {
        let health = self.cluster.health();

        counter!(
            description: "Panics that failed a single request, alert or other input.",
            "tiercel_aggregator_panics_total",
        )
        .increment(self.cluster.components().report_panics());
        self.update_hold();
        self.update_history();
        self.update_agents();
        if let Some(warning) = self
            .parser
            .config()
            .get()
            .http_input
            .custom_data
            .take_warning()
        {
            self.cluster
                .components()
                .warn(Check::Config, &warning, LOSS_WARNING_DURATION);
        }
        self.update_receivers(&health);
        join_tokens::update(&self.cluster);
        self.warn_about_dead_letters();
        self.warn_about_exhausted_quotas();

        self.track_outages(&health);
        self.report_outages().await;

        self.resign_if_stuck(&health).await;
    }

    fn track_outages(&mut self, health: &Health) {
        let now = self.cluster.now();
        let status = self.cluster.status();
        let by_member = health.all_checks(status.member_id).into_iter();
        let member_checks = by_member.flat_map(|(member_id, checks)| {
            std::iter::repeat(Owner::Member(member_id)).zip(checks.into_iter().cloned())
        });

        // A removed member counts as reporting no problems, which resolves its incidents.
        let is_silent = |id| {
            id != status.member_id
                && status.members.iter().any(|member| member.member_id == id)
                && health
                    .peers
                    .get(&id)
                    .is_none_or(|peer| peer.response.is_err())
        };

        self.cluster.read(|state| {
            let presence = |owner: &Owner| match owner {
                Owner::Member(Some(id)) if is_silent(*id) => Presence::Silent,
                Owner::Member(_) => Presence::Reporting,
                Owner::Agent(name) => match state.agents().get(name) {
                    Some(agent) if agent.state == AgentState::Connected => Presence::Reporting,
                    Some(_) => Presence::Silent,
                    None => Presence::Removed,
                },
            };
            let checks = member_checks.chain(alerts::agent_checks(state.agents()));
            self.outages.update(checks, presence, now);
        });
    }

    /// The leader raises all alerts, because a stuck member can't raise its own. If a commit fails,
    /// the alerts carry over to the next round.
    async fn report_outages(&mut self) {
        let Ok(term) = self.cluster.ensure_leader() else {
            return;
        };

        if self.adopted_term != Some(term) {
            if self.cluster.catch_up().await.is_err() {
                return;
            }
            self.cluster.read(|state| self.outages.adopt(state));
            self.adopted_term = Some(term);
        }

        let now = self.cluster.now();
        if !self.raise(self.route(self.outages.alerts(now))).await {
            return;
        }
        self.outages.mark_reported();

        // A silence or a time interval may have kept an earlier alert from its receivers.
        let lasting = self.route(self.outages.lasting_alerts(now)).into_iter();
        let unreported = self.cluster.read(|state| {
            lasting
                .filter_map(|alert| state.unreported(alert, now))
                .collect()
        });
        self.raise(unreported).await;
    }

    /// Steps down if a fatal problem persists. A broken leader can't send any notifications, even
    /// about its own failure.
    async fn resign_if_stuck(&mut self, health: &Health) {
        let is_fatal = |component: &Component| component.causes(OnFailure::StepDown);
        self.fatal_rounds = if health.components().iter().any(is_fatal) {
            self.fatal_rounds + 1
        } else {
            0
        };
        if self.fatal_rounds >= FATAL_ROUNDS_MAX {
            self.cluster.resign().await;
            self.fatal_rounds = 0;
        }
    }

    /// Updates the `agents` component, which is degraded while a host is unprotected and isn't just
    /// waiting for its agent to start.
    fn update_agents(&self) {
        let coverage = self.cluster.read(tiercel_state::State::coverage);
        let components = self.cluster.components();
        if coverage.unprotected() == 0 {
            return components.set(Check::Agents, State::Ok, "");
        }

        let awaited = match coverage.awaited {
            0 => String::new(),
            count => format!(", and waiting for {count} more"),
        };
        let reason = format!(
            "{} unprotected{awaited}; run `tiercelctl agents list` for the reasons, and remove \
             decommissioned hosts with `tiercelctl agents remove`",
            pluralize(coverage.unprotected(), "host")
        );
        components.set(Check::Agents, State::Degraded, &reason);
    }

    fn update_hold(&self) {
        let components = self.cluster.components();
        if !self.cluster.is_on_hold() {
            return components.retain(|id| !id.is(Check::Hold));
        }
        let reason =
            format!("the restored cluster sends nothing and refuses agents; {ON_HOLD_HINT}");
        components.set(Check::Hold, State::Failed, &reason);
    }

    fn update_history(&mut self) {
        let stats = self.history.stats();
        let components = self.cluster.components();
        if self.history_progress_at != stats.progress_at {
            self.history_progress_at = stats.progress_at;
            components.record_progress(Check::History, HISTORY_TIMEOUT);
        }
        match stats.write_error {
            Some(error) => components.set(Check::History, State::Failed, &error),
            None => components.set(Check::History, State::Ok, ""),
        }
    }

    /// Keeps one component for each configured receiver.
    fn update_receivers(&self, health: &Health) {
        let components = self.cluster.components();
        let receivers = &self.parser.config().get().receivers;

        // Only the leader sees delivery results, so only it knows which receivers work. Followers
        // copy the receivers' health from the leader, to display it and to preserve it across a
        // failover.
        let leader = self.cluster.status().leader;
        let leader_info =
            leader.and_then(|leader| health.peers.get(&leader)?.response.as_ref().ok());
        let leader_checks = leader_info.iter().flat_map(|info| &info.checks);
        for check in leader_checks.filter(|check| check.id.is(Check::Receiver)) {
            if check.state == State::Degraded {
                // This is a temporary warning, which must still expire after a failover.
                components.set(check.id.clone(), State::Ok, "");
                components.warn(check.id.clone(), &check.reason, ROUND_INTERVAL * 10);
            } else {
                components.overwrite(check.clone());
            }
        }

        components.retain(|id| !id.is(Check::Receiver) || receivers.contains(&id.subject));

        let is_leader = self.cluster.ensure_leader().is_ok();
        for receiver in receivers.names() {
            let check = Check::Receiver.of(receiver);
            components.add(check.clone());
            if is_leader && receivers.is_unavailable(receiver) {
                components.warn(check, UNAVAILABLE_RECEIVER_REASON, ROUND_INTERVAL * 5);
            }
        }
    }

    /// Warns about receivers with recent dead letters, so that a later success doesn't hide the
    /// lost notifications. The warning clears when the dead letters are resent or discarded.
    fn warn_about_dead_letters(&self) {
        if self.cluster.ensure_leader().is_err() {
            return;
        }

        let since = (SystemTime::from(self.cluster.now()) - LOSS_WARNING_DURATION).into();
        let receivers = &self.parser.config().get().receivers;
        let recent: BTreeSet<_> = self
            .cluster
            .read(|state| state.receivers_with_dead_letters(since).cloned().collect());

        // Each round renews the warning, so it expires five rounds after the dead letters are gone.
        for receiver in recent {
            let (check, reason) = dead_letter_warning(&receiver, receivers.contains(&receiver));
            self.cluster
                .components()
                .warn(check, &reason, ROUND_INTERVAL * 5);
        }
    }

    /// Warns about senders that have exhausted their finding or incident quota. Runs only on the
    /// leader, so that the cluster raises a single alert.
    fn warn_about_exhausted_quotas(&self) {
        if self.cluster.ensure_leader().is_err() {
            return;
        }

        let now = self.cluster.now();
        if let Some(reason) = self.cluster.read(|state| quota_warning(state, now)) {
            self.cluster
                .components()
                .warn(Check::Incidents, &reason, ROUND_INTERVAL * 5);
        }
    }

    fn route(&self, alerts: Vec<(Alert, ReportedOutage)>) -> Vec<StoredAlert> {
        let route = |(alert, outage)| {
            let mut stored = self.parser.parse_alert(&alert, Sender::cluster()).ok()?;
            stored.outage = Some(Box::new(outage));
            Some(stored)
        };
        alerts.into_iter().filter_map(route).collect()
    }

    /// Proposes outage alerts. They bypass the batcher, which may itself be the failed component.
    /// Returns false if they weren't committed and must be retried.
    async fn raise(&self, alerts: Vec<StoredAlert>) -> bool {
        if alerts.is_empty() {
            return true;
        }

        let batches = vec![Batch {
            numbering: Numbering::Direct,
            items: alerts.into_iter().map(Item::Alert).collect(),
        }];
        let admission = Admission {
            received_at: self.cluster.now(),
            policy: self.parser.config().get().policy,
            batches,
        };
        let result = self.cluster.propose(Command::Admit(admission)).await;
        if let Err(error) = &result {
            debug!(%error, "failed to raise component alerts, retrying");
        }
        result.is_ok()
    }
}

/// Returns the check that reports a receiver's dead letters, and its reason.
fn dead_letter_warning(receiver: &str, is_configured: bool) -> (CheckId, String) {
    let command = |verb| format!("`tiercelctl dead-letters {verb} --receiver {receiver}`");
    if is_configured {
        let reason = format!("has dead letters; resend them with {}", command("resend"));
        return (Check::Receiver.of(receiver), reason);
    }

    let reason = format!(
        "removed receiver `{receiver}` has dead letters, so its pages may still be open; review \
         them with {}, close any pages manually, and then run {}",
        command("list"),
        command("discard")
    );
    (Check::RemovedReceivers.into(), reason)
}

/// Returns a warning if any senders are over their finding quota, or if incidents recently expired
/// because their sender had too many open.
fn quota_warning(state: &tiercel_state::State, now: UnixMillis) -> Option<String> {
    let mut senders = state.overflowing_senders(now);
    let mut names: Vec<String> = senders
        .by_ref()
        .take(SENDERS_LISTED_MAX)
        .map(|sender| format!("{} {}", sender.kind.name(), sender.name))
        .collect();
    if senders.next().is_some() {
        names.push("others".to_owned());
    }

    if !names.is_empty() {
        return Some(format!(
            "too many findings from {}: additional findings are only counted, in an incident \
             named \"too many findings\"; review it, then silence or tune the noisy rule",
            names.join(", ")
        ));
    }

    let has_expired = now
        < state
            .last_incident_expired_at()?
            .plus(EXPIRY_WARNING_DURATION);
    has_expired.then(|| {
        "incidents expired before they were triaged, because their sender had too many open \
         incidents; list them with `tiercelctl incidents list --status expired`"
            .to_owned()
    })
}
