//! Runs the simulation's alerts, users and notification checks directly against the state machine,
//! without a cluster. A seed takes only milliseconds, so this test can run enough seeds to reach
//! rare interleavings of alerts, silences and failed delivery attempts.

use rand::RngExt as _;
use rand::seq::IteratorRandom as _;
use tiercel_aggregator::ingest::Parser;
use tiercel_state::{
    Admission, AttemptResult, Author, AuthorKind, Batch, Command, Completion, Content, Effect,
    Item, Numbering, Owner, Record, Sender, SenderKind, State, UnixMillis,
};

use super::agent::random_alert;
use super::member::POLICY;
use super::notification_checker::NotificationChecker;
use super::{
    FIRST_SEED_ENV, RECEIVER_WITH_THREADS, SEEDS_DEFAULT, SEEDS_ENV, START_TIME, VERBOSE_ENV,
    number_from_env, route, users,
};

/// How many seeds this test runs for each seed of the full cluster simulation.
const SEEDS_FACTOR: u64 = 20;
const STEPS: u64 = 150;
/// Kept small so that silences often match.
const RULE_COUNT: u64 = 2;
const RECEIVERS: [&str; 3] = ["pager", "chat", RECEIVER_WITH_THREADS];
const OWNER: Owner = Owner {
    term: 1,
    member_id: 1,
    run_id: 1,
};

#[derive(Default)]
struct TriageSimulation {
    state: State,
    checker: NotificationChecker,
    records: Vec<Record>,
}

impl TriageSimulation {
    fn apply(&mut self, command: Command) {
        let records =
            self.state
                .apply(command)
                .effects
                .into_iter()
                .filter_map(|effect| match effect {
                    Effect::Record(record) => Some(record),
                    Effect::RecordActivity(_) | Effect::NotificationPending { .. } => None,
                });
        self.records.extend(records);
        assert_eq!(self.state.imbalance(), 0);
    }

    fn admit(&mut self, parser: &Parser, step: u64, received_at: UnixMillis) {
        let name = format!("web-{}", rand::random_range(1..=3)).into();
        let alert = random_alert(&name, rand::random_range(0..RULE_COUNT), step);
        let items = vec![Item::Alert(
            parser
                .parse_alert(
                    &alert,
                    Sender {
                        kind: SenderKind::Agent,
                        name,
                    },
                )
                .unwrap(),
        )];
        let batches = vec![Batch {
            numbering: Numbering::Direct,
            items,
        }];
        self.apply(Command::Admit(Admission {
            received_at,
            policy: POLICY,
            batches,
        }));
    }

    fn apply_user_action(&mut self, step: u64, at: UnixMillis) {
        let action = match self.checker.contents().choose(&mut rand::rng()) {
            Some(Content::Finding(finding)) if rand::random() => users::acknowledge(finding),
            Some(Content::Finding(finding)) if rand::random() => users::resolve(finding),
            Some(_) | None => users::silence(at, RULE_COUNT),
        };
        self.checker.record_action(step, at, action.clone());
        self.apply(Command::UserAction {
            at,
            author: Author::new(AuthorKind::Certificate, "alice"),
            action,
        });
    }

    fn claim(&mut self, at: UnixMillis) {
        let ids = RECEIVERS
            .iter()
            .flat_map(|name| self.state.due(&(*name).into(), at, usize::MAX))
            .collect();
        self.apply(Command::Claim {
            at,
            owner: OWNER,
            timeout_ms: 1,
            ids,
        });
    }

    /// Completes every claimed delivery attempt. Each attempt succeeds with probability
    /// `success_rate`, and a failed attempt can be retried immediately.
    fn complete(&mut self, at: UnixMillis, success_rate: f64) {
        let mut completions = Vec::new();
        for claim in self.state.open_claims() {
            let result = if rand::rng().random_bool(success_rate) {
                self.checker
                    .record_arrival(&self.state.notification(claim.id).unwrap().unwrap(), at);
                AttemptResult::Delivered { reference: None }
            } else {
                AttemptResult::Retry {
                    due: at,
                    may_have_arrived: rand::random(),
                    was_rejected: rand::rng().random_bool(0.1),
                    error: "down".into(),
                }
            };
            completions.push(Completion {
                id: claim.id,
                attempt: claim.attempt,
                result,
            });
        }
        self.apply(Command::Complete {
            at,
            owner: OWNER,
            completions,
        });
    }
}

/// Runs one random command sequence and describes each alert that a receiver should have been
/// notified about but wasn't.
fn find_unnotified(seed: u64) -> Vec<String> {
    tiercel_interpose::simulate(seed, START_TIME);
    let parser = Parser::new(route());
    let mut triage = TriageSimulation::default();
    let mut now = UnixMillis(0).plus(START_TIME);
    let interval_ms_max = rand::random_range(50..800);
    let success_rate = rand::random();

    for step in 0..STEPS {
        now = now.plus_ms(rand::random_range(0..interval_ms_max));
        match rand::random_range(0..20) {
            0 => triage.apply_user_action(step, now),
            1..=2 => triage.claim(now),
            3..=4 => triage.complete(now, success_rate),
            _ => triage.admit(&parser, step, now),
        }
        if std::env::var_os(VERBOSE_ENV).is_some() {
            println!("seed {seed}, step {step}:\n{:#?}", triage.state);
        }
    }

    // Deliver the remaining notifications without failures. This takes many rounds, because
    // notifications about the same subject are sent sequentially.
    for _ in 0..STEPS {
        now = now.plus_ms(10_000);
        triage.complete(now, 1.0);
        triage.claim(now);
    }
    triage
        .checker
        .find_unnotified(triage.records.iter(), &RECEIVERS)
}

#[test]
fn no_seed_loses_a_notification() {
    let first = number_from_env(FIRST_SEED_ENV, 1);
    for seed in first..first + SEEDS_FACTOR * number_from_env(SEEDS_ENV, SEEDS_DEFAULT) {
        // The RNG is thread-local, so each seed needs a fresh thread.
        let unnotified = std::thread::spawn(move || find_unnotified(seed))
            .join()
            .unwrap();
        assert!(
            unnotified.is_empty(),
            "seed {seed}:\n{}",
            unnotified.join("\n")
        );
    }
}
