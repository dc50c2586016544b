//! A hostile agent, which has a valid certificate and tries to tamper with the cluster's data about
//! other agents. This module also checks that no attack succeeds.
//!
//! The attacker knows the IDs of all stored alerts. It sends no alerts about Kubernetes workloads,
//! because any node can legitimately add to a workload's incidents.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use tiercel_aggregator::ingest::Parser;
use tiercel_alert::{Alert, FieldValue, Text};
use tiercel_proto::{AlertId, Generation, Lane, Sequence, SpoolId, v1};
use tiercel_raft::{PROPOSE_TIMEOUT, ProposalForwarding as _};
use tiercel_state::{
    Admission, Agent, AgentChange, Batch, BatchReply, COMPONENT_STATE_FIELD, Command, Incident,
    Item, Numbering, Record, Reply, State,
};

use super::agent::{heartbeat_report, random_alert, update_agent};
use super::invariant_checker::InvariantChecker;
use super::lan::Lan;
use super::member::POLICY;
use super::spool::{StreamId, alert_item, batch_message, skipped_item};
use super::up_to;

/// The name in the hostile agent's certificate.
pub(super) const NAME: &str = "mallory";

/// The maximum interval between attacks.
const INTERVAL_MS_MAX: u64 = 1_200;

/// The number of new spool IDs in a flood. This exceeds the per-agent spool limit.
const FLOOD_SPOOLS: usize = 140;

pub(super) struct HostileAgent {
    pub(super) lan: Lan,
    pub(super) checker: InvariantChecker,
    pub(super) parser: Arc<Parser>,
}

/// The part of the state that belongs to honest agents.
struct HonestState {
    agents: Vec<(Text, Agent)>,
    incidents: Vec<Arc<Incident>>,
    /// The reply to a probe batch on each honest stream, which reveals the stream's expected
    /// sequence number.
    probe_replies: Vec<BatchReply>,
}

impl HostileAgent {
    /// Attacks until `busy_until`.
    pub(super) async fn run(self, busy_until: Instant) {
        while Instant::now() < busy_until {
            tokio::time::sleep(up_to(INTERVAL_MS_MAX)).await;
            let latest = self.checker.latest_honest_records();
            let Some(victim) = latest.choose(&mut rand::rng()) else {
                continue;
            };

            // The width of each range is the weight of its attack.
            match rand::random_range(0..12) {
                0..5 => self.submit("hostile IDs", vec![spoofed_batch(victim)]),
                5..7 => self.submit("hostile hostname", vec![own_batch(imitate(victim))]),
                7..9 => self.submit("hostile recovery", vec![own_batch(fake_recovery(victim))]),
                9 => self.submit("hostile spool flood", flood()),
                _ => self.report_as(victim),
            }
        }
    }

    /// Sends batches to the leader, and counts the attack if it reached the state machine.
    fn submit(&self, attack: &'static str, messages: Vec<v1::Batch>) {
        let Some(leader) = self.lan.leader() else {
            return;
        };
        let parse = |message| self.parser.parse_batch(&NAME.into(), message).unwrap();
        let batches = messages.into_iter().map(parse).collect();

        let checker = self.checker.clone();
        actix::spawn(async move {
            let admitted = tokio::time::timeout(PROPOSE_TIMEOUT, leader.submitter.admit(batches));
            if let Ok(Ok(_)) = admitted.await {
                checker.count(attack);
            }
        });
    }

    /// Sends a goodbye, or a heartbeat with the victim's boot ID and addresses.
    fn report_as(&self, victim: &Record) {
        let change = if rand::random() {
            AgentChange::Heartbeat(heartbeat_report(&victim.alert.hostname))
        } else {
            AgentChange::Stopped(tiercel_state::StopCause::Unspecified)
        };
        update_agent(&self.lan, NAME.into(), change);
        self.checker.count("hostile heartbeat or goodbye");
    }
}

/// Returns a batch with the victim's spool ID, usually claiming the next ID in the victim's stream.
fn spoofed_batch(victim: &Record) -> v1::Batch {
    let rng = &mut rand::rng();
    let mut stream = stream_id(victim.id);
    let mut first = victim.id.sequence.plus(1);
    match rng.random_range(0..6) {
        0 => first = Sequence(rng.random_range(1..=first.0 + 2)),
        1 => {
            stream.generation = Generation(stream.generation.0 + rng.random_range(0..30));
            stream.lane = *Lane::ALL.choose(rng).unwrap();
            first = Sequence::FIRST;
        }
        _ => {}
    }

    // A skipped range would make the victim's next alerts look like retransmissions.
    let item = if rng.random() {
        alert_item(&imitate(victim))
    } else {
        skipped_item(1_000, "over_quota")
    };
    batch_message(stream, first, vec![item])
}

/// Returns an alert with the same hostname, rule and timestamp as the victim's.
fn imitate(victim: &Record) -> Alert {
    let original = victim.alert.decode().unwrap();
    let mut alert = Alert {
        rule: original.rule,
        ..random_alert(&original.hostname, 0, original.time.0)
    };
    alert.fields.retain(|(name, _)| !name.starts_with("k8s."));
    alert
}

/// Returns an alert that mimics the cluster's report that a component has recovered.
fn fake_recovery(victim: &Record) -> Alert {
    let mut alert = imitate(victim);
    let state = FieldValue::Text("ok".into());
    alert.fields.push((COMPONENT_STATE_FIELD.into(), state));
    alert
}

fn own_batch(alert: Alert) -> v1::Batch {
    batch_message(new_stream(), Sequence::FIRST, vec![alert_item(&alert)])
}

fn flood() -> Vec<v1::Batch> {
    let batch = || {
        batch_message(
            new_stream(),
            Sequence::FIRST,
            vec![skipped_item(1, "corrupt")],
        )
    };
    std::iter::repeat_with(batch).take(FLOOD_SPOOLS).collect()
}

fn new_stream() -> StreamId {
    StreamId {
        spool: SpoolId::random(),
        generation: Generation(1),
        lane: Lane::Critical,
    }
}

pub(super) fn stream_id(id: AlertId) -> StreamId {
    StreamId {
        spool: id.spool,
        generation: id.generation,
        lane: id.lane,
    }
}

/// Returns whether everything in the command comes from the hostile agent.
pub(super) fn is_hostile(command: &Command) -> bool {
    if let Command::UpdateAgents(agent_updates) = command {
        return agent_updates
            .updates
            .iter()
            .all(|update| *update.agent == *NAME);
    }
    let Command::Admit(admission) = command else {
        return false;
    };
    admission
        .batches
        .iter()
        .all(|batch| match &batch.numbering {
            Numbering::Spool { node, .. } => **node == *NAME,
            Numbering::Direct | Numbering::Activity => false,
        })
}

/// Describes what a hostile command changed about honest agents, ignoring changes caused by the
/// passage of time. `owners` maps each honest stream to its agent.
pub(super) fn find_change(
    mut before: State,
    after: &State,
    owners: &BTreeMap<StreamId, Text>,
) -> Option<&'static str> {
    before.apply(Command::Tick { at: after.now() });
    let expected = HonestState::new(before, owners);
    let actual = HonestState::new(after.clone(), owners);

    if actual.probe_replies != expected.probe_replies {
        Some("sequence numbers")
    } else if actual.agents != expected.agents {
        Some("agent list entry")
    } else if actual.incidents != expected.incidents {
        Some("incidents")
    } else {
        None
    }
}

impl HonestState {
    fn new(mut state: State, owners: &BTreeMap<StreamId, Text>) -> Self {
        let agents = state.agents().iter().filter(|(name, _)| ***name != *NAME);
        let agents = agents
            .map(|(name, agent)| (name.clone(), agent.clone()))
            .collect();
        let incidents = state
            .incidents()
            .filter(|incident| *incident.sender.name != *NAME || *incident.origin.host != *NAME)
            .cloned()
            .collect();

        let probes = owners.iter().map(|(stream, owner)| probe(*stream, owner));
        let command = Command::Admit(Admission {
            received_at: state.now(),
            policy: POLICY,
            batches: probes.collect(),
        });
        let Reply::Admitted(probe_replies) = state.apply(command).reply else {
            unreachable!("`Admit` always returns `Admitted`");
        };

        Self {
            agents,
            incidents,
            probe_replies,
        }
    }
}

/// Returns a batch whose sequence number is far beyond the end of the stream.
fn probe(stream: StreamId, owner: &Text) -> Batch {
    let numbering = Numbering::Spool {
        node: owner.clone(),
        spool: stream.spool,
        generation: stream.generation,
        lane: stream.lane,
        first: Sequence(1 << 60),
        previous_time_nanos: None,
    };
    let item = Item::Invalid {
        reason: "probe".into(),
    };
    Batch {
        numbering,
        items: vec![item],
    }
}
