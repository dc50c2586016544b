//! The view of the cluster used by the API and metrics.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use tiercel_alert::Text;
use tiercel_raft::{Cluster, ClusterStatus, Health, ProposeError};
use tiercel_state::{
    AgentState, ArchiveProgress, Author, Backlog, Counters, Coverage, IncidentStatus, LastError,
    SilenceState, State, StoredAlert, UnixMillis, UserAction, UserActionError,
};

/// One member's view of the cluster. Reads are local and never wait for other members.
pub trait ClusterView: Send + Sync + 'static {
    /// Returns the status of this member and its cluster.
    fn status(&self) -> ClusterStatus;

    /// Returns the replicated counters as of the last applied entry.
    fn replicated_counters(&self) -> ReplicatedCounters;

    /// Returns the health of this member's disk, certificate and peers.
    fn health(&self) -> Health;

    /// Returns why this member is quarantined, or `None` if it isn't. Called on every request.
    fn quarantine_reason(&self) -> Option<String>;

    /// Returns the cluster time, for use in Raft commands and for comparisons with replicated
    /// timestamps. Must not be called from within [`Self::read`].
    fn now(&self) -> UnixMillis;

    /// Returns the wall-clock time according to a majority of members, which may differ from
    /// cluster time.
    fn wall_time(&self) -> UnixMillis;

    /// Reads the replicated state. This blocks log entries from being applied, so `read_state` must
    /// be fast.
    fn read(&self, read_state: &mut dyn FnMut(&State));

    /// Commits a user action. The outer result reports whether it was committed, and the inner
    /// result whether the state machine accepted it.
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
    /// The difference between the counter totals and the sums of their parts. Anything but 0 is a
    /// bug.
    pub imbalance: u64,
    /// Pending notifications per receiver.
    pub backlogs: Vec<Backlog>,
    /// Number of silences in each state.
    pub silences: Vec<(SilenceState, usize)>,
    /// Number of incidents with each status.
    pub incidents: Vec<(IncidentStatus, usize)>,
    /// Number of alerts waiting to be included in a notification, counted once per receiver.
    pub waiting_alerts: u64,
    /// Number of dead letters.
    pub dead_letters: usize,
    /// Number of agents in each state.
    pub agents: Vec<(AgentState, usize)>,
    pub coverage: Coverage,
    /// Number of heartbeats from agents that aren't tracked because the agent limit was reached.
    pub agent_limit_exceeded: u64,
    /// Each receiver's most recent error, if any.
    pub last_errors: BTreeMap<Text, LastError>,
    pub archives: BTreeMap<Text, ArchiveProgress>,
}

impl ReplicatedCounters {
    fn from_state(state: &State, now: UnixMillis) -> Self {
        let silences = SilenceState::ALL.map(|silence_state| {
            let matching = state
                .silences()
                .filter(|silence| silence.state(now) == silence_state);
            (silence_state, matching.count())
        });
        let agents = AgentState::ALL.map(|agent_state| {
            let matching = state
                .agents()
                .iter()
                .filter(|(_, agent)| agent.state == agent_state);
            (agent_state, matching.count())
        });

        Self {
            as_of: state.now(),
            counters: state.counters().clone(),
            imbalance: state.imbalance(),
            backlogs: state.backlogs(),
            silences: silences.into(),
            incidents: state.incidents_by_status().into(),
            waiting_alerts: state.waiting_len(),
            dead_letters: state.dead_letter_count(),
            agents: agents.into(),
            coverage: state.coverage(),
            agent_limit_exceeded: state.agents().limit_exceeded_count(),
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
        self.read(|state| ReplicatedCounters::from_state(state, now))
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

/// Stores alerts for senders that have no spool of their own.
pub trait StoreAlerts: Send + Sync + 'static {
    /// Completes once a quorum has stored all the alerts. Dropping the future doesn't cancel the
    /// write.
    fn store(&self, alerts: Vec<StoredAlert>) -> BoxFuture<'_, Result<(), ProposeError>>;
}
