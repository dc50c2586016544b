//! Tests for key handovers.

use tiercel_tls::{ClientRole, Role};

use super::*;

const NOW: UnixMillis = UnixMillis(1_000);
const TOKEN_HASH: SecretHash = [7; 32];

fn invite(state: &mut State, needs_keys: bool) -> KeyGrant {
    invite_as(state, ada(), needs_keys)
}

fn invite_as(state: &mut State, author: Author, needs_keys: bool) -> KeyGrant {
    let change = MembershipChange::Add {
        name: "four".into(),
        raft: "four:5051".into(),
        ingest: "four:5050".into(),
        token_hash: TOKEN_HASH,
        needs_keys,
    };
    state.apply(Command::ChangeMembership {
        at: NOW,
        author,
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

fn act(state: &mut State, at: UnixMillis, action: UserAction) {
    let author = Author::new(AuthorKind::Certificate, "root");
    let result = state.apply(Command::UserAction { at, author, action });
    assert_eq!(result.reply, Reply::UserAction(Ok(())));
}

fn access(role: ClientRole, scope: &str) -> Access {
    Access {
        role,
        scope: scope.into(),
    }
}

fn eve() -> Author {
    Author::new(AuthorKind::User, "eve")
}

fn add_eve() -> UserAction {
    UserAction::ChangeAccount(AccountChange::AddUser {
        user: "eve".into(),
        access: access(ClientRole::Admin, ""),
        login: LoginMethod::None,
    })
}

fn update_eve(role: ClientRole, scope: &str, is_disabled: bool) -> UserAction {
    UserAction::ChangeAccount(AccountChange::UpdateUser {
        user: "eve".into(),
        access: access(role, scope),
        is_disabled,
    })
}

fn remove_eve() -> UserAction {
    UserAction::ChangeAccount(AccountChange::RemoveUser { user: "eve".into() })
}

fn log_in_eve_with_oidc(role: ClientRole) -> UserAction {
    UserAction::ChangeAccount(AccountChange::LogInWithOidc {
        user: "eve".into(),
        identity: OidcIdentity {
            issuer: "https://sso.example".into(),
            subject: "1".into(),
            name: "eve".into(),
        },
        access: access(role, ""),
        session_hash: [1; 32],
    })
}

fn revoke(role: Role, name: &str) -> UserAction {
    UserAction::Revoke(NewRevocation {
        role,
        name: name.into(),
        reason: "stolen".into(),
    })
}

#[test]
fn member_token_stays_canceled_after_its_creator_regains_access() {
    use ClientRole::{Admin, Responder};

    let restore = || update_eve(Admin, "", false);
    for [grant_access, take_access, restore_access] in [
        [add_eve(), update_eve(Admin, "", true), restore()],
        [add_eve(), update_eve(Responder, "", false), restore()],
        [add_eve(), update_eve(Admin, "rule = a", false), restore()],
        [add_eve(), remove_eve(), add_eve()],
        [Admin, Responder, Admin].map(log_in_eve_with_oidc),
    ] {
        let case = format!("{take_access:?}");
        let mut state = State::default();
        act(&mut state, NOW, grant_access);
        let grant = invite_as(&mut state, eve(), true);

        act(&mut state, NOW, take_access);
        let entry = state.audit_log().next().unwrap();
        assert_eq!(&*entry.change.object, "four", "{case}");
        assert_eq!(&*entry.change.before, "joining as member 1", "{case}");

        act(&mut state, NOW, restore_access);
        assert!(!hand_over(&mut state, &grant), "{case}");
        assert_eq!(state.membership().joining().count(), 0, "{case}");
    }
}

#[test]
fn revoking_a_client_cancels_only_its_earlier_member_tokens() {
    let mut state = State::default();
    let grant = invite(&mut state, true);
    act(&mut state, NOW, revoke(Role::Client, "ada"));
    assert!(!hand_over(&mut state, &grant));

    // Ada has a new certificate, which other revocations don't affect.
    let later = NOW.plus_ms(1_000);
    act(&mut state, later, revoke(Role::Agent, "web-1"));
    let grant = invite(&mut state, true);
    act(&mut state, later, revoke(Role::Agent, "ada"));
    act(&mut state, later, revoke(Role::Client, "eve"));
    assert!(hand_over(&mut state, &grant));
}

#[test]
fn new_account_does_not_inherit_tokens_from_its_namesake() {
    let creator = Creator {
        author: eve(),
        at: NOW,
    };
    let mut state = State::default();
    act(&mut state, NOW, add_eve());
    assert!(state.is_still_admin(&creator));

    act(&mut state, NOW.plus_ms(1), remove_eve());
    act(&mut state, NOW.plus_ms(2), add_eve());
    assert!(!state.is_still_admin(&creator));
}

#[test]
fn user_added_under_a_bad_clock_keeps_member_tokens_after_recovery() {
    let mut state = State::default();
    act(&mut state, NOW.plus_ms(60_000), add_eve());
    state.start_new_cluster(&NewCluster {
        cluster: uuid::Uuid::from_u128(2),
        member_id: 1,
        at: NOW,
        author: ada(),
        action: "recover",
        set_clock_back: true,
    });

    let grant = invite_as(&mut state, eve(), true);
    act(&mut state, NOW, revoke(Role::Agent, "web-1"));
    assert!(hand_over(&mut state, &grant));
}
