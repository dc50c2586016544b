//! Tests for per-sender quotas: an alert flood from one sender must not affect other senders.

use super::*;
use crate::triage::incident::{FINDINGS_PER_RULE_MAX, RULES_MAX};

const DAY_MS: u64 = 86_400_000;

/// Admits `count` critical alerts from agent `lab-7`, each a distinct finding.
fn flood(
    state: &mut State,
    count: u128,
    receivers: &str,
    customize: impl Fn(&mut StoredAlert, u128),
) {
    let template = alert("flood/noise+lab-7(critical)", receivers);
    let first = u128::from(state.counters().accepted);

    for batch_start in (first..first + count).step_by(1_000) {
        let items = (batch_start..(batch_start + 1_000).min(first + count)).map(|number| {
            let mut alert = template.clone();
            alert.fingerprint = Fingerprint(number);
            alert.spread_key = SpreadKey(number);
            customize(&mut alert, number);
            Item::Alert(alert)
        });
        let batch = Batch {
            numbering: Numbering::Direct,
            items: items.collect(),
        };
        state.apply(admit(state.now().plus_ms(20), vec![batch]));
    }
    assert_eq!(state.imbalance(), 0);
    assert!(state.incidents.quotas_are_consistent());
}

fn with_new_origin(alert: &mut StoredAlert, number: u128) {
    alert.origin.key = OriginKey(number);
    alert.incident_group = IncidentGroupKey(number);
    alert.hostname = format!("host-{number}").into();
    alert.resource = alert.hostname.clone();
}

/// Gives the alert a 256 KiB output and a unique rule. This bypasses the per-rule rate limit,
/// leaving only the sender's memory quota.
fn with_large_body(alert: &mut StoredAlert, number: u128) {
    alert.rule = format!("rule {number}").into();

    // In protobuf, the last occurrence of a field wins.
    let output = v1::Alert {
        output: "x".repeat(256 << 10),
        ..v1::Alert::default()
    };
    alert.body = [&alert.body, &*output.encode_to_vec()].concat().into();
}

/// Returns a state in which `lab-7` has just exceeded the per-rule finding limit.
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
    overflow.expect("the flood should create an overflow incident")
}

#[test]
fn million_findings_do_not_affect_other_senders() {
    let mut state = State::default();
    for line in [
        "0s direct open/a+db-1(critical)->pager taken/a+db-1->pager known/a+db-1->pager",
        "1s acknowledge taken+db-1",
        "1s resolve known+db-1 benign",
    ] {
        run_line(&mut state, line, &mut String::new());
        deliver_all(&mut state);
    }
    let before: Vec<Arc<Incident>> = state.incidents().cloned().collect();

    // Flood with a single origin, then with unique origins, then with unique rules as well.
    flood(&mut state, 400_000, "pager", |_, _| {});
    flood(&mut state, 400_000, "pager", with_new_origin);
    flood(&mut state, 200_000, "pager", |alert, number| {
        with_new_origin(alert, number);
        alert.rule = format!("rule {number}").into();
    });

    for incident in &before {
        assert_eq!(state.incident(incident.id), Some(incident));
    }
    let overflowing = Vec::from_iter(
        state
            .overflowing_senders(state.now())
            .map(|sender| &*sender.name),
    );
    assert_eq!(overflowing, ["lab-7"]);
    assert!(state.incidents().count() < 50_000);
    let encoded = state.encode().unwrap();
    assert!(encoded.len() < 40 << 20, "{} bytes", encoded.len());

    // A snapshot or checksum of the full tables needs little additional memory.
    let mut chunks = Vec::new();
    state
        .encode_in_chunks(&mut |chunk| chunks.push(chunk.to_vec()))
        .unwrap();
    assert!(chunks.len() > 1 && chunks.concat() == encoded);

    // The next attack on `db-1` gets its own incident and an immediate notification. Resolving an
    // earlier `db-1` incident still updates the receiver.
    deliver_all(&mut state);
    run_line(
        &mut state,
        "30s direct new/noise+db-1(critical)->pager",
        &mut String::new(),
    );
    run_line(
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
fn excess_findings_collapse_without_masking_other_rules() {
    let mut state = State::default();
    flood(
        &mut state,
        u128::from(FINDINGS_PER_RULE_MAX) + 500,
        "inbox",
        |_, _| {},
    );
    run_line(
        &mut state,
        "5s direct flood/theft+lab-7(critical)->inbox",
        &mut String::new(),
    );

    let overflow = overflow_incident(&state);
    assert_eq!((overflow.finding_count(), overflow.alerts), (1, 500));
    assert_eq!(overflow.origin.to_string(), "lab-7, too many findings");
    assert_eq!(state.counters().overflowed, 500);
    assert_eq!(
        snapshot_round_trip(&state)
            .incidents
            .overflowing_senders(state.now())
            .count(),
        1
    );

    let incident = latest_incident(&state, "flood+lab-7").unwrap();
    assert_eq!(&*incident.rules[1].name, "theft");

    // The first overflow alert gets a message, and the rest get a summary.
    run_line(&mut state, "100s tick", &mut String::new());
    let summarized =
        deliver_all(&mut state)
            .into_iter()
            .find_map(|notification| match notification.content {
                Content::RateLimitSummary(summary) => Some(summary.alerts),
                Content::Finding(_) | Content::Group(_) => None,
            });
    assert_eq!(summarized, Some(499));
}

#[test]
fn quota_pressure_expires_least_severe_incidents_after_a_day() {
    let mut state = State::default();
    run_line(
        &mut state,
        "0s direct mild/a+lab-7->slack other/a+db-1->slack",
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
    assert!(state.incidents.quotas_are_consistent());

    // The expiry is reported to the receiver, the health check and the audit log.
    let events = Vec::from_iter(
        deliver_all(&mut state)
            .into_iter()
            .map(|notification| notification.event),
    );
    assert_eq!(events, [NotificationEvent::Expired]);
    assert_eq!(state.last_incident_expired_at(), Some(state.now()));
    assert_eq!(
        &*state.audit_log().next().unwrap().change.action,
        "expire incident"
    );

    // The sender has room again, and an expired incident can still be triaged.
    run_line(
        &mut state,
        "172801s direct next/a+lab-7",
        &mut String::new(),
    );
    run_line(
        &mut state,
        "172801s resolve mild+lab-7 benign",
        &mut String::new(),
    );
    assert_eq!(status(&state, "next+lab-7"), IncidentStatus::Open);
    assert_eq!(status(&state, "mild+lab-7"), IncidentStatus::Resolved);
}

#[test]
fn quota_pressure_evicts_confirmed_incidents_only_after_90_days() {
    let mut state = State::default();
    for (day, origin) in [(0, "old"), (89, "recent")] {
        let seconds = day * DAY_MS / 1_000;
        for line in [
            format!("{seconds}s direct {origin}/a+lab-7"),
            format!("{seconds}s resolve {origin}+lab-7 true_positive"),
        ] {
            run_line(&mut state, &line, &mut String::new());
        }
    }

    flood(&mut state, 45_000, "none", with_new_origin);
    state.expiry_clock.confirm(UnixMillis(91 * DAY_MS));
    state.apply(command(UnixMillis(91 * DAY_MS), "tick", &[]));

    assert!(latest_incident(&state, "old+lab-7").is_none());
    assert!(
        latest_incident(&state, "recent+lab-7")
            .unwrap()
            .is_confirmed()
    );
    assert!(state.incidents.quotas_are_consistent());
}

#[test]
fn delivery_quota_is_per_sender_and_receiver() {
    let mut state = State::default();
    flood(&mut state, 100, "down", with_large_body);

    // Each sender's quota is 16 MiB.
    let counters = state.counters();
    assert_eq!(
        (counters.routed_notified, counters.routed_overflowed),
        (64, 36)
    );

    // Other senders can still use this receiver, and the flooding sender can still use other
    // receivers.
    run_line(
        &mut state,
        "1s direct a+db-1->down a+lab-7->hook",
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
    run_line(&mut state, "1s direct cause effect", &mut String::new());

    let counters = state.counters();
    assert_eq!(
        (counters.inhibition_sources_dropped, counters.inhibited),
        (15_000, 1)
    );
}

#[test]
fn flood_evicts_only_its_own_dead_letters() {
    let mut state = State::default();
    for number in 1..=crate::delivery::dead_letters::DEAD_LETTERS_MAX + 5 {
        let host = if number == 1 { "db-1" } else { "lab-7" };
        for line in [
            format!("{number}s direct a{number}+{host}"),
            format!("{number}s claim {number}"),
            format!("{number}s rejected {number}/1"),
        ] {
            run_line(&mut state, &line, &mut String::new());
        }
    }

    let oldest_remaining = Vec::from_iter(state.notifications().take(2).map(|letter| letter.id.0));
    assert_eq!(oldest_remaining, [1, 7]);
}

#[test]
fn incident_limits_are_per_sender() {
    let mut state = state_with_overflow();
    assert_eq!(state.counters().overflowed, 1);

    // Another agent reports the same rule from the same origin, as in a shared workload.
    flood(&mut state, 2, "inbox", |alert, _| {
        alert.sender.name = "db-1".into()
    });
    assert_eq!(state.counters().overflowed, 1);
}

#[test]
fn pod_churn_stays_within_quota() {
    let mut state = State::default();
    flood(&mut state, 320_000, "none", |alert, number| {
        alert.fingerprint = Fingerprint(0);
        alert.pod = format!("pod-{number}").into();
    });

    assert_eq!(overflow_incident(&state).finding_count(), 1);
}

#[test]
fn quota_pressure_spares_shared_incidents_and_messages() {
    // Before it floods, lab-7 opens a workload incident (`shop`) and an incident group (`job`). It
    // shares both with db-1.
    let mut state = State::default();
    for line in [
        "0s direct shop/a+=lab-7->pager shop/a+=db-1->pager job/a+lab-7->pager job/a+db-1->pager",
        "30s tick",
    ] {
        run_line(&mut state, line, &mut String::new());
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

    let statuses = ["job+lab-7", "job+db-1", "shop"]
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
    for origin in ["shop", "job+db-1"] {
        let line = format!("172801s acknowledge {origin}");
        run_line(&mut state, &line, &mut String::new());
        let statuses = Vec::from_iter(
            deliver_all(&mut state)
                .iter()
                .map(|notification| notification.event.status()),
        );
        assert_eq!(statuses, [IncidentStatus::Acknowledged], "{origin}");
    }
}

#[test]
fn acknowledged_overflow_incident_still_reports_new_alerts() {
    let mut state = state_with_overflow();
    let id = overflow_incident(&state).id;
    state.incidents.update(id, |incident| {
        incident.status = IncidentStatus::Acknowledged
    });
    let rate_limited_before = state.counters().routed_rate_limited;

    flood(&mut state, 1, "inbox", |_, _| {});

    assert_eq!(state.counters().acknowledged, 0);
    assert_eq!(
        state.counters().routed_rate_limited,
        rate_limited_before + 1
    );
}

#[test]
fn exceeding_the_rule_limit_opens_a_new_incident() {
    let mut state = State::default();

    flood(
        &mut state,
        RULES_MAX as u128 + 1,
        "inbox",
        |alert, number| {
            alert.rule = format!("rule {number}").into();
        },
    );

    let mut rule_counts = Vec::from_iter(state.incidents().map(|incident| incident.rules.len()));
    rule_counts.sort_unstable();
    assert_eq!(rule_counts, [1, RULES_MAX]);
    assert_eq!(state.counters().overflowed, 0);
}
