//! Component health alerts: one when an outage persists, and another on recovery.

use std::collections::BTreeMap;

use tiercel_alert::{Alert, FieldValue, Priority, Text};
use tiercel_health::{Component, State};
use tiercel_raft::{MEMBERS_COMPONENT, MemberId, describe_component};
use tiercel_state::{Agent, AgentState, Agents, COMPONENT_STATE_FIELD, UnixMillis, internal_alert};

use crate::ingest::IDENTITY_COMPONENT;

/// Number of monitoring rounds (one per second) before an outage is reported. Retries cover shorter
/// outages.
const ROUNDS_MIN: u32 = 20;

/// Replaces [`ROUNDS_MIN`] for the `members` component. Long enough to restart or add a member
/// without raising an alert.
const MEMBERS_ROUNDS_MIN: u32 = 180;

/// Member components that don't raise alerts. Their problems are already covered by alerts about
/// the `members` component or about individual agents. A short history can last for weeks and
/// shouldn't page anyone.
const NON_ALERTING_COMPONENTS: [&str; 4] = [
    "member",
    "commits",
    super::AGENTS_COMPONENT,
    crate::retention::COMPONENT,
];

/// The member or agent that a component belongs to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    /// A member, or the whole cluster if the ID is `None`.
    Member(Option<MemberId>),
    Agent(Text),
}

/// Components that are unhealthy or whose recovery hasn't been reported, keyed by owner and name.
#[derive(Debug, Default)]
pub(super) struct Outages(BTreeMap<(Owner, String), Outage>);

#[derive(Debug)]
struct Outage {
    component: Component,
    /// Number of rounds since the outage was first seen.
    rounds: u32,
    /// The state that the last alert reported; `Ok` before the first alert.
    reported_state: State,
}

impl Outage {
    fn is_due(&self) -> bool {
        self.component.state != self.reported_state && self.rounds >= rounds_min(&self.component)
    }
}

fn rounds_min(component: &Component) -> u32 {
    if component.name == MEMBERS_COMPONENT {
        MEMBERS_ROUNDS_MIN
    } else {
        ROUNDS_MIN
    }
}

impl Outages {
    /// Returns the unhealthy and recovered components of all connected agents.
    pub(super) fn agent_components(
        &self,
        agents: &Agents,
        now: UnixMillis,
    ) -> Vec<(Owner, Component)> {
        let is_connected = |agent: &Agent| agent.state == AgentState::Connected;
        let mut components = BTreeMap::new();

        // Agents report only problems, so start by assuming that every known outage has recovered.
        // The loop below overwrites the ones that are still reported.
        for ((owner, name), outage) in &self.0 {
            if matches!(owner, Owner::Agent(agent) if agents.get(agent).is_some_and(is_connected)) {
                let already_recovered = outage.component.state == State::Ok;
                let since_ms = if already_recovered {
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

    /// Records one round of component states. Drops outages for components that aren't in
    /// `components`, because either they were removed or their owner isn't responding.
    pub(super) fn update(&mut self, components: impl IntoIterator<Item = (Owner, Component)>) {
        let mut previous = std::mem::take(&mut self.0);
        for (owner, component) in components {
            if matches!(owner, Owner::Member(_))
                && NON_ALERTING_COMPONENTS.contains(&&*component.name)
            {
                continue;
            }

            let key = (owner, component.name.clone());
            let (rounds, reported_state) = previous.remove(&key).map_or((0, State::Ok), |outage| {
                (outage.rounds, outage.reported_state)
            });

            // Keep a recovery for reporting only if the outage lasted long enough.
            if component.state != State::Ok || rounds >= rounds_min(&component) {
                let outage = Outage {
                    component,
                    rounds: rounds.saturating_add(1),
                    reported_state,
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
            .for_each(|outage| outage.reported_state = outage.component.state);
        self.remove_recovered();
    }

    pub(super) fn remove_recovered(&mut self) {
        self.0
            .retain(|_, outage| outage.component.state != State::Ok);
    }
}

/// Returns the internal alert for a component's current state.
fn alert(owner: &Owner, component: &Component, now: UnixMillis) -> Alert {
    let (rule, priority) = match component.state {
        State::Failed => ("Tiercel internal: component failed", Priority::Error),
        State::Degraded => ("Tiercel internal: component degraded", Priority::Warning),
        State::Ok => ("Tiercel internal: component recovered", Priority::Notice),
    };

    let text = |key: &str, value: &str| (Text::from(key), FieldValue::Text(value.into()));
    let owner_name = match owner {
        // Cluster-wide components, such as receivers, have no member ID.
        Owner::Member(member_id) => member_id.map(|id| format!("member {id}")),
        Owner::Agent(name) => Some(format!("agent {name}")),
    };

    // All alerts for a component share one origin, so that a recovery resolves the outage's
    // incident. Agent origins already differ by host, but member origins need the member ID in
    // their name. Agents choose their own component names, so the `component` prefix keeps an agent
    // from resolving unrelated incidents on its node.
    let origin = match owner {
        Owner::Member(Some(member_id)) => format!("{} of member {member_id}", component.name),
        Owner::Member(None) => component.name.clone(),
        Owner::Agent(_) => format!("component {}", component.name),
    };

    // The start time in `component.outage` keeps a later outage from being deduplicated against
    // this one.
    let mut fields = vec![
        text("component.name", &component.name),
        text("component.outage", &component.since_ms.to_string()),
    ];
    fields.extend(owner_name.map(|name| text("component.owner", &name)));

    // A state of `ok` resolves the incident, so omit the state when the identity component
    // recovers. That component reports a certificate that two machines are using, and a stolen
    // certificate is still compromised after the second machine stops.
    if component.name != IDENTITY_COMPONENT || component.state != State::Ok {
        fields.push(text(COMPONENT_STATE_FIELD, component.state.name()));
    }
    fields.push(text("origin.name", &origin));

    match owner {
        Owner::Member(member_id) => Alert {
            fields,
            ..internal_alert(
                rule,
                priority,
                &describe_component(*member_id, component),
                now,
            )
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

    /// Holds a component in each state for the given number of rounds, and returns each alert's
    /// round and priority.
    fn alerts_for(states: &[(State, usize)]) -> Vec<(usize, Priority)> {
        let mut outages = Outages::default();
        let mut raised = Vec::new();
        for (round, state) in states
            .iter()
            .flat_map(|(state, rounds)| vec![*state; *rounds])
            .enumerate()
        {
            outages.update([(
                Owner::Member(None),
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
    fn reports_each_sustained_outage_once() {
        assert_eq!(
            alerts_for(&[
                (State::Failed, 19),
                (State::Ok, 1),
                (State::Failed, 19),
                (State::Ok, 30)
            ]),
            []
        );
        let long_outages = [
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
        assert_eq!(alerts_for(&long_outages), expected);
    }

    fn agent_recovery_alert(name: &str) -> Alert {
        let component = Component {
            name: name.to_owned(),
            state: State::Ok,
            ..Component::default()
        };
        alert(&Owner::Agent("web-1".into()), &component, UnixMillis(0))
    }

    #[test]
    fn agent_component_name_cannot_spoof_another_origin() {
        let origin = agent_recovery_alert("rules").identity("cluster", "").origin;
        assert_eq!(origin.to_string(), "web-1, component rules");
    }

    #[test]
    fn stolen_certificate_incident_does_not_auto_resolve() {
        let resolves = |name| {
            let alert = agent_recovery_alert(name);
            StoredAlert::new(&alert, Sender::cluster(), Bytes::new()).is_recovery
        };
        assert_eq!(["spool", IDENTITY_COMPONENT].map(resolves), [true, false]);
    }

    #[test]
    fn each_outage_is_a_separate_finding() {
        let fingerprint = |since_ms, now| {
            let component = Component {
                name: "history".to_owned(),
                state: State::Failed,
                since_ms,
                ..Component::default()
            };
            alert(&Owner::Member(Some(1)), &component, UnixMillis(now))
                .identity("cluster", "")
                .fingerprint
        };
        let first = 1_795_430_034_000;
        assert_ne!(
            fingerprint(first, first),
            fingerprint(first + 60_000, first + 60_000)
        );
        // If the next leader reports the same outage, the fingerprint is unchanged.
        assert_eq!(
            fingerprint(first, first),
            fingerprint(first, first + 60_000)
        );
    }
}
