//! Tests for the records that agents send about response actions, such as killing a process. A
//! record is added to an incident's log, up to a limit, and doesn't count as a finding.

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
