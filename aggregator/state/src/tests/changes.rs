//! Tests for subscriptions to incident changes.

use super::*;

fn deliver_to_tickets(state: &mut State) -> Vec<String> {
    let describe = |notification: &Notification| {
        let NotificationEvent::Changed(change) = &notification.event else {
            return "finding".to_owned();
        };
        let [assignee, by] =
            [&change.assignee, &change.by].map(|name| name.as_deref().unwrap_or("-"));
        format!("{} for {assignee} by {by}", change.status.name())
    };
    deliver_due(state, "tickets", None)
        .iter()
        .map(describe)
        .collect()
}

fn assign(state: &mut State, origin: &str, name: &str) {
    let seen = vec![latest_incident(state, origin).unwrap().as_seen()];
    let decision = Decision::Assign(Some(name.into()));
    state.apply(decide(state.now(), seen, decision, ""));
}

#[test]
fn subscriber_gets_every_change_in_order_after_an_outage() {
    let mut state = State::default();
    run_script(
        &mut state,
        &[
            "0s direct a/shell->tickets,hook",
            "0s claim 1",
            "0s failed 1/1",
            "1s acknowledge a",
        ],
    );
    assign(&mut state, "a", "zoe");
    run_script(&mut state, &["2s direct a/miner(critical)->none"]);
    assert!(deliver_to_tickets(&mut state).is_empty());

    run_script(&mut state, &["20s resolve a benign"]);
    assert_eq!(
        deliver_to_tickets(&mut state),
        [
            "finding",
            "acknowledged for ada by ada",
            "acknowledged for zoe by ada",
            "open for zoe by -",
            "resolved for zoe by ada"
        ]
    );
    assert_eq!(deliver_due(&mut state, "hook", None).len(), 1);

    run_script(&mut state, &["90000s tick", "90001s reopen a"]);
    assert_eq!(deliver_to_tickets(&mut state), ["open for - by ada"]);
}

#[test]
fn change_does_not_overtake_a_batched_finding() {
    let mut state = State::default();
    run_script(
        &mut state,
        &["0s direct a/shell+x->tickets a/shell+y->tickets"],
    );
    assert_eq!(deliver_to_tickets(&mut state), ["finding"]);

    run_script(&mut state, &["1s resolve a+y benign"]);
    assert_eq!(
        deliver_to_tickets(&mut state),
        ["finding", "resolved for ada by ada"]
    );
}

#[test]
fn backlog_over_quota_keeps_the_latest_change() {
    let mut state = State::default();
    run_script(&mut state, &["0s direct a/shell->tickets"]);
    for number in 0..100 {
        assign(&mut state, "a", &format!("{}{number}", "x".repeat(100_000)));
    }

    let delivered = deliver_to_tickets(&mut state);
    assert!(delivered.len() < 50);
    assert_eq!(delivered.len() as u64 + state.counters().canceled, 101);
    assert!(delivered.last().unwrap().ends_with("x99 by ada"));
}
