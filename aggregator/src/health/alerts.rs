//! Alerts about components: one when an outage lasts, and one when it has ended.

use std::collections::BTreeMap;

use tiercel_alert::{Alert, FieldValue, Priority, Text};
use tiercel_health::{Component, State};
use tiercel_raft::{MEMBERS, NodeId, describe_component};
use tiercel_state::{Agent, AgentState, Agents, COMPONENT_STATE_FIELD, UnixMillis, internal_alert};

use crate::ingest::IDENTITY_COMPONENT;

/// An outage is reported after this many rounds of one second. Retries cover shorter outages.
const ROUNDS_MIN: u32 = 20;

/// The same for the component `members`. Restarting a member, or adding one, takes less time.
const MEMBERS_ROUNDS_MIN: u32 = 180;

/// The components of members that raise no alerts, because other alerts say the same: those about
/// `members`, and those about each agent.
const WITHOUT_ALERTS: [&str; 3] = ["member", "commits", super::AGENTS];

/// The member or agent that a component belongs to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    /// A member, or the whole cluster if the ID is `None`.
    Node(Option<NodeId>),
    Agent(Text),
}

/// Components that are not ok, or whose recovery is not reported yet, by owner and name.
#[derive(Debug, Default)]
pub(super) struct Outages(BTreeMap<(Owner, String), Outage>);

#[derive(Debug)]
struct Outage {
    component: Component,
    /// For how many rounds the outage has been tracked.
    rounds: u32,
    /// The state that the last alert reported; `Ok` before the first alert.
    reported: State,
}

impl Outage {
    fn is_due(&self) -> bool {
        self.component.state != self.reported && self.rounds >= rounds_min(&self.component)
    }
}

fn rounds_min(component: &Component) -> u32 {
    if component.name == MEMBERS {
        MEMBERS_ROUNDS_MIN
    } else {
        ROUNDS_MIN
    }
}

impl Outages {
    /// Returns the components of connected agents that are not ok, and those that have recovered.
    pub(super) fn of_agents(&self, agents: &Agents, now: UnixMillis) -> Vec<(Owner, Component)> {
        let is_connected = |agent: &Agent| agent.state == AgentState::Connected;
        let mut components = BTreeMap::new();

        // Agents only report problems. So the component of each known outage is assumed to be ok,
        // and is replaced below if its agent still reports it.
        for ((owner, name), outage) in &self.0 {
            if matches!(owner, Owner::Agent(agent) if agents.get(agent).is_some_and(is_connected)) {
                let has_recovered_before = outage.component.state == State::Ok;
                let since_ms = if has_recovered_before {
                    outage.component.since_ms
                } else {
                    now.0
                };
                let recovered = Component {
                    name: name.clone(),
                    since_ms,
                    ..Component::default()
                };
                components.insert((owner.clone(), name), recovered);
            }
        }

        for (name, agent) in agents.iter().filter(|(_, agent)| is_connected(agent)) {
            for problem in &agent.report.components {
                components.insert((Owner::Agent(name.clone()), &problem.name), problem.clone());
            }
        }

        components
            .into_iter()
            .map(|((owner, _), component)| (owner, component))
            .collect()
    }

    /// Records the states of one round. The outage of a component that is not listed is dropped:
    /// the component was removed, or its node does not respond.
    pub(super) fn update(&mut self, components: impl IntoIterator<Item = (Owner, Component)>) {
        let mut before = std::mem::take(&mut self.0);
        for (owner, component) in components {
            if matches!(owner, Owner::Node(_)) && WITHOUT_ALERTS.contains(&&*component.name) {
                continue;
            }

            let key = (owner, component.name.clone());
            let (rounds, reported) = before
                .remove(&key)
                .map_or((0, State::Ok), |outage| (outage.rounds, outage.reported));

            // A recovery is only kept, and later reported, if the outage was long enough.
            if component.state != State::Ok || rounds >= rounds_min(&component) {
                let outage = Outage {
                    component,
                    rounds: rounds.saturating_add(1),
                    reported,
                };
                self.0.insert(key, outage);
            }
        }
    }

    pub(super) fn alerts(&self, now: UnixMillis) -> Vec<Alert> {
        let due = self.0.iter().filter(|(_, outage)| outage.is_due());
        due.map(|((owner, _), outage)| alert(owner, &outage.component, now))
            .collect()
    }

    pub(super) fn mark_reported(&mut self) {
        self.0
            .values_mut()
            .filter(|outage| outage.is_due())
            .for_each(|outage| outage.reported = outage.component.state);
        self.forget_ended();
    }

    pub(super) fn forget_ended(&mut self) {
        self.0
            .retain(|_, outage| outage.component.state != State::Ok);
    }
}

/// Returns the internal alert that reports the state of a component of a member or an agent.
fn alert(owner: &Owner, component: &Component, now: UnixMillis) -> Alert {
    let (rule, priority) = match component.state {
        State::Failed => ("Tiercel internal: component failed", Priority::Error),
        State::Degraded => ("Tiercel internal: component degraded", Priority::Warning),
        State::Ok => ("Tiercel internal: component recovered", Priority::Notice),
    };

    let text = |key: &str, value: &str| (Text::from(key), FieldValue::Text(value.into()));
    let owner_name = match owner {
        // The node is `None` for a component of the whole cluster, such as a receiver.
        Owner::Node(node) => node.map(|node| format!("member {node}")),
        Owner::Agent(name) => Some(format!("agent {name}")),
    };

    // All alerts about one component have the same origin, so that its recovery resolves the
    // incident of its outage. The origins of different agents differ in their host, while those of
    // members need the node ID in their name. An agent chooses the names of its components, so the
    // prefix `component` keeps it from resolving other incidents about its node.
    let origin = match owner {
        Owner::Node(Some(node)) => format!("{} of member {node}", component.name),
        Owner::Node(None) => component.name.clone(),
        Owner::Agent(_) => format!("component {}", component.name),
    };

    // The start time in `component.outage` keeps a later outage from being a duplicate of this one.
    let mut fields = vec![
        text("component.name", &component.name),
        text("component.outage", &component.since_ms.to_string()),
    ];
    fields.extend(owner_name.map(|name| text("component.owner", &name)));

    // A state field with the value `ok` resolves the incident. The identity component does not
    // report that value, because a stolen certificate is still stolen after the second machine has
    // stopped using it.
    if component.name != IDENTITY_COMPONENT || component.state != State::Ok {
        fields.push(text(COMPONENT_STATE_FIELD, component.state.name()));
    }
    fields.push(text("origin.name", &origin));

    match owner {
        Owner::Node(node) => Alert {
            fields,
            ..internal_alert(rule, priority, &describe_component(*node, component), now)
        },
        Owner::Agent(name) => {
            let message = format!("Agent {name}, {}", describe_component(None, component));
            Alert {
                hostname: name.clone(),
                fields,
                ..internal_alert(rule, priority, &message, now)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tiercel_state::{Sender, StoredAlert};

    use super::*;

    /// Returns round and priority of the alerts for a component that has each state for some
    /// rounds.
    fn raised(states: &[(State, usize)]) -> Vec<(usize, Priority)> {
        let mut outages = Outages::default();
        let mut raised = Vec::new();
        for (round, state) in states
            .iter()
            .flat_map(|(state, rounds)| vec![*state; *rounds])
            .enumerate()
        {
            outages.update([(
                Owner::Node(None),
                Component {
                    state,
                    ..Component::default()
                },
            )]);
            raised.extend(
                outages
                    .alerts(UnixMillis(0))
                    .iter()
                    .map(|alert| (round, alert.priority)),
            );
            outages.mark_reported();
        }
        raised
    }

    #[test]
    fn only_outages_that_last_are_reported_and_each_once() {
        assert_eq!(
            raised(&[
                (State::Failed, 19),
                (State::Ok, 1),
                (State::Failed, 19),
                (State::Ok, 30)
            ]),
            []
        );
        let long = [
            (State::Failed, 100),
            (State::Degraded, 50),
            (State::Ok, 50),
            (State::Failed, 20),
        ];
        let expected = [
            (19, Priority::Error),
            (100, Priority::Warning),
            (150, Priority::Notice),
            (219, Priority::Error),
        ];
        assert_eq!(raised(&long), expected);
    }

    fn recovery_of_agent(name: &str) -> Alert {
        let component = Component {
            name: name.to_owned(),
            state: State::Ok,
            ..Component::default()
        };
        alert(&Owner::Agent("web-1".into()), &component, UnixMillis(0))
    }

    #[test]
    fn agent_cannot_name_a_component_like_another_incident_about_its_node() {
        let origin = recovery_of_agent("rules").identity("cluster", "").origin;
        assert_eq!(origin.to_string(), "web-1, component rules");
    }

    #[test]
    fn incident_about_a_stolen_certificate_does_not_end_when_the_thief_is_gone() {
        let resolves = |name| {
            let alert = recovery_of_agent(name);
            StoredAlert::new(&alert, Sender::cluster(), Bytes::new()).is_recovery
        };
        assert_eq!(["spool", IDENTITY_COMPONENT].map(resolves), [true, false]);
    }

    #[test]
    fn each_outage_is_a_finding_of_its_own() {
        let fingerprint = |since_ms, now| {
            let component = Component {
                name: "history".to_owned(),
                state: State::Failed,
                since_ms,
                ..Component::default()
            };
            alert(&Owner::Node(Some(1)), &component, UnixMillis(now))
                .identity("cluster", "")
                .fingerprint
        };
        let first = 1_795_430_034_000;
        assert_ne!(
            fingerprint(first, first),
            fingerprint(first + 60_000, first + 60_000)
        );
        // The next leader reports it again.
        assert_eq!(
            fingerprint(first, first),
            fingerprint(first, first + 60_000)
        );
    }
}
