//! Component health alerts: one when an outage persists, and another on recovery.
//!
//! Every member times the outages, but only the leader reports them. A new leader learns what has
//! been reported from the open incidents.

use std::collections::BTreeMap;

use tiercel_alert::{Alert, FieldValue, Origin, OriginKind, Priority, Text};
use tiercel_health::{Component, RESTARTS_COMPONENT, State};
use tiercel_raft::{MEMBERS_COMPONENT, MemberId, describe_component};
use tiercel_state::{AgentState, Agents, COMPONENT_STATE_FIELD, UnixMillis, internal_alert};

use crate::ingest::IDENTITY_COMPONENT;

const FAILED_RULE: &str = "Tiercel internal: component failed";
const DEGRADED_RULE: &str = "Tiercel internal: component degraded";
const RECOVERED_RULE: &str = "Tiercel internal: component recovered";

/// Number of monitoring rounds (one per second) before an outage is reported. Retries cover shorter
/// outages.
const ROUNDS_MIN: u32 = 20;

/// Replaces [`ROUNDS_MIN`] for the `members` component. Long enough to restart or add a member
/// without raising an alert.
const MEMBERS_ROUNDS_MIN: u32 = 180;

/// Number of rounds before a recovery is reported. After a restart, a component looks healthy until
/// it has been checked.
const RECOVERY_ROUNDS_MIN: u32 = 5;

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

/// Determines what it means when an owner doesn't list a component.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    /// The component is healthy or no longer exists.
    Reporting,
    /// The component's state is unknown until the owner responds again.
    Silent,
    /// The owner's incidents were resolved when it was removed.
    Removed,
}

/// Components that are unhealthy or whose recovery hasn't been reported, keyed by owner and name.
#[derive(Debug, Default)]
pub(super) struct Outages(BTreeMap<(Owner, String), Outage>);

#[derive(Debug, Default)]
struct Outage {
    component: Component,
    /// Number of rounds since the outage was first seen.
    rounds: u32,
    /// Number of consecutive rounds in which the component was seen in its current state.
    rounds_in_state: u32,
    /// The state that the last alert reported; `Ok` before the first alert.
    reported_state: State,
}

impl Outage {
    fn observe(&mut self, component: Component) {
        if component.state != self.component.state {
            self.rounds_in_state = 0;
        }
        self.rounds = self.rounds.saturating_add(1);
        self.rounds_in_state = self.rounds_in_state.saturating_add(1);
        self.component = component;
    }

    fn is_due(&self) -> bool {
        match (self.reported_state, self.component.state) {
            (reported, current) if reported == current => false,
            (State::Ok, _) => self.rounds >= rounds_min(&self.component),
            (_, State::Ok) => self.rounds_in_state >= RECOVERY_ROUNDS_MIN,
            // A component that flaps between these states is still in the same outage.
            (_, State::Degraded | State::Failed) => self.rounds_in_state >= ROUNDS_MIN,
        }
    }

    fn is_over(&self) -> bool {
        self.component.state == State::Ok && self.reported_state == State::Ok
    }
}

fn rounds_min(component: &Component) -> u32 {
    match component.name.as_str() {
        MEMBERS_COMPONENT => MEMBERS_ROUNDS_MIN,
        // A process in a crash loop doesn't stay up for long.
        RESTARTS_COMPONENT => 1,
        _ => ROUNDS_MIN,
    }
}

/// Returns the components of all connected agents, which list only the unhealthy ones.
pub(super) fn agent_components(agents: &Agents) -> impl Iterator<Item = (Owner, Component)> {
    agents
        .iter()
        .filter(|(_, agent)| agent.state == AgentState::Connected)
        .flat_map(|(name, agent)| {
            let components = agent.report.components.iter();
            components.map(|component| (Owner::Agent(name.clone()), component.clone()))
        })
}

impl Outages {
    /// Records one round of component states.
    pub(super) fn update(
        &mut self,
        components: impl IntoIterator<Item = (Owner, Component)>,
        presence: impl Fn(&Owner) -> Presence,
        now: UnixMillis,
    ) {
        let listed: BTreeMap<_, _> = components
            .into_iter()
            .filter(|(owner, component)| {
                matches!(owner, Owner::Agent(_))
                    || !NON_ALERTING_COMPONENTS.contains(&&*component.name)
            })
            .map(|(owner, component)| ((owner, component.name.clone()), component))
            .collect();

        self.0
            .retain(|key @ (owner, name), outage| match presence(owner) {
                _ if listed.contains_key(key) => true,
                Presence::Reporting => {
                    outage.observe(Component {
                        name: name.clone(),
                        since_ms: now.0,
                        ..Component::default()
                    });
                    true
                }
                Presence::Silent => {
                    outage.rounds_in_state = 0;
                    outage.reported_state != State::Ok
                }
                Presence::Removed => false,
            });

        for (key, component) in listed {
            self.0.entry(key).or_default().observe(component);
        }
        self.0.retain(|_, outage| !outage.is_over());
    }

    /// Replaces this member's record of what has been reported with what the open incidents show.
    pub(super) fn adopt(&mut self, state: &tiercel_state::State) {
        for outage in self.0.values_mut() {
            outage.reported_state = State::Ok;
        }

        let open = state.incidents().filter(|incident| {
            incident.origin.kind == OriginKind::Component && !incident.status.is_closed()
        });
        for incident in open {
            let reported_state = incident
                .rules
                .iter()
                .rev()
                .find_map(|rule| match &*rule.name {
                    FAILED_RULE => Some(State::Failed),
                    DEGRADED_RULE => Some(State::Degraded),
                    _ => None,
                });

            // An identity incident stays open after the recovery, so it proves nothing.
            if let Some(reported_state) = reported_state
                && let Some((owner, name)) = parse_origin(&incident.origin)
                && name != IDENTITY_COMPONENT
            {
                let outage = self.0.entry((owner, name.to_owned())).or_default();
                outage.reported_state = reported_state;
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
        self.0.retain(|_, outage| !outage.is_over());
    }
}

/// Returns the origin that all alerts for a component share, so that a recovery resolves the
/// outage's incident.
///
/// Agent origins already differ by host, but member origins need the member ID in their name.
/// Agents choose their own component names, so the `component` prefix keeps an agent from resolving
/// unrelated incidents on its node.
fn origin_name(owner: &Owner, component: &str) -> String {
    match owner {
        Owner::Member(Some(member_id)) => format!("{component} of member {member_id}"),
        Owner::Member(None) => component.to_owned(),
        Owner::Agent(_) => format!("component {component}"),
    }
}

/// The inverse of [`origin_name`].
fn parse_origin(origin: &Origin) -> Option<(Owner, &str)> {
    if let Some(component) = origin.name.strip_prefix("component ") {
        return Some((Owner::Agent(origin.host.clone()), component));
    }
    match origin.name.rsplit_once(" of member ") {
        Some((component, id)) => Some((Owner::Member(Some(id.parse().ok()?)), component)),
        None => Some((Owner::Member(None), &origin.name)),
    }
}

/// Returns the internal alert for a component's current state.
fn alert(owner: &Owner, component: &Component, now: UnixMillis) -> Alert {
    let (rule, priority) = match component.state {
        State::Failed => (FAILED_RULE, Priority::Error),
        State::Degraded => (DEGRADED_RULE, Priority::Warning),
        State::Ok => (RECOVERED_RULE, Priority::Notice),
    };

    let text = |key: &str, value: &str| (Text::from(key), FieldValue::Text(value.into()));
    let owner_name = match owner {
        // Cluster-wide components, such as receivers, have no member ID.
        Owner::Member(member_id) => member_id.map(|id| format!("member {id}")),
        Owner::Agent(name) => Some(format!("agent {name}")),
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
    fields.push(text("origin.name", &origin_name(owner, &component.name)));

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
    use tiercel_aggregator_config::SharedConfig;
    use tiercel_state::{Admission, Batch, Command, Item, Numbering, Route, Sender, StoredAlert};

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
            outages.update(
                [(
                    Owner::Member(None),
                    Component {
                        state,
                        ..Component::default()
                    },
                )],
                |_| Presence::Reporting,
                UnixMillis(0),
            );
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
            (119, Priority::Warning),
            (154, Priority::Notice),
            (219, Priority::Error),
        ];
        assert_eq!(alerts_for(&long_outages), expected);
    }

    #[test]
    fn flapping_component_is_reported_once() {
        let flapping = [(State::Degraded, 2), (State::Failed, 2)].repeat(50);
        assert_eq!(alerts_for(&flapping), [(19, Priority::Error)]);
    }

    /// Runs enough rounds to report any change, applies the alerts, and returns their number.
    fn run_leader(
        outages: &mut Outages,
        state: &mut tiercel_state::State,
        components: &[(Owner, Component)],
        presence: Presence,
    ) -> usize {
        let now = UnixMillis(1_795_430_034_000);
        for _ in 0..ROUNDS_MIN {
            outages.update(components.to_vec(), |_| presence, now);
        }
        let alerts = outages.alerts(now);
        outages.mark_reported();

        let to_item = |alert| Item::Alert(StoredAlert::new(alert, Sender::cluster(), Bytes::new()));
        let batches = alerts.iter().map(|alert| Batch {
            numbering: Numbering::Direct,
            items: vec![to_item(alert)],
        });
        state.apply(Command::Admit(Admission {
            received_at: now,
            policy: SharedConfig::from(Route::root("log".into(), Vec::new())).policy,
            batches: batches.collect(),
        }));
        alerts.len()
    }

    #[test]
    fn new_leader_resolves_incidents_once_their_owners_report_no_problem() {
        let owners = [
            Owner::Member(None),
            Owner::Member(Some(2)),
            Owner::Agent("web-1".into()),
        ];
        let component = Component {
            name: "config".to_owned(),
            state: State::Degraded,
            ..Component::default()
        };
        let degraded = owners.map(|owner| (owner, component.clone()));
        let state = &mut tiercel_state::State::default();
        run_leader(
            &mut Outages::default(),
            state,
            &degraded,
            Presence::Reporting,
        );

        let mut outages = Outages::default();
        outages.adopt(state);
        let mut alerts_and_open_incidents = |components, presence| {
            let alerts = run_leader(&mut outages, state, components, presence);
            let open = state
                .incidents()
                .filter(|incident| incident.needs_decision() && !incident.status.is_closed());
            (alerts, open.count())
        };

        assert_eq!(
            alerts_and_open_incidents(&degraded[..0], Presence::Silent),
            (0, 3)
        );
        assert_eq!(
            alerts_and_open_incidents(&degraded[..1], Presence::Reporting),
            (2, 1)
        );
        assert_eq!(
            alerts_and_open_incidents(&degraded[..0], Presence::Reporting),
            (1, 0)
        );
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
