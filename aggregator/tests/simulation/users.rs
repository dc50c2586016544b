//! Simulated users who silence alerts and acknowledge or resolve incidents in response to
//! notifications.

use std::time::Instant;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use tiercel_detection::search::matcher::Matcher;
use tiercel_state::{
    Author, AuthorKind, Classification, Decision, Finding, Matchers, Seen, SeenIncident, Silence,
    UnixMillis, UserAction,
};
use uuid::Uuid;

use super::agent::RULE_COUNT;
use super::invariant_checker::InvariantChecker;
use super::lan::Lan;
use super::notification_checker::Subject;
use super::up_to;

/// The maximum interval between actions.
const INTERVAL_MS_MAX: u64 = 3_000;

const SILENCE_MS_MAX: u64 = 10_000;

/// Performs random actions until `busy_until`.
pub(super) async fn run(lan: Lan, checker: InvariantChecker, busy_until: Instant) {
    while Instant::now() < busy_until {
        tokio::time::sleep(up_to(INTERVAL_MS_MAX)).await;
        let Some(leader) = lan.leader() else { continue };
        let action = match checker.findings().choose(&mut rand::rng()) {
            Some(finding) if rand::random() => acknowledge(finding),
            Some(finding) if rand::random() => resolve(finding),
            Some(_) | None => silence(leader.cluster.read(|state| state.now()), RULE_COUNT),
        };
        let author = Author::new(AuthorKind::Certificate, "alice");
        let result = leader.cluster.apply_user_action(author, action).await;
        checker.log(format!("alice changed the state: {result:?}"));
    }
}

/// Silences a random rule, either on all hosts or on one.
pub(super) fn silence(now: UnixMillis, rule_count: u64) -> UserAction {
    let rng = &mut rand::rng();
    let rule = format!("rule = \"rule {}\"", rng.random_range(0..rule_count));
    let hostname = rng
        .random::<bool>()
        .then(|| format!("hostname = web-{}", rng.random_range(1..=3)));
    let matchers = [Some(rule), hostname]
        .iter()
        .flatten()
        .map(|text| Matcher::parse(text).unwrap())
        .collect();
    UserAction::SetSilence(Silence {
        id: Uuid::from_u128(rng.random()),
        matchers: Matchers::new(matchers),
        starts_at: now,
        ends_at: now.plus(up_to(SILENCE_MS_MAX)),
        author: "".into(),
        comment: "".into(),
        updated_at: now,
        alerts: 0,
        recurrence: None,
    })
}

pub(super) fn resolve(finding: &Finding) -> UserAction {
    decide(
        finding,
        Decision::Resolve(Some(Classification::TruePositive)),
    )
}

pub(super) fn acknowledge(finding: &Finding) -> UserAction {
    decide(finding, Decision::Acknowledge)
}

/// Returns a decision on a finding's incident. The decision's note holds the finding's origin, so
/// that the notification checker can detect a decision that suppresses alerts from another origin.
fn decide(finding: &Finding, decision: Decision) -> UserAction {
    let seen = finding.incident.map(|id| SeenIncident {
        id,
        seen: Seen::Unchecked,
    });
    UserAction::Decide {
        incidents: Vec::from_iter(seen),
        decision,
        note: Subject::from_alert(&finding.alert).origin().into(),
    }
}
