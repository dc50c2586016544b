//! An agent with a valid certificate that tries to change what the cluster knows about other agents,
//! and the check that it changes nothing.
//!
//! It knows the IDs of all stored alerts. Its alerts stay out of Kubernetes workloads, whose incidents
//! belong to all nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use rand::Rng as _;
use rand::seq::IndexedRandom as _;
use tiercel_aggregator::ingest::Parser;
use tiercel_alert::{Alert, FieldValue, Text};
use tiercel_proto::{AlertId, Generation, Lane, Sequence, SpoolId, v1};
use tiercel_raft::{PROPOSE_TIMEOUT, ProposalForwarding as _};
use tiercel_state::{
    Admission, Agent, AgentChange, Batch, BatchReply, COMPONENT_STATE_FIELD, Command, Incident,
    Item, Numbering, Record, Reply, State,
};

use super::agent::{random_alert, report_of, update_agent};
use super::invariant_checker::InvariantChecker;
use super::lan::Lan;
use super::node::POLICY;
use super::spool::{StreamId, alert_item, message, skipped_item};
use super::up_to;

/// The name in the certificate of the hostile agent.
pub(super) const NAME: &str = "mallory";

/// Longest time between two attacks.
const PAUSE_MS_MAX: u64 = 1_200;

/// Number of new spool IDs in a flood. It exceeds the limit for the spools of one agent.
const FLOOD_SPOOLS: usize = 140;

pub(super) struct HostileAgent {
    pub(super) lan: Lan,
    pub(super) checker: InvariantChecker,
    pub(super) parser: Arc<Parser>,
}

/// What the state knows about the honest agents.
struct HonestPart {
    agents: Vec<(Text, Agent)>,
    incidents: Vec<Arc<Incident>>,
    /// For each stream, the reply to a batch that is far ahead. It names the expected sequence.
    producers: Vec<BatchReply>,
}

impl HostileAgent {
    /// Attacks until this time.
    pub(super) async fn live(self, busy_until: Instant) {
        while Instant::now() < busy_until {
            tokio::time::sleep(up_to(PAUSE_MS_MAX)).await;
            let latest = self.checker.latest_honest_records();
            let Some(victim) = latest.choose(&mut rand::rng()) else {
                continue;
            };

            // The width of each range is the weight of its attack.
            match rand::random_range(0..12) {
                0..5 => self.submit("hostile IDs", vec![with_ids_of(victim)]),
                5..7 => self.submit("hostile host name", vec![own_batch(imitate(victim))]),
                7..9 => self.submit("hostile recovery", vec![own_batch(recover(victim))]),
                9 => self.submit("hostile flood of spools", flood()),
                _ => self.report_as(victim),
            }
        }
    }

    /// Sends batches to the leader, and counts the attack if the state has replied to it.
    fn submit(&self, attack: &'static str, messages: Vec<v1::Batch>) {
        let Some(leader) = self.lan.leader() else {
            return;
        };
        let parse = |message| self.parser.batch(&NAME.into(), message).unwrap();
        let batches = messages.into_iter().map(parse).collect();

        let checker = self.checker.clone();
        actix::spawn(async move {
            let admitted = tokio::time::timeout(PROPOSE_TIMEOUT, leader.submitter.admit(batches));
            if let Ok(Ok(_)) = admitted.await {
                checker.count(attack);
            }
        });
    }

    /// Sends a goodbye, or a heartbeat with the boot ID and the addresses of the victim.
    fn report_as(&self, victim: &Record) {
        let change = if rand::random() {
            AgentChange::Heartbeat(report_of(&victim.alert.hostname))
        } else {
            AgentChange::Stopped
        };
        update_agent(&self.lan, NAME.into(), change);
        self.checker.count("hostile heartbeat or goodbye");
    }
}

/// Returns a batch with the spool ID of the victim, mostly for the very next ID of its stream.
fn with_ids_of(victim: &Record) -> v1::Batch {
    let random = &mut rand::rng();
    let mut stream = stream_of(victim.id);
    let mut first = victim.id.sequence.plus(1);
    match random.random_range(0..6) {
        0 => first = Sequence(random.random_range(1..=first.0 + 2)),
        1 => {
            stream.generation = Generation(stream.generation.0 + random.random_range(0..30));
            stream.lane = *Lane::ALL.choose(random).unwrap();
            first = Sequence::FIRST;
        }
        _ => {}
    }

    // A skipped range would make the next alerts of the victim look like retransmissions.
    let item = if random.random() {
        alert_item(&imitate(victim))
    } else {
        skipped_item(1_000, "over_quota")
    };
    message(stream, first, vec![item])
}

/// Returns an alert with the host name, the rule and the time of the victim's alert.
fn imitate(victim: &Record) -> Alert {
    let original = victim.alert.decode().unwrap();
    let mut alert = Alert {
        rule: original.rule,
        ..random_alert(&original.hostname, 0, original.time.0)
    };
    alert.fields.retain(|(name, _)| !name.starts_with("k8s."));
    alert
}

/// Returns an alert that claims, as the cluster does about a component, that all is well again.
fn recover(victim: &Record) -> Alert {
    let mut alert = imitate(victim);
    let state = FieldValue::Text("ok".into());
    alert.fields.push((COMPONENT_STATE_FIELD.into(), state));
    alert
}

fn own_batch(alert: Alert) -> v1::Batch {
    message(new_stream(), Sequence::FIRST, vec![alert_item(&alert)])
}

fn flood() -> Vec<v1::Batch> {
    let batch = || {
        message(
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

pub(super) fn stream_of(id: AlertId) -> StreamId {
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

/// Returns what a hostile command has changed about honest agents, beyond what the passing of time
/// changes. `owners` has their streams.
pub(super) fn find_change(
    mut before: State,
    after: &State,
    owners: &BTreeMap<StreamId, Text>,
) -> Option<&'static str> {
    before.apply(Command::Tick { at: after.now() });
    let expected = HonestPart::of(before, owners);
    let actual = HonestPart::of(after.clone(), owners);

    if actual.producers != expected.producers {
        Some("the sequences")
    } else if actual.agents != expected.agents {
        Some("the entry in the list of agents")
    } else if actual.incidents != expected.incidents {
        Some("an incident")
    } else {
        None
    }
}

impl HonestPart {
    fn of(mut state: State, owners: &BTreeMap<StreamId, Text>) -> Self {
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
        let Reply::Admitted(producers) = state.apply(command).reply else {
            unreachable!("an admission always has this reply");
        };

        Self {
            agents,
            incidents,
            producers,
        }
    }
}

/// Returns a batch that is far ahead of all alerts of the stream.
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
