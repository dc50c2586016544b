//! Tests of when component alerts are raised, and of what they do to incidents.

use bytes::Bytes;
use tiercel_aggregator_config::SharedConfig;
use tiercel_health::Check;
use tiercel_state::{
    Admission, Author, AuthorKind, Batch, Command, Item, Numbering, Route, Sender, StoredAlert,
    UserAction,
};

use super::*;

fn result(check: Check, state: State) -> CheckResult {
    CheckResult {
        id: check.into(),
        state,
        reason: format!("{} is {}", check.name(), state.name()),
        since_ms: 0,
    }
}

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
            [(Owner::Member(None), result(Check::Config, state))],
            |_| Presence::Reporting,
            UnixMillis(0),
        );
        raised.extend(
            outages
                .alerts(UnixMillis(0))
                .iter()
                .map(|(alert, _)| (round, alert.priority)),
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

/// Runs enough rounds to report any change, applies the alerts, and returns them.
fn run_leader(
    outages: &mut Outages,
    state: &mut tiercel_state::State,
    checks: &[(Owner, CheckResult)],
    presence: Presence,
) -> Vec<Alert> {
    let now = UnixMillis(1_795_430_034_000);
    for _ in 0..CHANGE_ROUNDS_MIN {
        outages.update(checks.to_vec(), |_| presence, now);
    }
    let alerts = outages.alerts(now);
    outages.mark_reported();

    let to_item = |(alert, outage): &(Alert, ReportedOutage)| {
        Item::Alert(StoredAlert {
            outage: Some(Box::new(outage.clone())),
            ..StoredAlert::new(alert, Sender::cluster(), Bytes::new())
        })
    };
    let batches = alerts.iter().map(|alert| Batch {
        numbering: Numbering::Direct,
        items: vec![to_item(alert)],
    });
    state.apply(Command::Admit(Admission {
        received_at: now,
        policy: SharedConfig::from(Route::root("log".into(), Vec::new())).policy,
        batches: batches.collect(),
    }));
    alerts.into_iter().map(|(alert, _)| alert).collect()
}

#[test]
fn new_leader_resolves_incidents_once_their_owners_report_no_problem() {
    let owners = [
        Owner::Member(None),
        Owner::Member(Some(2)),
        Owner::Agent("web-1".into()),
    ];
    let degraded = owners.map(|owner| (owner, result(Check::Config, State::Degraded)));
    let state = &mut tiercel_state::State::default();
    run_leader(
        &mut Outages::default(),
        state,
        &degraded,
        Presence::Reporting,
    );

    let mut outages = Outages::default();
    outages.adopt(state);
    let mut alerts_and_open_incidents = |checks, presence| {
        let alerts = run_leader(&mut outages, state, checks, presence);
        (alerts.len(), open_incidents(state))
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

fn alert_for(owner: &Owner, result: &CheckResult, now: u64) -> Alert {
    let component = Component::merge([result]).pop().unwrap();
    alert(owner, &component, &[result], UnixMillis(now))
}

fn agent_recovery_alert(check: Check) -> Alert {
    alert_for(&Owner::Agent("web-1".into()), &result(check, State::Ok), 0)
}

#[test]
fn agent_component_name_cannot_spoof_another_origin() {
    let origin = agent_recovery_alert(Check::Rules)
        .identity("cluster", "")
        .origin;
    assert_eq!(origin.to_string(), "web-1, component rules");
}

#[test]
fn stolen_certificate_incident_does_not_auto_resolve() {
    let resolves = |check| {
        let alert = agent_recovery_alert(check);
        StoredAlert::new(&alert, Sender::cluster(), Bytes::new()).is_recovery
    };
    assert_eq!(
        [Check::Uplink, Check::Identity].map(resolves),
        [true, false]
    );
}

#[test]
fn removing_an_agent_leaves_only_its_stolen_certificate_incident_open() {
    let state = &mut tiercel_state::State::default();
    let act = |action| Command::UserAction {
        at: UnixMillis(1_795_430_034_000),
        author: Author::new(AuthorKind::Token, "test"),
        action,
    };
    let agent = Text::from("web-1");
    state.apply(act(UserAction::EnrollAgent {
        agent: agent.clone(),
        token_hash: None,
    }));
    let checks = [Check::Identity, Check::Uplink]
        .map(|check| (Owner::Agent(agent.clone()), result(check, State::Failed)));
    run_leader(&mut Outages::default(), state, &checks, Presence::Reporting);
    assert_eq!(open_incidents(state), 2);

    state.apply(act(UserAction::RemoveAgent { agent }));

    let open = state
        .incidents()
        .filter(|incident| !incident.status.is_closed());
    let origins = Vec::from_iter(open.map(|incident| incident.origin.to_string()));
    assert_eq!(origins, ["web-1, component identity"]);
}

#[test]
fn each_outage_is_a_separate_finding() {
    let fingerprint = |since_ms, now| {
        let failed = CheckResult {
            since_ms,
            ..result(Check::History, State::Failed)
        };
        alert_for(&Owner::Member(Some(1)), &failed, now)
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

fn open_incidents(state: &tiercel_state::State) -> usize {
    let incidents = state.incidents();
    incidents
        .filter(|incident| incident.needs_decision() && !incident.status.is_closed())
        .count()
}

/// Degrades each set of an agent's checks in turn, and describes the alerts and the open incidents.
fn trace(steps: &[&[Check]], has_failovers: bool) -> Vec<String> {
    let state = &mut tiercel_state::State::default();
    let mut outages = Outages::default();
    let mut lines = Vec::new();
    for step in steps {
        if has_failovers {
            outages = Outages::default();
            outages.adopt(state);
        }
        let checks = step.iter().map(|check| {
            (
                Owner::Agent("web-1".into()),
                result(*check, State::Degraded),
            )
        });

        for alert in run_leader(
            &mut outages,
            state,
            &Vec::from_iter(checks),
            Presence::Reporting,
        ) {
            let is_named = |check: &&str| alert.output.contains(&format!("{check} is degraded"));
            let reasons = Vec::from_iter(["hashes", "lookups"].into_iter().filter(is_named));
            let rule = alert
                .rule
                .trim_start_matches("Tiercel internal: component ");
            lines.push(format!(
                "{rule} {reasons:?}, {} open",
                open_incidents(state)
            ));
        }
    }
    lines
}

#[test]
fn each_check_of_a_component_is_reported_until_the_last_recovers() {
    let both = [Check::Hashes, Check::Lookups];
    let steps = [&both[..1], &both, &both, &both[1..], &both[1..], &[]];

    for has_failovers in [false, true] {
        assert_eq!(
            trace(&steps, has_failovers),
            [
                r#"degraded ["hashes"], 1 open"#,
                r#"degraded ["hashes", "lookups"], 1 open"#,
                r#"partly recovered ["lookups"], 1 open"#,
                "recovered [], 0 open",
            ]
        );
    }
}

#[test]
fn recovery_does_not_resolve_a_component_with_an_unreported_problem() {
    assert_eq!(
        trace(
            &[&[Check::Hashes], &[Check::Lookups], &[Check::Lookups]],
            false
        ),
        [
            r#"degraded ["hashes"], 1 open"#,
            r#"degraded ["lookups"], 1 open"#,
            r#"partly recovered ["lookups"], 1 open"#,
        ]
    );
}

/// Only a new finding notifies again, or reopens an acknowledged incident.
#[test]
fn second_problem_is_a_new_finding_in_the_same_incident() {
    let state = &mut tiercel_state::State::default();
    let outages = &mut Outages::default();
    let checks = [Check::History, Check::HistoryReplica]
        .map(|check| (Owner::Member(Some(1)), result(check, State::Failed)));

    run_leader(outages, state, &checks[..1], Presence::Reporting);
    run_leader(outages, state, &checks, Presence::Reporting);

    let incidents = state
        .incidents()
        .map(|incident| (incident.finding_count(), incident.revision));
    assert_eq!(Vec::from_iter(incidents), [(2, 2)]);
}

#[test]
fn some_components_never_raise_alerts() {
    let checks = [
        Check::Membership,
        Check::Commits,
        Check::Agents,
        Check::Retention,
    ]
    .map(|check| (Owner::Member(Some(1)), result(check, State::Failed)));
    let state = &mut tiercel_state::State::default();

    let alerts = run_leader(&mut Outages::default(), state, &checks, Presence::Reporting);
    assert!(alerts.is_empty(), "{alerts:?}");
}
