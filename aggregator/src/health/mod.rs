//! Updates the states of components that do not report on their own, such as the history, and
//! raises alerts about all components.

mod alerts;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use tiercel_health::{Component, LOSS_SHOWN, State};
use tiercel_history::History;
use tiercel_raft::{Cluster, Health};
use tiercel_state::{
    Admission, Agent, AgentState, Batch, Command, Item, Numbering, Sender, UnixMillis,
};
use tiercel_tls::Role;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use self::alerts::{Outages, Owner};
use crate::ingest::{Parser, REVOCATION_COMPONENT};

const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// The writer of the history counts as stuck after this time without progress. It may need seconds
/// to apply the retention.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(30);

/// A leader resigns when one of its components has been in a fatal state for this many rounds. One
/// round is not enough: after a pause of the whole process, its actors only seem to be stuck.
const FATAL_ROUNDS_MAX: u32 = 5;

const AGENTS: &str = "agents";
const HISTORY: &str = "history";
const INCIDENTS: &str = "incidents";

/// A warning names at most this many senders.
const SENDERS_NAMED_MAX: usize = 3;

/// How long the expiry of incidents is a warning: until the people of every shift have seen it.
const EXPIRY_SHOWN: Duration = Duration::from_secs(24 * 3_600);

const UNAVAILABLE: &str = "the leader cannot use it; its component `config` has the reason";

/// Monitors the components until `stop` is cancelled. Must be called inside a tokio runtime.
pub fn start(cluster: Cluster, history: Arc<History>, parser: Parser, stop: CancellationToken) {
    let mut monitor = Monitor {
        cluster,
        history,
        parser,
        progress_at: None,
        fatal_rounds: 0,
        outages: Outages::default(),
    };

    tokio::spawn(async move {
        loop {
            monitor.round().await;
            let pause = tokio::time::sleep(ROUND_INTERVAL);
            if stop.run_until_cancelled(pause).await.is_none() {
                return;
            }
        }
    });
}

struct Monitor {
    cluster: Cluster,
    history: Arc<History>,
    parser: Parser,
    progress_at: Option<Instant>,
    fatal_rounds: u32,
    outages: Outages,
}

impl Monitor {
    /// Updates the components of this node, and tracks the outages of all members and agents.
    async fn round(&mut self) {
        let health = self.cluster.health();

        // Update the components for the history, for the configuration (which shows warnings about
        // custom fields), and for the receivers.
        self.update_history();
        self.update_agents();
        if let Some(warning) = self.parser.custom_data().take_warning() {
            self.cluster.components().warn(
                tiercel_aggregator_config::sync::COMPONENT,
                &warning,
                LOSS_SHOWN,
            );
        }
        self.update_receivers(&health);
        self.warn_of_dead_letters();
        self.warn_of_exhausted_shares();

        let now = self.cluster.now();
        let of_agents = self
            .cluster
            .read(|state| self.outages.of_agents(state.agents(), now));
        let of_members = health
            .components_of_cluster(self.cluster.node())
            .into_iter()
            .map(|(node, component)| (Owner::Node(node), component.clone()));
        self.outages.update(of_members.chain(of_agents));

        // The leader raises all alerts, because a member that is stuck cannot raise its own. A
        // follower only drops the outages that have ended. Without a leader, or if the alerts were
        // not committed, the outages stay for the next round.
        match self.cluster.status().leader {
            Some(leader) if leader != self.cluster.node() => self.outages.forget_ended(),
            Some(_) if self.raise_alerts().await => self.outages.mark_reported(),
            Some(_) | None => {}
        }

        self.resign_if_stuck(&health).await;
    }

    /// Gives up the leadership if a fatal problem persists. A leader that cannot work would notify
    /// no receiver, not even about its own problem.
    async fn resign_if_stuck(&mut self, health: &Health) {
        self.fatal_rounds = if health.components.iter().any(Component::is_fatal) {
            self.fatal_rounds + 1
        } else {
            0
        };
        if self.fatal_rounds >= FATAL_ROUNDS_MAX {
            self.cluster.resign().await;
            self.fatal_rounds = 0;
        }
    }

    /// Updates the component `agents`, which is degraded while any agent is offline or rejected.
    /// Agents that are rejected because they were revoked do not count.
    fn update_agents(&self) {
        let mut offline = 0;
        let mut rejected = 0;
        self.cluster.read(|state| {
            for (name, agent) in state.agents().iter() {
                offline += usize::from(agent.state == AgentState::Offline);
                rejected += usize::from(
                    agent.state == AgentState::Rejected && !is_revoked(state, name, agent),
                );
            }
        });

        let components = self.cluster.components();
        if offline + rejected == 0 {
            return components.set(AGENTS, State::Ok, "");
        }
        let reason = format!(
            "{offline} offline and {rejected} rejected; `tiercelctl agents list` shows them, and `tiercelctl agents \
             remove` removes those that are gone for good"
        );
        components.set(AGENTS, State::Degraded, &reason);
    }

    fn update_history(&mut self) {
        self.history.set_time(self.cluster.expiry_time());

        let stats = self.history.stats();
        let components = self.cluster.components();
        if self.progress_at != stats.progress_at {
            self.progress_at = stats.progress_at;
            components.progress(HISTORY, HISTORY_TIMEOUT);
        }
        match stats.write_error {
            Some(error) => components.set(HISTORY, State::Failed, &error),
            None => components.set(HISTORY, State::Ok, ""),
        }
    }

    /// Keeps one component for each configured receiver.
    fn update_receivers(&self, health: &Health) {
        let components = self.cluster.components();
        let receivers = &self.parser.config().get().receivers;

        // Only the leader sends notifications, so only it knows which receivers work. The other
        // members copy these states, to show them and to have them after a failover.
        let leader = self.cluster.status().leader;
        let leader_info =
            leader.and_then(|leader| health.peers.get(&leader)?.response.as_ref().ok());
        for component in leader_info.iter().flat_map(|info| &info.components) {
            if component.receiver().is_some() {
                components.adopt(component.clone());
            }
        }

        let names: BTreeSet<&str> = receivers
            .iter()
            .map(|(name, _)| name)
            .chain(receivers.archives().map(|(name, _)| name))
            .chain(receivers.unavailable())
            .collect();
        components.retain(|component| component.receiver().is_none_or(|name| names.contains(name)));

        // Add missing components. The leader also marks the receivers that it cannot use as
        // failed, and clears that mark when they become usable.
        let leads = self.cluster.leads().is_ok();
        for receiver in names {
            let name = Component::name_of_receiver(receiver);
            let was_unavailable = health
                .components
                .iter()
                .any(|component| component.name == name && component.reason == UNAVAILABLE);
            if leads && receivers.is_unavailable(receiver) {
                components.set(&name, State::Failed, UNAVAILABLE);
            } else if leads && was_unavailable {
                components.set(&name, State::Ok, "");
            } else {
                components.add(&name);
            }
        }
    }

    /// Warns about receivers with recent dead letters, so that a later success does not hide the
    /// lost notifications. The warning ends when the dead letters are resent or discarded.
    fn warn_of_dead_letters(&self) {
        if self.cluster.leads().is_err() {
            return;
        }

        let since = (SystemTime::from(self.cluster.now()) - LOSS_SHOWN).into();
        let receivers = &self.parser.config().get().receivers;
        let recent: BTreeSet<_> = self
            .cluster
            .read(|state| state.receivers_with_dead_letters(since).cloned().collect());

        // Each round renews the warning, so it ends five rounds after the dead letters are gone.
        for receiver in recent
            .iter()
            .filter(|receiver| receivers.get(receiver).is_some())
        {
            let command = format!("tiercelctl dead-letters resend --receiver {receiver}");
            let reason = format!("has dead letters, which `{command}` sends again");
            self.cluster.components().warn(
                &Component::name_of_receiver(receiver),
                &reason,
                ROUND_INTERVAL * 5,
            );
        }
    }

    /// Warns of senders that have used up their share of the incidents. Only the leader does, so
    /// that the cluster raises one alert about it.
    fn warn_of_exhausted_shares(&self) {
        if self.cluster.leads().is_err() {
            return;
        }

        let now = self.cluster.now();
        if let Some(reason) = self.cluster.read(|state| describe_shares(state, now)) {
            self.cluster
                .components()
                .warn(INCIDENTS, &reason, ROUND_INTERVAL * 5);
        }
    }

    /// Proposes the alerts about outages that are due. They bypass the batcher, which may be the
    /// component that has failed. Returns false if they were not committed and must be retried.
    async fn raise_alerts(&self) -> bool {
        let config = self.parser.config().get();
        let now = self.cluster.now();
        let items: Vec<Item> = self
            .outages
            .alerts(now)
            .into_iter()
            .filter_map(|alert| self.parser.validate(&alert, Sender::cluster()).ok())
            .map(Item::Alert)
            .collect();
        if items.is_empty() {
            return true;
        }

        let batches = vec![Batch {
            numbering: Numbering::Direct,
            items,
        }];
        let admission = Admission {
            received_at: now,
            policy: config.policy,
            batches,
        };
        let proposed = self.cluster.propose(Command::Admit(admission)).await;
        if let Err(error) = &proposed {
            debug!(%error, "failed to raise alerts about components, retrying");
        }
        proposed.is_ok()
    }
}

/// Returns whether a rejected agent was rejected because of a revocation, or was revoked afterwards. An
/// older revocation says nothing, because it stays in the state when the agent joins again.
fn is_revoked(state: &tiercel_state::State, name: &str, agent: &Agent) -> bool {
    let mut components = agent.report.components.iter();
    let revocation = state.revocations().get(Role::Agent, name);

    components.any(|component| component.name == REVOCATION_COMPONENT)
        || revocation.is_some_and(|revocation| revocation.at >= agent.last_heartbeat_at)
}

/// Says which senders have no room for further findings, or that incidents have expired for room.
fn describe_shares(state: &tiercel_state::State, now: UnixMillis) -> Option<String> {
    let mut senders = state.overflowing_senders(now);
    let mut names: Vec<String> = senders
        .by_ref()
        .take(SENDERS_NAMED_MAX)
        .map(|sender| format!("{} {}", sender.kind.name(), sender.name))
        .collect();
    if senders.next().is_some() {
        names.push("others".to_owned());
    }

    if !names.is_empty() {
        return Some(format!(
            "too many findings from {}: further ones are only counted, in an incident named \
             \"too many findings\"; look at it, and silence or tune the noisy rule",
            names.join(", ")
        ));
    }

    let has_expired = now < state.last_expiry_at()?.plus(EXPIRY_SHOWN);
    has_expired.then(|| {
        "incidents have expired without a decision, because their sender had too many open ones; \
         `tiercelctl incidents list --status expired` shows them"
            .to_owned()
    })
}
