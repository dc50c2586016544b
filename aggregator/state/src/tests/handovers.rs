//! Tests for key handovers.

use super::*;

const NOW: UnixMillis = UnixMillis(1_000);
const TOKEN_HASH: SecretHash = [7; 32];

fn invite(state: &mut State, needs_keys: bool) -> KeyGrant {
    let change = MembershipChange::Add {
        name: "four".into(),
        raft: "four:5051".into(),
        ingest: "four:5050".into(),
        token_hash: TOKEN_HASH,
        needs_keys,
    };
    state.apply(Command::ChangeMembership {
        at: NOW,
        author: ada(),
        change,
    });

    let (member_id, _) = state.membership().joining().next().unwrap();
    KeyGrant::Member {
        member_id,
        token_hash: TOKEN_HASH,
    }
}

/// Returns whether the handover was accepted.
fn hand_over(state: &mut State, grant: &KeyGrant) -> bool {
    let router = Router {
        root: Route::root("hook".into(), Vec::new()),
        inhibit_rules: Vec::new(),
    };
    let client = "::ffff:192.0.2.7".parse().ok();
    let handover = KeyHandover::new(grant.clone(), &ada(), client, &router, POLICY, NOW);

    let action = UserAction::HandOverKeys(handover.into());
    let result = state.apply(Command::UserAction {
        at: NOW,
        author: ada(),
        action,
    });
    result.reply == Reply::UserAction(Ok(()))
}

#[test]
fn token_without_needs_keys_yields_no_keys() {
    let mut state = State::default();
    let grant = invite(&mut state, false);

    assert!(!hand_over(&mut state, &grant));
    assert_eq!(state.counters().accepted, 0);
}

#[test]
fn each_token_yields_one_handover_with_its_own_incident() {
    let mut state = State::default();
    for count in 1..=2 {
        let grant = invite(&mut state, true);
        assert!(hand_over(&mut state, &grant));
        assert!(!hand_over(&mut state, &grant));
        assert_eq!(
            (state.incidents().count(), state.outbox_len()),
            (count, count)
        );
    }

    let entry = state.audit_log().next().unwrap();
    assert_eq!(&*entry.change.after, "from 192.0.2.7");
    assert_eq!(state.imbalance(), 0);
}

#[test]
fn silences_neither_suppress_nor_cancel_a_handover_alert() {
    let silence = |number| command(NOW, "silence", &[number, "0", "60", "source=internal"]);
    let mut state = State::default();
    let grant = invite(&mut state, true);

    state.apply(silence("1"));
    assert!(hand_over(&mut state, &grant));
    state.apply(silence("2"));

    assert_eq!(state.silences().count(), 2);
    assert_eq!((state.incidents().count(), state.outbox_len()), (1, 1));
}
