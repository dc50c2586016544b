//! The cluster, as the API and the metrics read it.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use tiercel_alert::Text;
use tiercel_raft::{Cluster, ClusterStatus, Health, ProposeError};
use tiercel_state::{
    AgentState, ArchiveProgress, Author, Backlog, Counters, IncidentStatus, LastError,
    SilenceState, State, StoredAlert, UnixMillis, UserAction, UserActionError,
};

/// The cluster from the view of one node. Reads are local and never wait for other members.
pub trait ClusterView: Send + Sync + 'static {
    /// Returns the status of this node and its cluster.
    fn status(&self) -> ClusterStatus;

    /// Returns the replicated counters as of the last applied entry.
    fn replicated_counters(&self) -> ReplicatedCounters;

    /// Returns the health of this node: its disk, certificate and peers.
    fn health(&self) -> Health;

    /// Returns the reason if this node is quarantined. Called for each request.
    fn quarantine_reason(&self) -> Option<String>;

    /// Returns the cluster's time, for commands and comparisons. Must not be called within
    /// [`Self::read`].
    fn now(&self) -> UnixMillis;

    /// Returns the time that the wall clocks of a majority of the members show, even if the
    /// cluster's time differs from it.
    fn wall_time(&self) -> UnixMillis;

    /// Reads the replicated state. No entry is applied meanwhile, so `read_state` must be fast.
    fn read(&self, read_state: &mut dyn FnMut(&State));

    /// Commits an action of a user.
    fn apply_user_action(
        &self,
        author: Author,
        action: UserAction,
    ) -> BoxFuture<'_, Result<Result<(), UserActionError>, ProposeError>>;
}

/// Counters and sizes of the replicated state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicatedCounters {
    /// Time of the last applied command.
    pub as_of: UnixMillis,
    pub counters: Counters,
    /// The difference between totals and the sums of their parts. Anything but 0 is a bug.
    pub imbalance: u64,
    /// Pending notifications of each receiver.
    pub backlogs: Vec<Backlog>,
    /// Number of silences in each state.
    pub silences: Vec<(SilenceState, usize)>,
    /// Number of incidents with each status.
    pub incidents: Vec<(IncidentStatus, usize)>,
    /// Number of pairs of alert and receiver that wait for a notification.
    pub waiting: u64,
    /// Number of dead letters.
    pub dead_letters: usize,
    /// Number of agents in each state.
    pub agents: Vec<(AgentState, usize)>,
    /// Heartbeats of agents that are not listed because the limit is reached.
    pub agent_limit_exceeded: u64,
    /// Last error of each receiver that has had one.
    pub last_errors: BTreeMap<Text, LastError>,
    pub archives: BTreeMap<Text, ArchiveProgress>,
}

impl ReplicatedCounters {
    fn of(state: &State, now: UnixMillis) -> Self {
        let silences = SilenceState::ALL.map(|wanted| {
            let matching = state
                .silences()
                .filter(|silence| silence.state(now) == wanted);
            (wanted, matching.count())
        });
        let agents = AgentState::ALL.map(|wanted| {
            let matching = state
                .agents()
                .iter()
                .filter(|(_, agent)| agent.state == wanted);
            (wanted, matching.count())
        });

        Self {
            as_of: state.now(),
            counters: state.counters().clone(),
            imbalance: state.imbalance(),
            backlogs: state.backlogs(),
            silences: silences.into(),
            incidents: state.incidents_by_status().into(),
            waiting: state.waiting_len(),
            dead_letters: state.dead_letters_len(),
            agents: agents.into(),
            agent_limit_exceeded: state.agents().rejected(),
            last_errors: state.last_errors().clone(),
            archives: state
                .archives()
                .iter()
                .map(|(name, progress)| (name.clone(), *progress))
                .collect(),
        }
    }
}

impl ClusterView for Cluster {
    fn status(&self) -> ClusterStatus {
        self.status()
    }

    fn replicated_counters(&self) -> ReplicatedCounters {
        let now = self.now();
        self.read(|state| ReplicatedCounters::of(state, now))
    }

    fn now(&self) -> UnixMillis {
        self.now()
    }

    fn wall_time(&self) -> UnixMillis {
        self.wall_time()
    }

    fn read(&self, read_state: &mut dyn FnMut(&State)) {
        self.read(read_state);
    }

    fn apply_user_action(
        &self,
        author: Author,
        action: UserAction,
    ) -> BoxFuture<'_, Result<Result<(), UserActionError>, ProposeError>> {
        Box::pin(self.apply_user_action(author, action))
    }

    fn health(&self) -> Health {
        self.health()
    }

    fn quarantine_reason(&self) -> Option<String> {
        self.quarantine_reason().map(str::to_owned)
    }
}

/// Stores alerts of senders without a spool.
pub trait StoreAlerts: Send + Sync + 'static {
    /// Returns when a quorum has stored all alerts. They are stored even if the caller stops
    /// waiting.
    fn store(&self, alerts: Vec<StoredAlert>) -> BoxFuture<'_, Result<(), ProposeError>>;
}
