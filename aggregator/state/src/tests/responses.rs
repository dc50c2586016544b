//! Tests for the records that agents send about response actions, such as killing a process. A
//! record is added to an incident's log, up to a limit, and doesn't count as a finding.

use tiercel_alert::InternalRule;
use tiercel_proto::response::{Action, Outcome, Record, Requester};

use super::*;

/// Admits a response record from `agent` with the same origin as `trigger`.
fn admit_record(state: &mut State, trigger: &StoredAlert, agent: &str, record: &Record) {
    let stored = StoredAlert {
        origin: trigger.origin.clone(),
        response: Some(Box::new(record.clone())),
        ..alert_from(agent, "record")
    };
    admit_alert(state, stored);
}

fn admit_alert(state: &mut State, alert: StoredAlert) {
    let batch = Batch {
        numbering: Numbering::Direct,
        items: vec![Item::Alert(alert)],
    };
    state.apply(admit(state.now().plus_ms(20), vec![batch]));
}

fn record(id: u32, outcome: Outcome) -> Record {
    let rule = "miner".to_owned();
    Record {
        outcome,
        ..Record::new(id.to_string(), Action::Kill, Requester::Policy { rule })
    }
}

fn logged_outcomes(state: &State) -> Vec<Outcome> {
    let entries = state.incidents().flat_map(|incident| &incident.log);
    let outcomes = entries.filter_map(|entry| {
        let IncidentEvent::Responded { record, .. } = &entry.event else {
            return None;
        };
        Some(record.outcome)
    });
    outcomes.collect()
}

#[test]
fn record_is_logged_once_and_only_from_an_involved_agent() {
    let mut state = State::default();
    let attack = alert_from("web-1", "miner");
    admit_alert(&mut state, attack.clone());
    let before = Arc::clone(state.incidents().next().unwrap());

    let with_incident_id = Record {
        requester: Requester::User {
            author: "ada".to_owned(),
            note: String::new(),
            incident: before.id.to_string(),
        },
        ..record(2, Outcome::Applied)
    };
    admit_record(&mut state, &attack, "evil", &record(1, Outcome::Applied));
    admit_record(&mut state, &attack, "evil", &with_incident_id);
    assert_eq!(logged_outcomes(&state), []);

    for outcome in [Outcome::Applied, Outcome::Applied, Outcome::Undone] {
        admit_record(&mut state, &attack, "web-1", &record(1, outcome));
    }
    assert_eq!(logged_outcomes(&state), [Outcome::Applied, Outcome::Undone]);

    let after = Vec::from_iter(state.incidents());
    assert_eq!(after.len(), 1);
    assert_eq!(
        (after[0].revision, &after[0].rules),
        (before.revision, &before.rules)
    );
    assert_eq!(state.imbalance(), 0);
}

#[test]
fn rejections_leave_room_for_an_action_and_are_charged_to_their_agent() {
    let mut state = State::default();
    let attack = alert_from("web-1", "miner");
    admit_alert(&mut state, attack.clone());

    for id in 0..1_000 {
        admit_record(&mut state, &attack, "web-1", &record(id, Outcome::Rejected));
    }
    admit_record(
        &mut state,
        &attack,
        "web-1",
        &record(1_000, Outcome::Applied),
    );

    let logged = logged_outcomes(&state);
    assert_eq!((logged.len(), logged.last()), (26, Some(&Outcome::Applied)));
    assert!(state.incidents.quotas_are_consistent());
}

#[test]
fn spoofed_record_is_an_ordinary_finding() {
    let mut state = State::default();
    let attack = alert_from("web-1", "miner");
    admit_alert(&mut state, attack.clone());

    let mut alert = v1::OriginFields::default().to_alert("web-1");
    alert.rule = "Tiercel response".into();
    alert.source = "response".into();
    for (name, value) in record(1, Outcome::Applied).fields() {
        alert.add_field(&name, value);
    }
    let body = v1::Alert::from(&alert).encode_to_vec().into();
    let spoofed = StoredAlert {
        origin: attack.origin,
        ..StoredAlert::new(&alert, attack.sender, body)
    };
    admit_alert(&mut state, spoofed);

    assert_eq!(logged_outcomes(&state), []);
    assert_eq!(state.incidents().next().unwrap().rules.len(), 2);
}

fn pause(id: u32, outcome: Outcome) -> Record {
    Record {
        action: Action::Pause,
        ..record(id, outcome)
    }
}

/// Returns the notices about ended containments that Slack, a pager and a mailbox get.
fn deliver_notices(state: &mut State) -> [Vec<Notification>; 3] {
    [("slack", Some("ts")), ("pager", Some("")), ("inbox", None)].map(|(receiver, reference)| {
        let mut delivered = deliver_due(state, receiver, reference);
        delivered.retain(|notification| {
            notification.content.rule() == InternalRule::ContainmentEnded.name()
        });
        delivered
    })
}

#[test]
fn kill_is_reported_once_and_only_in_a_chat_thread() {
    let (mut state, attack) = paused_incident();
    for (id, outcome) in [
        (2, Outcome::Applied),
        (2, Outcome::Applied),
        (3, Outcome::Rejected),
    ] {
        admit_record(&mut state, &attack, "web-1", &record(id, outcome));
    }

    let receivers = [("slack", Some("ts")), ("pager", Some("")), ("inbox", None)];
    let rules = receivers.map(|(receiver, reference)| {
        let delivered = deliver_due(&mut state, receiver, reference);
        Vec::from_iter(
            delivered
                .iter()
                .map(|notification| notification.content.rule().to_string()),
        )
    });
    assert_eq!(rules, [&["Processes killed"][..], &[], &[]]);
}

fn paused_incident() -> (State, StoredAlert) {
    let mut state = State::default();
    let attack = alert("a/miner(critical)", "slack,pager,inbox");
    admit_alert(&mut state, attack.clone());
    admit_record(&mut state, &attack, "web-1", &pause(1, Outcome::Applied));
    assert!(deliver_notices(&mut state).iter().all(Vec::is_empty));
    (state, attack)
}

#[test]
fn expiry_replies_once_despite_a_full_log_and_a_silence() {
    let (mut state, attack) = paused_incident();
    run_script(&mut state, &["1s silence 1 0 1000 hostname=web-1"]);
    for id in 2..100 {
        admit_record(&mut state, &attack, "web-1", &record(id, Outcome::Applied));
    }
    for outcome in [Outcome::Expired, Outcome::Applied, Outcome::Expired] {
        admit_record(&mut state, &attack, "web-1", &pause(1, outcome));
    }

    for notices in deliver_notices(&mut state) {
        assert_eq!(notices.len(), 1);
        assert!(notices[0].incident.as_ref().unwrap().is_reply);
    }
}

#[test]
fn expiry_notifies_in_an_incident_with_more_senders_than_it_lists() {
    let (mut state, attack) = paused_incident();
    for node in 0..40 {
        let sender = alert_from(&format!("node-{node}"), "miner").sender;
        admit_alert(
            &mut state,
            StoredAlert {
                sender,
                ..attack.clone()
            },
        );
    }
    for outcome in [Outcome::Applied, Outcome::Expired] {
        admit_record(&mut state, &attack, "node-39", &pause(2, outcome));
    }

    assert_eq!(
        deliver_notices(&mut state).map(|notices| notices.len()),
        [1; 3]
    );
    assert!(state.incidents.quotas_are_consistent());
}

#[test]
fn record_from_another_cluster_is_ignored_in_a_widespread_incident() {
    let (mut state, mut attack) = paused_incident();
    for node in 0..40 {
        let sender = alert_from(&format!("node-{node}"), "miner").sender;
        admit_alert(
            &mut state,
            StoredAlert {
                sender,
                ..attack.clone()
            },
        );
    }
    let before = logged_outcomes(&state);

    attack.origin.cluster = "staging".into();
    admit_record(
        &mut state,
        &attack,
        "node-1@staging",
        &record(7, Outcome::Applied),
    );
    assert_eq!(logged_outcomes(&state), before);
}

#[test]
fn expiry_reopens_an_ended_incident_and_pages_again() {
    let (mut state, attack) = paused_incident();
    run_script(&mut state, &["1s acknowledge a"]);
    deliver_notices(&mut state);
    run_script(&mut state, &["20000s tick"]);
    admit_record(&mut state, &attack, "web-1", &pause(1, Outcome::Expired));

    let [slack, pager, inbox] = deliver_notices(&mut state);
    assert_eq!([slack.len(), pager.len(), inbox.len()], [1; 3]);
    assert_eq!(slack[0].thread.as_deref(), Some("ts"));
    assert_eq!(pager[0].thread, None);
    assert_eq!(pager[0].thread_priority(), Priority::Critical);

    let incident = latest_incident(&state, "a").unwrap();
    assert_eq!(incident.status, IncidentStatus::Open);
    assert_eq!(incident.assignee.as_deref(), Some("ada"));
}

#[test]
fn undo_foreign_expiry_and_expiry_after_resolution_are_quiet() {
    let (mut state, attack) = paused_incident();
    admit_record(&mut state, &attack, "web-1", &pause(2, Outcome::Undone));
    admit_record(&mut state, &attack, "evil", &pause(1, Outcome::Expired));
    run_script(&mut state, &["1s resolve a benign"]);
    admit_record(&mut state, &attack, "web-1", &pause(1, Outcome::Expired));

    assert!(deliver_notices(&mut state).iter().all(Vec::is_empty));
}

#[test]
fn flood_of_expiries_is_summarized() {
    let (mut state, attack) = paused_incident();
    for id in 0..300 {
        admit_record(&mut state, &attack, "web-1", &pause(id, Outcome::Expired));
    }
    run_script(&mut state, &["100s tick"]);

    let [slack, ..] = deliver_notices(&mut state);
    assert!(slack.len() < 20, "{}", slack.len());
    assert!(
        slack
            .iter()
            .any(|notice| matches!(notice.content, Content::RateLimitSummary(_)))
    );
}

#[test]
fn expiry_reaches_a_receiver_whose_first_message_is_still_waiting() {
    let mut state = State::default();
    let attack = alert("a/miner", "chat");
    admit_alert(&mut state, attack.clone());
    assert!(deliver_due(&mut state, "chat", None).is_empty());

    admit_record(&mut state, &attack, "web-1", &pause(1, Outcome::Expired));

    let delivered = deliver_due(&mut state, "chat", None);
    assert_eq!(delivered.len(), 2);
    assert!(
        delivered.iter().any(
            |notification| notification.content.rule() == InternalRule::ContainmentEnded.name()
        )
    );
}
