//! Keeps the states of those components current that cannot set them, and raises alerts about all components.

mod alerts;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tiercel_health::{Component, LOSS_SHOWN, State};
use tiercel_history::History;
use tiercel_raft::{Cluster, Health};
use tiercel_state::{Admission, Batch, Command, Item, Origin, Sender};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use self::alerts::{Outages, Owner};
use crate::ingest::Parser;

const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// The writer of the history may need seconds to apply the retention.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(30);

/// A leader that cannot serve resigns after this many rounds, and again after as many. After a pause of the whole process,
/// its actors only seem stuck.
const FATAL_ROUNDS_MAX: u32 = 5;

const HISTORY: &str = "history";

const UNAVAILABLE: &str = "the leader cannot use it; its component `config` has the reason";

/// Runs until `stop` is cancelled. Must be called inside a tokio runtime.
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
            if stop
                .run_until_cancelled(tokio::time::sleep(ROUND_INTERVAL))
                .await
                .is_none()
            {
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
    async fn round(&mut self) {
        let health = self.cluster.health();
        self.update_history();
        if let Some(warning) = self.parser.custom_data().take_warning() {
            self.cluster.components().warn(
                tiercel_aggregator_config::sync::COMPONENT,
                &warning,
                LOSS_SHOWN,
            );
        }
        self.update_receivers(&health);
        self.warn_of_dead_letters();
        let now = self.cluster.now();
        let of_agents = self
            .cluster
            .read(|state| self.outages.of_agents(state.agents(), now));
        let own = health
            .components_of_cluster(self.cluster.node())
            .into_iter();
        self.outages.update(
            own.map(|(node, component)| (Owner::Node(node), component.clone()))
                .chain(of_agents),
        );
        // The leader raises all alerts, because a member that is stuck cannot raise its own.
        match self.cluster.status().leader {
            Some(leader) if leader != self.cluster.node() => self.outages.forget_ended(),
            Some(_) if self.raise_alerts().await => self.outages.mark_reported(),
            Some(_) | None => {}
        }
        self.fatal_rounds = if health.components.iter().any(Component::is_fatal) {
            self.fatal_rounds + 1
        } else {
            0
        };
        if self.fatal_rounds >= FATAL_ROUNDS_MAX {
            // Otherwise nobody would be notified, not even of this.
            self.cluster.resign().await;
            self.fatal_rounds = 0;
        }
    }

    fn update_history(&mut self) {
        let stats = self.history.stats();
        let components = self.cluster.components();
        if std::mem::replace(&mut self.progress_at, stats.progress_at) != stats.progress_at {
            components.progress(HISTORY, HISTORY_TIMEOUT);
        }
        match stats.write_error {
            Some(error) => components.set(HISTORY, State::Failed, &error),
            None => components.set(HISTORY, State::Ok, ""),
        }
    }

    /// Only the leader sends. The others copy what it knows, so that they show the same and can continue as the leader.
    fn update_receivers(&self, health: &Health) {
        let components = self.cluster.components();
        let receivers = &self.parser.config().get().receivers;
        let leader = self
            .cluster
            .status()
            .leader
            .and_then(|leader| health.peers.get(&leader)?.response.as_ref().ok());
        let copied = leader
            .iter()
            .flat_map(|leader| &leader.components)
            .filter(|it| it.receiver().is_some());
        copied.for_each(|component| components.adopt(component.clone()));
        let names = receivers
            .iter()
            .map(|(name, _)| name)
            .chain(receivers.archives().map(|(name, _)| name));
        let names: BTreeSet<&str> = names.chain(receivers.unavailable()).collect();
        components.retain(|it| it.receiver().is_none_or(|name| names.contains(name)));
        let leads = self.cluster.leads().is_ok();
        for receiver in names {
            let name = Component::name_of_receiver(receiver);
            if leads && receivers.is_unavailable(receiver) {
                components.set(&name, State::Failed, UNAVAILABLE);
            } else if leads
                && health
                    .components
                    .iter()
                    .any(|it| it.name == name && it.reason == UNAVAILABLE)
            {
                components.set(&name, State::Ok, "");
            } else {
                components.add(&name);
            }
        }
    }

    /// The next success of a receiver must not hide that somebody was not notified. Sending them again ends the warning.
    fn warn_of_dead_letters(&self) {
        if self.cluster.leads().is_err() {
            return;
        }
        let (now, receivers) = (self.cluster.now(), &self.parser.config().get().receivers);
        let recent: BTreeSet<_> = self.cluster.read(|state| {
            let recent = state
                .dead_letter_times()
                .filter(|(_, at)| at.plus(LOSS_SHOWN) > now);
            recent.map(|(receiver, _)| receiver.clone()).collect()
        });
        for receiver in recent
            .iter()
            .filter(|receiver| receivers.get(receiver).is_some())
        {
            let command = format!("tiercelctl notifications resend --receiver {receiver}");
            let reason = format!("gave up notifications, which `{command}` sends again");
            self.cluster.components().warn(
                &Component::name_of_receiver(receiver),
                &reason,
                ROUND_INTERVAL * 5,
            );
        }
    }

    /// Proposes them without the batcher, which may be what has failed. Returns false to try again.
    async fn raise_alerts(&self) -> bool {
        let config = self.parser.config().get();
        let now = self.cluster.now();
        let alerts = self.outages.alerts(now).into_iter();
        let alerts =
            alerts.filter_map(|alert| self.parser.validate(&alert, Sender::cluster()).ok());
        let items: Vec<Item> = alerts.map(Item::Alert).collect();
        if items.is_empty() {
            return true;
        }
        let batches = vec![Batch {
            origin: Origin::Direct,
            items,
        }];
        let admission = Admission {
            received_at: now,
            policy: config.policy,
            batches,
        };
        let proposed = self.cluster.propose(Command::Admit(admission)).await;
        proposed
            .inspect_err(
                |error| debug!(%error, "failed to raise alerts about components, retrying"),
            )
            .is_ok()
    }
}
