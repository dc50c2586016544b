//! Shared test fixtures: a fake cluster, alerts and a history.

use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use prost::Message as _;
use tiercel_aggregator_config::CurrentConfig;
use tiercel_alert::{Alert, Fingerprint, SpreadKey, Tactics};
use tiercel_config::{Document, Section};
use tiercel_health::{Check, CheckResult};
use tiercel_history::{History, Retention};
use tiercel_notify::Receivers;
use tiercel_proto::{AlertId, Generation, Lane, Sequence, SpoolId, v1};
use tiercel_raft::{
    BackupRecord, ClusterStatus, DiskSpace, Health, HealthReport, Member, MemberStatus, Operation,
    OperationError, Outcome, ProposeError, Role,
};
use tiercel_rest::MemberTest;
use tiercel_state::{
    Admission, AgentState, AlertOutcome, Author, Backlog, Batch, Command, Counters, Item,
    LastError, Numbering, Policy, Record, Reply, Sender, SenderKind, State, StoredAlert, Target,
    UnixMillis, UserAction, UserActionError,
};

use crate::{
    ClusterView, Operations, ReplicatedCounters, StoreAlerts, TestNotification, TestReceiver,
};

/// The fake cluster's fixed time, about 30 seconds after the first alerts in the history.
pub const NOW: UnixMillis = UnixMillis(1_795_430_034_000);

/// Tests a receiver from the fake cluster's only running member.
impl TestReceiver for CurrentConfig {
    fn test<'a>(&'a self, test: &'a TestNotification) -> BoxFuture<'a, Vec<MemberTest>> {
        Box::pin(async { vec![test.send(&self.get(), "aggregator-1").await] })
    }
}

/// A cluster with canned responses that tests can change.
#[derive(Debug)]
pub struct FakeCluster {
    pub status: Mutex<ClusterStatus>,
    pub counters: Mutex<ReplicatedCounters>,
    pub health: Mutex<Health>,
    /// The alerts submitted to the cluster.
    pub stored_alerts: Mutex<Vec<Alert>>,
    pub agent_requests: Mutex<Vec<v1::agent_request::Kind>>,
    /// Error to return for submitted alerts and other operations.
    pub error: Mutex<Option<ProposeError>>,
    /// The state that user actions are applied to.
    pub state: Mutex<State>,
}

impl FakeCluster {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            status: Mutex::new(status()),
            counters: Mutex::new(replicated_counters()),
            health: Mutex::new(health()),
            stored_alerts: Mutex::default(),
            agent_requests: Mutex::default(),
            error: Mutex::default(),
            state: Mutex::default(),
        })
    }

    /// Adds the alerts from [`records`] to the state as a single batch from agent `web-1`.
    pub fn admit(&self, count: u64) {
        let AlertId {
            spool,
            generation,
            lane,
            sequence: first,
        } = alert_id(1);
        let numbering = Numbering::Spool {
            node: "web-1".into(),
            spool,
            generation,
            lane,
            first,
            previous_time_nanos: None,
        };
        let items = records(count)
            .into_iter()
            .map(|record| Item::Alert(record.alert))
            .collect();

        // The policy values are arbitrary. The batch arrives at the first record's timestamp.
        let policy = Policy {
            dedup_window_ms: 300_000,
            rule_rate_per_minute: 9,
            rule_burst: 9,
            summary_interval_ms: 1_000,
        };
        let admission = Admission {
            received_at: UnixMillis(1_795_430_000_001),
            policy,
            batches: vec![Batch { numbering, items }],
        };
        self.state.lock().unwrap().apply(Command::Admit(admission));
    }
}

impl FakeCluster {
    /// Adds a failed check.
    pub fn fail_check(&self, check: Check, reason: &str) {
        let result = CheckResult {
            id: check.into(),
            state: tiercel_health::State::Failed,
            reason: reason.to_owned(),
            since_ms: NOW.0,
        };
        self.health.lock().unwrap().checks.push(result);
    }
}

impl ClusterView for FakeCluster {
    fn status(&self) -> ClusterStatus {
        self.status.lock().unwrap().clone()
    }

    fn replicated_counters(&self) -> ReplicatedCounters {
        self.counters.lock().unwrap().clone()
    }

    fn health(&self) -> Health {
        self.health.lock().unwrap().clone()
    }

    fn quarantine_reason(&self) -> Option<String> {
        self.health.lock().unwrap().quarantine.clone()
    }

    fn now(&self) -> UnixMillis {
        NOW
    }

    fn wall_time(&self) -> UnixMillis {
        tiercel_raft::wall_clock()
    }

    fn read(&self, read_state: &mut dyn FnMut(&State)) {
        read_state(&self.state.lock().unwrap());
    }

    fn apply_user_action(
        &self,
        author: Author,
        action: UserAction,
    ) -> BoxFuture<'_, Result<Result<(), UserActionError>, ProposeError>> {
        Box::pin(async move {
            let error = self.error.lock().unwrap().clone();
            error.map_or(Ok(()), Err)?;
            let reply = self
                .state
                .lock()
                .unwrap()
                .apply(Command::UserAction {
                    at: NOW,
                    author,
                    action,
                })
                .reply;
            let Reply::UserAction(result) = reply else {
                panic!("{reply}")
            };
            Ok(result)
        })
    }
}

impl Operations for FakeCluster {
    /// Echoes the operation and its author in the outcome's message.
    fn operate(
        &self,
        author: Author,
        operation: Operation,
    ) -> BoxFuture<'_, Result<Outcome, OperationError>> {
        let error = self.error.lock().unwrap().clone();
        let outcome = Outcome {
            message: format!("{author}: {operation:?}"),
            member_id: None,
            token: None,
        };
        Box::pin(async move { error.map_or(Ok(outcome), |error| Err(error.into())) })
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<u64, OperationError>> {
        Box::pin(std::future::ready(Ok(41)))
    }

    fn backup(&self) -> BoxFuture<'_, Result<Vec<u8>, OperationError>> {
        Box::pin(std::future::ready(Ok(b"backup".to_vec())))
    }

    fn check_health(&self) -> BoxFuture<'_, HealthReport> {
        let (members, voters, warnings) = Default::default();
        Box::pin(std::future::ready(HealthReport {
            reported_by: 1,
            members,
            voters,
            quorum: 1,
            warnings,
        }))
    }

    fn measure_wall_time(&self) -> BoxFuture<'_, UnixMillis> {
        Box::pin(std::future::ready(self.wall_time()))
    }

    fn catch_up(&self) -> BoxFuture<'_, Result<(), OperationError>> {
        let error = self.error.lock().unwrap().clone();
        Box::pin(std::future::ready(
            error.map_or(Ok(()), |error| Err(error.into())),
        ))
    }
}

/// No agents are connected. The aggregator's own tests query agents over real connections.
impl crate::QueryAgents for FakeCluster {
    fn query(
        &self,
        _: Vec<String>,
        request: v1::agent_request::Kind,
        _: std::time::Duration,
    ) -> BoxFuture<'_, std::collections::BTreeMap<String, tiercel_proto::v1::agent_response::Kind>>
    {
        self.agent_requests.lock().unwrap().push(request);
        Box::pin(std::future::ready(Default::default()))
    }
}

impl StoreAlerts for FakeCluster {
    fn store(&self, alerts: Vec<StoredAlert>) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            let error = self.error.lock().unwrap().clone();
            error.map_or(Ok(()), Err)?;
            self.stored_alerts
                .lock()
                .unwrap()
                .extend(alerts.iter().map(|alert| alert.decode().unwrap()));
            Ok(())
        })
    }
}

fn status() -> ClusterStatus {
    let member = |member_id: u64| MemberStatus {
        member_id,
        member: Member::at(
            format!("10.0.0.{member_id}:5051"),
            format!("10.0.0.{member_id}:5050"),
        ),
        is_voter: member_id < 3,
        match_index: (member_id == 2).then_some(40),
    };
    ClusterStatus {
        member_id: 1,
        cluster_id: Some(uuid::Uuid::from_u128(7)),
        role: Role::Leader,
        term: 3,
        leader: Some(1),
        last_log_index: Some(42),
        applied_index: Some(41),
        snapshot_index: None,
        purged_index: None,
        last_quorum_contact_ms: Some(250),
        lag: tiercel_raft::Lag::UpToDate(std::time::Duration::ZERO),
        members: vec![member(1), member(2), member(3)],
        joining: Vec::new(),
    }
}

/// Returns the health of a ready member. The numbers are arbitrary.
pub fn health() -> Health {
    let now = UnixMillis(1_795_430_034_000);
    Health {
        disk: Some(DiskSpace {
            free_bytes: 60,
            total_bytes: 100,
        }),
        log_bytes: 7,
        quarantine: None,
        backups: Some(BackupRecord {
            interval_ms: 3_600_000,
            succeeded_at: Some(now),
            failure: None,
        }),
        peers: std::collections::BTreeMap::new(),
        checks: vec![CheckResult::healthy(Check::Config.into(), 0)],
    }
}

/// Returns self-consistent sample counters. The outcomes add up to the 10 accepted alerts, and the
/// 4 notifications consist of 3 delivered and 1 pending. The timestamps are arbitrary.
fn replicated_counters() -> ReplicatedCounters {
    let counters = Counters {
        accepted: 10,
        retransmitted: 2,
        notified: 4,
        duplicates: 3,
        rate_limited: 2,
        no_route: 1,
        dropped: [("spool full".into(), 5)].into(),
        notifications: 4,
        delivered: 3,
        ..Counters::default()
    };
    let backlog = Backlog {
        receiver: "audit".into(),
        pending: 1,
        sending: 0,
        oldest_at: UnixMillis(1_795_430_000_500),
        next_attempt_at: Some(NOW),
    };
    ReplicatedCounters {
        as_of: UnixMillis(1_795_430_034_000),
        counters,
        backlogs: vec![backlog],
        last_errors: [(
            "audit".into(),
            LastError {
                at: UnixMillis(1_795_430_001_000),
                error: "disk full".into(),
                retry_requested_at: None,
            },
        )]
        .into(),
        agents: vec![(AgentState::Offline, 2)],
        coverage: tiercel_state::Coverage {
            protected: 0,
            awaited: 0,
            expected: 2,
        },
        ..ReplicatedCounters::default()
    }
}

/// An alert in Falco's JSON format; `number` makes it unique.
pub fn falco_json(number: u64, hostname: &str) -> String {
    let time = format!("2026-11-23T10:33:{:02}.419063181Z", number % 60);
    format!(
        r#"{{"hostname":"{hostname}","output":"10:33:53.419063181: Warning Sensitive file opened (file=/etc/shadow number={number})","output_fields":{{"fd.name":"/etc/shadow","k8s.ns.name":"shop","k8s.pod.name":"web-{number}","proc.pid":{number}}},"priority":"Warning","rule":"Read sensitive file","source":"syscall","tags":["T1555","host"],"time":"{time}"}}"#
    )
}

/// Returns a sender for the named agent.
pub fn agent(name: &str) -> Sender {
    Sender {
        kind: SenderKind::Agent,
        name: name.into(),
    }
}

/// Returns records for alerts 1 to `count`. They all come from agent `web-1`, have the fingerprint
/// `feed`, belong to alert 1's incident, and were sent to the `audit` receiver. Alert `n` arrived
/// `n` milliseconds after 2026-11-23T10:33:20Z.
pub fn records(count: u64) -> Vec<Record> {
    let record = |number| {
        let alert = Alert::from_falco_json(&falco_json(number, "web-1")).unwrap();
        let identity = alert.identity("agent", "web-1");
        Record {
            id: alert_id(number),
            number,
            received_at: UnixMillis(1_795_430_000_000 + number),
            alert: StoredAlert {
                rule: alert.rule.clone(),
                priority: alert.priority,
                hostname: alert.hostname.clone(),
                sender: agent("web-1"),
                resource: identity.resource,
                pod: format!("web-{number}").into(),
                origin: identity.origin,
                incident_group: identity.incident_group,
                tactics: Tactics::default(),
                is_recovery: false,
                outage: None,
                time_nanos: alert.time.0,
                fingerprint: Fingerprint(0xfeed),
                spread_key: SpreadKey(0xfeed),
                repeat_key: None,
                targets: Arc::from([Target::ungrouped("audit")]),
                muted_by: None,
                response: None,
                exec: None,
                inhibitions: Arc::from([]),
                body: v1::Alert::from(&alert).encode_to_vec().into(),
                processes: Vec::new().into(),
            },
            outcome: AlertOutcome::Notified {
                receivers: Arc::from(["audit".into()]),
            },
            seen: 1,
            incident: Some(alert_id(1)),
        }
    };
    (1..=count).map(record).collect()
}

pub fn alert_id(number: u64) -> AlertId {
    AlertId {
        spool: SpoolId([0xab; 16]),
        generation: Generation(1),
        lane: Lane::Important,
        sequence: Sequence(number),
    }
}

/// Creates a history with alerts 1 to `count` in a temporary directory.
pub fn history(count: u64) -> (tempfile::TempDir, Arc<History>) {
    let directory = tempfile::tempdir().unwrap();
    let forever = Retention {
        age_max: std::time::Duration::MAX,
        bytes_max: u64::MAX,
    };
    let history = Arc::new(History::open(directory.path(), forever).unwrap());
    tiercel_state::AlertSink::record(&*history, 1, records(count));
    assert!(tiercel_state::AlertSink::flush(&*history));
    (directory, history)
}

/// Builds receivers from a YAML configuration snippet.
pub fn receivers(text: &str) -> Receivers {
    let mut document = Document::parse("receivers.yaml", text, "RECEIVERS__", []);
    let entries: Vec<Section> = document.read(&document.root()).unwrap();
    let (receivers, _) = tiercel_notify::build(
        &mut document,
        &entries,
        None,
        &tiercel_notify::CustomFields::default(),
    );
    document.finish(Some(receivers)).unwrap()
}

/// Returns the value of a series, such as `name{label="value"}`, in Prometheus text output.
///
/// # Panics
///
/// Panics if the series is missing or its value is not an integer.
#[track_caller]
pub fn metric_value(metrics: &str, series: &str) -> u64 {
    let value = metrics
        .lines()
        .find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok());
    let Some(value) = value else {
        panic!("{series} not found in:\n{metrics}");
    };
    value
}
