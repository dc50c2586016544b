//! Component health alerts: one when an outage persists, and another on recovery.
//!
//! Each check is timed separately, and raises an alert whenever its state changes, so a second
//! failure in an unhealthy component is reported too. All alerts about a component join one
//! incident, which is resolved when its last check recovers.
//!
//! Every member times the outages, but only the leader reports them. A new leader learns what has
//! been reported from the open incidents.

use std::collections::{BTreeMap, BTreeSet};

use tiercel_alert::{Alert, FieldValue, InternalRule, OriginKind, Priority, Text};
use tiercel_health::{CheckId, CheckResult, Component, ComponentKind, State};
use tiercel_raft::{MemberId, describe_component};
use tiercel_state::{Agents, COMPONENT_STATE_FIELD, ReportedOutage, UnixMillis, internal_alert};

/// Number of monitoring rounds (one per second) before a change between failed and degraded is
/// reported.
const CHANGE_ROUNDS_MIN: u64 = 20;

/// Number of rounds before a recovery is reported. After a restart, a component looks healthy until
/// it has been checked.
const RECOVERY_ROUNDS_MIN: u64 = 5;

/// The member or agent that a component belongs to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    /// A member, or the whole cluster if the ID is `None`.
    Member(Option<MemberId>),
    Agent(Text),
}

/// Determines what it means when an owner doesn't list a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    /// The check is healthy or no longer exists.
    Reporting,
    /// The check's state is unknown until the owner responds again.
    Silent,
    /// The owner's incidents were resolved when it was removed.
    Removed,
}

/// Checks that are unhealthy or whose recovery hasn't been reported.
#[derive(Debug, Default)]
pub(super) struct Outages(BTreeMap<(Owner, CheckId), Outage>);

#[derive(Debug, Default)]
struct Outage {
    current: CheckResult,
    /// Number of rounds since the outage was first seen.
    rounds: u64,
    /// Number of consecutive rounds in which the check was seen in its current state.
    rounds_in_state: u64,
    /// The state that the last alert reported; `Ok` before the first alert.
    reported_state: State,
}

impl Outage {
    fn observe(&mut self, result: CheckResult) {
        if result.state != self.current.state {
            self.rounds_in_state = 0;
        }
        self.rounds += 1;
        self.rounds_in_state += 1;
        self.current = result;
    }

    fn is_due(&self) -> bool {
        match (self.reported_state, self.current.state) {
            (reported, current) if reported == current => false,
            (State::Ok, _) => {
                let spec = self.current.id.component().map(ComponentKind::spec);
                let delay = spec.unwrap_or_default().alert_after;
                delay.is_some_and(|delay| self.rounds >= delay.as_secs())
            }
            (_, State::Ok) => self.rounds_in_state >= RECOVERY_ROUNDS_MIN,
            // A check that flaps between these states is still in the same outage.
            (_, State::Degraded | State::Failed) => self.rounds_in_state >= CHANGE_ROUNDS_MIN,
        }
    }

    /// Returns whether the check was reported as unhealthy, and is known to still be in that state.
    fn is_lasting(&self) -> bool {
        let is_observed = self.rounds_in_state > 0;
        is_observed && self.reported_state != State::Ok && self.reported_state == self.current.state
    }

    /// Returns the result with the state to report, which ignores changes that aren't due yet.
    fn to_report(&self) -> CheckResult {
        let mut result = self.current.clone();
        if !self.is_due() {
            result.state = self.reported_state;
        }
        result
    }

    fn is_over(&self) -> bool {
        self.current.state == State::Ok && self.reported_state == State::Ok
    }
}

/// Returns the checks of all connected agents, which list only the unhealthy ones.
pub(super) fn agent_checks(agents: &Agents) -> impl Iterator<Item = (Owner, CheckResult)> {
    let checks = agents.unhealthy_checks();
    checks.map(|(name, check)| (Owner::Agent(name.clone()), check.clone()))
}

impl Outages {
    /// Records one round of check results.
    pub(super) fn update(
        &mut self,
        checks: impl IntoIterator<Item = (Owner, CheckResult)>,
        presence: impl Fn(&Owner) -> Presence,
        now: UnixMillis,
    ) {
        let listed: BTreeMap<_, _> = checks
            .into_iter()
            .map(|(owner, check)| ((owner, check.id.clone()), check))
            .collect();

        self.0
            .retain(|key @ (owner, id), outage| match presence(owner) {
                _ if listed.contains_key(key) => true,
                Presence::Reporting => {
                    outage.observe(CheckResult::healthy(id.clone(), now.0));
                    true
                }
                Presence::Silent => {
                    outage.rounds_in_state = 0;
                    outage.reported_state != State::Ok
                }
                Presence::Removed => false,
            });

        for (key, check) in listed {
            self.0.entry(key).or_default().observe(check);
        }
        self.0.retain(|_, outage| !outage.is_over());
        self.delay_recoveries();
    }

    /// Keeps a recovery from resolving the incident while another check of the same component has a
    /// problem that hasn't been reported yet.
    fn delay_recoveries(&mut self) {
        let unreported: BTreeSet<_> = self
            .0
            .iter()
            .filter(|(_, outage)| outage.reported_state == State::Ok)
            .map(|((owner, id), _)| (owner.clone(), id.component_name()))
            .collect();

        for ((owner, id), outage) in &mut self.0 {
            if outage.current.state == State::Ok
                && unreported.contains(&(owner.clone(), id.component_name()))
            {
                outage.rounds_in_state = 0;
            }
        }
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
            let Some(reported) = &incident.outage else {
                continue;
            };
            let owner = match &incident.origin.host {
                host if host.is_empty() => Owner::Member(reported.member),
                host => Owner::Agent(host.clone()),
            };

            for (id, state) in &reported.checks {
                let outage = self.0.entry((owner.clone(), id.clone())).or_default();
                outage.current.id = id.clone();
                outage.reported_state = *state;
            }
        }
    }

    /// Returns an alert for each component with a change that is due.
    pub(super) fn alerts(&self, now: UnixMillis) -> Vec<(Alert, ReportedOutage)> {
        self.alerts_about(Outage::is_due, now)
    }

    /// Returns an alert for each component that is still unhealthy after it was reported.
    pub(super) fn lasting_alerts(&self, now: UnixMillis) -> Vec<(Alert, ReportedOutage)> {
        self.alerts_about(Outage::is_lasting, now)
    }

    fn alerts_about(
        &self,
        is_selected: fn(&Outage) -> bool,
        now: UnixMillis,
    ) -> Vec<(Alert, ReportedOutage)> {
        let mut by_component: BTreeMap<_, Vec<&Outage>> = BTreeMap::new();
        for ((owner, id), outage) in &self.0 {
            let key = (owner, id.component_name());
            by_component.entry(key).or_default().push(outage);
        }

        by_component
            .into_iter()
            .filter_map(|((owner, _), outages)| report(owner, &outages, is_selected, now))
            .collect()
    }

    pub(super) fn mark_reported(&mut self) {
        self.0
            .values_mut()
            .filter(|outage| outage.is_due())
            .for_each(|outage| outage.reported_state = outage.current.state);
        self.0.retain(|_, outage| !outage.is_over());
    }
}

/// Returns the alert for one component's outages, if any of them is selected.
fn report(
    owner: &Owner,
    outages: &[&Outage],
    is_selected: fn(&Outage) -> bool,
    now: UnixMillis,
) -> Option<(Alert, ReportedOutage)> {
    let selected = outages.iter().filter(|outage| is_selected(outage));
    let changed: Vec<&CheckResult> = selected.map(|outage| &outage.current).collect();
    if changed.is_empty() {
        return None;
    }

    let checks: Vec<CheckResult> = outages.iter().map(|outage| outage.to_report()).collect();
    let component = Component::merge(&checks).pop()?;
    let unhealthy = checks.into_iter().filter(|check| check.state != State::Ok);
    let reported = ReportedOutage {
        member: match owner {
            Owner::Member(member_id) => *member_id,
            Owner::Agent(_) => None,
        },
        checks: unhealthy.map(|check| (check.id, check.state)).collect(),
        resolves_automatically: component.spec().resolves_automatically,
    };
    Some((alert(owner, &component, &changed, now), reported))
}

/// Returns the origin that all alerts for a component share, so that a recovery resolves the
/// outage's incident.
///
/// Agent origins already differ by host, but member origins need the member ID in their name.
/// Agents choose their own check names, so the `component` prefix keeps an agent from resolving
/// unrelated incidents on its node.
fn origin_name(owner: &Owner, component: &str) -> String {
    match owner {
        Owner::Member(Some(member_id)) => format!("{component} of member {member_id}"),
        Owner::Member(None) => component.to_owned(),
        Owner::Agent(_) => format!("component {component}"),
    }
}

/// Returns the internal alert for a component whose `changed` checks have a new state.
fn alert(owner: &Owner, component: &Component, changed: &[&CheckResult], now: UnixMillis) -> Alert {
    let (rule, priority) = match component.state {
        State::Ok => (InternalRule::ComponentRecovered, Priority::Notice),
        State::Degraded | State::Failed if changed.iter().all(|check| check.state == State::Ok) => {
            (InternalRule::ComponentPartlyRecovered, Priority::Notice)
        }
        State::Degraded => (InternalRule::ComponentDegraded, Priority::Warning),
        State::Failed => (InternalRule::ComponentFailed, Priority::Error),
    };

    let text = |key: &str, value: &str| (Text::from(key), FieldValue::Text(value.into()));
    let owner_name = match owner {
        // Cluster-wide components, such as receivers, have no member ID.
        Owner::Member(member_id) => member_id.map(|id| format!("member {id}")),
        Owner::Agent(name) => Some(format!("agent {name}")),
    };

    // The checks and the time of their change keep a later problem from being deduplicated against
    // this one.
    let names = changed
        .iter()
        .map(|check| FieldValue::Text(check.id.to_string().into()));
    let changed_at = changed.iter().map(|check| check.since_ms).max();
    let mut fields = vec![
        ("component.checks".into(), FieldValue::List(names.collect())),
        text("component.name", &component.name),
        text(
            "component.outage",
            &changed_at.unwrap_or_default().to_string(),
        ),
    ];
    fields.extend(owner_name.map(|name| text("component.owner", &name)));

    // A state of `ok` resolves the incident.
    if component.state != State::Ok || component.spec().resolves_automatically {
        fields.push(text(COMPONENT_STATE_FIELD, component.state.name()));
    }
    fields.push(text("origin.name", &origin_name(owner, &component.name)));

    let (hostname, message) = match owner {
        Owner::Member(member_id) => (Text::default(), describe_component(*member_id, component)),
        Owner::Agent(name) => {
            let message = format!("Agent {name}, {}", describe_component(None, component));
            (name.clone(), message)
        }
    };
    Alert {
        hostname,
        fields,
        ..internal_alert(rule, priority, &message, now)
    }
}

#[cfg(test)]
mod tests;
