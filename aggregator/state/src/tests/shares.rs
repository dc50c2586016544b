//! One sender that floods the state changes nothing for the others.

use super::*;
use crate::triage::incident::{FINDINGS_PER_RULE_MAX, RULES_MAX};

const DAY_MS: u64 = 86_400_000;

/// Admits `count` critical alerts of the agent `lab-7`, which are all different findings. `vary`
/// changes each of them further, and gets its number.
fn flood(state: &mut State, count: u128, receivers: &str, vary: impl Fn(&mut StoredAlert, u128)) {
    let template = alert("flood/noise+lab-7^", receivers);
    let first = u128::from(state.counters().accepted);

    for batch in (first..first + count).step_by(1_000) {
        let items = (batch..(batch + 1_000).min(first + count)).map(|number| {
            let mut alert = template.clone();
            alert.fingerprint = Fingerprint(number);
            alert.spread_key = SpreadKey(number);
            vary(&mut alert, number);
            Item::Alert(alert)
        });
        let batch = Batch {
            numbering: Numbering::Direct,
            items: items.collect(),
        };
        state.apply(admit(state.now().plus_ms(20), vec![batch]));
    }
    assert_eq!(state.imbalance(), 0);
    assert!(state.incidents.are_shares_right());
}

fn with_new_origin(alert: &mut StoredAlert, number: u128) {
    alert.origin.key = OriginKey(number);
    alert.incident_group = IncidentGroupKey(number);
    alert.hostname = format!("host-{number}").into();
    alert.resource = alert.hostname.clone();
}

/// Gives the alert an output of 256 KiB and a rule of its own. The rate limit of a rule then does
/// not apply, and only the sender's share of memory limits the notifications.
fn with_large_body(alert: &mut StoredAlert, number: u128) {
    alert.rule = format!("rule {number}").into();

    // In protobuf, a field that is appended replaces the earlier one.
    let output = v1::Alert {
        output: "x".repeat(256 << 10),
        ..v1::Alert::default()
    };
    alert.body = [&alert.body, &*output.encode_to_vec()].concat().into();
}

/// Returns a state in which the last alert of `lab-7` was above the limit for findings of a rule.
fn state_with_overflow() -> State {
    let mut state = State::default();
    flood(
        &mut state,
        u128::from(FINDINGS_PER_RULE_MAX) + 1,
        "inbox",
        |_, _| {},
    );
    state
}

fn overflow_incident(state: &State) -> &Arc<Incident> {
    let mut incidents = state.incidents();
    let overflow = incidents.find(|incident| incident.origin.kind == OriginKind::Overflow);
    overflow.expect("the flood has overflowed")
}

#[test]
fn million_findings_of_one_sender_change_nothing_of_another() {
    let mut state = State::default();
    for line in [
        "0s direct open/a+db-1^@pager taken/a+db-1@pager known/a+db-1@pager",
        "1s acknowledge taken+db-1",
        "1s resolve known+db-1 benign",
    ] {
        run(&mut state, line, &mut String::new());
        deliver_all(&mut state);
    }
    let before: Vec<Arc<Incident>> = state.incidents().cloned().collect();

    // The findings have one origin, then each has its own, and then its own rule too.
    flood(&mut state, 400_000, "pager", |_, _| {});
    flood(&mut state, 400_000, "pager", with_new_origin);
    flood(&mut state, 200_000, "pager", |alert, number| {
        with_new_origin(alert, number);
        alert.rule = format!("rule {number}").into();
    });

    for incident in &before {
        assert_eq!(state.incident(incident.id), Some(incident));
    }
    let overflowing = Vec::from_iter(state.overflowing_senders(state.now()).map(|it| &*it.name));
    assert_eq!(overflowing, ["lab-7"]);
    assert!(state.incidents().count() < 50_000);
    assert!(state.to_format(FORMAT).unwrap().len() < 20 << 20);

    // The next attack on `db-1` gets an incident of its own, and is notified at once. When an
    // earlier incident of `db-1` is resolved, the receiver still gets that update.
    deliver_all(&mut state);
    run(
        &mut state,
        "30s direct new/noise+db-1^@pager",
        &mut String::new(),
    );
    run(
        &mut state,
        "30s resolve open+db-1 true_positive",
        &mut String::new(),
    );
    let sent = deliver_all(&mut state)
        .into_iter()
        .filter_map(|notification| {
            let origin = notification.incident?.incident.origin.name.to_string();
            origin
                .ends_with("db-1")
                .then_some((origin, notification.event.status()))
        });
    assert_eq!(
        Vec::from_iter(sent),
        [
            ("new+db-1".to_owned(), IncidentStatus::Open),
            ("open+db-1".to_owned(), IncidentStatus::Resolved)
        ]
    );
}

#[test]
fn further_findings_of_a_rule_are_one_visible_finding_and_hide_no_other_rule() {
    let mut state = State::default();
    flood(
        &mut state,
        u128::from(FINDINGS_PER_RULE_MAX) + 500,
        "inbox",
        |_, _| {},
    );
    run(
        &mut state,
        "5s direct flood/theft+lab-7^@inbox",
        &mut String::new(),
    );

    let overflow = overflow_incident(&state);
    assert_eq!((overflow.findings_len(), overflow.alerts), (1, 500));
    assert_eq!(overflow.origin.to_string(), "lab-7, too many findings");
    assert_eq!(state.counters().overflowed, 500);
    assert_eq!(
        restored(&state).incidents.overflowing(state.now()).count(),
        1
    );

    let incident = latest_incident(&state, "flood+lab-7").unwrap();
    assert_eq!(&*incident.rules[1].name, "theft");

    // The receiver learns of the first of these alerts in a message, and of the rest in a summary.
    run(&mut state, "100s tick", &mut String::new());
    let summarised = deliver_all(&mut state)
        .into_iter()
        .find_map(|it| match it.content {
            Content::RateLimitSummary(summary) => Some(summary.alerts),
            Content::Finding(_) | Content::Group(_) => None,
        });
    assert_eq!(summarised, Some(499));
}

#[test]
fn crowded_sender_loses_its_least_severe_incidents_after_a_day_and_they_are_expired() {
    let mut state = State::default();
    run(
        &mut state,
        "0s direct mild/a+lab-7@slack other/a+db-1@slack",
        &mut String::new(),
    );
    deliver_all(&mut state);
    flood(&mut state, 45_000, "none", with_new_origin);
    let status = |state: &State, origin| latest_incident(state, origin).unwrap().status;

    state.apply(command(UnixMillis(DAY_MS / 2), "tick", &[]));
    assert_eq!(state.counters().incidents_expired, 0);

    state.expiry_clock.confirm(UnixMillis(2 * DAY_MS));
    state.apply(command(UnixMillis(2 * DAY_MS), "tick", &[]));
    assert_eq!(status(&state, "mild+lab-7"), IncidentStatus::Expired);
    assert_eq!(status(&state, "other+db-1"), IncidentStatus::Open);
    assert_eq!(
        state.incidents_by_status()[3],
        (IncidentStatus::Resolved, 0)
    );
    assert!(state.incidents.are_shares_right());

    // The expiry is reported to the receiver, to health and in the audit log.
    let events = Vec::from_iter(deliver_all(&mut state).into_iter().map(|it| it.event));
    assert_eq!(events, [NotificationEvent::Expired]);
    assert_eq!(state.last_expiry_at(), Some(state.now()));
    assert_eq!(
        &*state.audit_log().next().unwrap().change.action,
        "expire incident"
    );

    // The sender has room again, and a person can still decide about an expired incident.
    run(
        &mut state,
        "172801s direct next/a+lab-7",
        &mut String::new(),
    );
    run(
        &mut state,
        "172801s resolve mild+lab-7 benign",
        &mut String::new(),
    );
    assert_eq!(status(&state, "next+lab-7"), IncidentStatus::Open);
    assert_eq!(status(&state, "mild+lab-7"), IncidentStatus::Resolved);
}

#[test]
fn receiver_that_is_down_gets_summaries_of_a_flood_and_takes_nothing_from_others() {
    let mut state = State::default();
    flood(&mut state, 100, "down", with_large_body);

    // The share of one sender is 16 MiB.
    let counters = state.counters();
    assert_eq!(
        (counters.routed_notified, counters.routed_overflowed),
        (64, 36)
    );

    // Another sender still has room at this receiver, and the flooding one at another receiver.
    run(
        &mut state,
        "1s direct a+db-1@down a+lab-7@hook",
        &mut String::new(),
    );
    assert_eq!(state.counters().routed_notified, 66);
}

#[test]
fn flood_of_inhibition_sources_leaves_room_for_other_senders() {
    let mut state = State::default();
    flood(&mut state, 20_000, "none", |alert, number| {
        let source = Inhibition {
            key: InhibitionKey(number + 8),
            source_for_ms: Some(60_000),
            is_target: false,
        };
        alert.inhibitions = [source].into();
    });
    run(&mut state, "1s direct cause effect", &mut String::new());

    let counters = state.counters();
    assert_eq!(
        (counters.inhibition_sources_dropped, counters.inhibited),
        (15_000, 1)
    );
}

#[test]
fn dead_letters_of_a_flood_evict_none_of_another_sender() {
    let mut state = State::default();
    for number in 1..=crate::delivery::dead_letters::LETTERS_MAX + 5 {
        let host = if number == 1 { "db-1" } else { "lab-7" };
        for line in [
            format!("{number}s direct a{number}+{host}"),
            format!("{number}s claim {number}"),
            format!("{number}s rejected {number}/1"),
        ] {
            run(&mut state, &line, &mut String::new());
        }
    }

    let first_left = Vec::from_iter(state.notifications().take(2).map(|it| it.id.0));
    assert_eq!(first_left, [1, 7]);
}

#[test]
fn sender_cannot_use_up_the_limits_of_an_incident_for_another() {
    let mut state = state_with_overflow();
    assert_eq!(state.counters().overflowed, 1);

    // Another agent reports the same rule from the same origin, as in a shared workload.
    flood(&mut state, 2, "inbox", |alert, _| {
        alert.sender.name = "db-1".into()
    });
    assert_eq!(state.counters().overflowed, 1);
}

#[test]
fn one_finding_in_ever_new_pods_stays_within_the_share() {
    let mut state = State::default();
    flood(&mut state, 320_000, "none", |alert, number| {
        alert.fingerprint = Fingerprint(0);
        alert.pod = format!("pod-{number}").into();
    });

    assert_eq!(overflow_incident(&state).findings_len(), 1);
}

#[test]
fn crowded_sender_loses_no_incident_and_no_message_in_which_another_has_a_part() {
    // The flooding sender begins the incident of a workload, and an incident group that has another host too.
    let mut state = State::default();
    for line in [
        "0s direct shop/a+=lab-7@pager shop/a+=db-1@pager row/a+lab-7@pager row/a+db-1@pager",
        "30s tick",
    ] {
        run(&mut state, line, &mut String::new());
        deliver_all(&mut state);
    }

    flood(&mut state, 100, "pager", |alert, number| {
        with_new_origin(alert, number);
        with_large_body(alert, number);
    });
    deliver_all(&mut state);
    flood(&mut state, 45_000, "none", with_new_origin);
    state.expiry_clock.confirm(UnixMillis(2 * DAY_MS));
    state.apply(command(UnixMillis(2 * DAY_MS), "tick", &[]));
    assert!(state.counters().messages_evicted > 0);

    let statuses = ["row+lab-7", "row+db-1", "shop"]
        .map(|origin| latest_incident(&state, origin).unwrap().status);
    assert_eq!(
        statuses,
        [
            IncidentStatus::Expired,
            IncidentStatus::Open,
            IncidentStatus::Open
        ]
    );

    // The receiver still gets an update when either of the two open incidents is acknowledged.
    deliver_all(&mut state);
    for origin in ["shop", "row+db-1"] {
        let line = format!("172801s acknowledge {origin}");
        run(&mut state, &line, &mut String::new());
        let statuses = Vec::from_iter(deliver_all(&mut state).iter().map(|it| it.event.status()));
        assert_eq!(statuses, [IncidentStatus::Acknowledged], "{origin}");
    }
}

#[test]
fn acknowledged_overflow_incident_still_reports_its_further_alerts() {
    let mut state = state_with_overflow();
    let id = overflow_incident(&state).id;
    state.incidents.change(id, |incident| {
        incident.status = IncidentStatus::Acknowledged
    });
    let summarised = state.counters().routed_rate_limited;

    flood(&mut state, 1, "inbox", |_, _| {});

    assert_eq!(state.counters().acknowledged, 0);
    assert_eq!(state.counters().routed_rate_limited, summarised + 1);
}

#[test]
fn rule_above_the_limit_begins_a_new_incident() {
    let mut state = State::default();

    flood(
        &mut state,
        RULES_MAX as u128 + 1,
        "inbox",
        |alert, number| {
            alert.rule = format!("rule {number}").into();
        },
    );

    let mut rules = Vec::from_iter(state.incidents().map(|incident| incident.rules.len()));
    rules.sort_unstable();
    assert_eq!(rules, [1, RULES_MAX]);
    assert_eq!(state.counters().overflowed, 0);
}
