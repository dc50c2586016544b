//! Whatever alerts, decisions, silences, failures and failovers happen, the receivers end up knowing
//! the truth. The test keeps its own picture of each receiver, built only from what has arrived.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::sample::{Index, select};
use tiercel_alert::Text;
use tiercel_proto::AlertId;

use super::*;

#[derive(Debug, Clone)]
enum Step {
    /// Alerts in the notation of [`alert`].
    Alerts(Vec<String>),
    Decide(Index, Decision),
    /// Silences a rule for some seconds.
    Silence(&'static str, u64),
    /// Claims one of the due notifications.
    Claim(Index),
    /// Ends one of the attempts in progress.
    Finish(Index, Fate),
    DeliverAll,
    /// The leader fails. The flag says whether its attempts have arrived.
    Failover(bool),
    /// The leader fails, and an operator restores its state and has all that is pending sent.
    Restore,
    ResendDeadLetters,
}

#[derive(Debug, Clone, Copy)]
enum Fate {
    Delivered,
    Unreachable,
    /// The notification has arrived, but the response has not.
    ResponseLost,
    RejectedForNow,
    RejectedForGood,
}

/// Generates steps, each with the seconds that pass before it.
fn steps() -> impl Strategy<Value = Vec<(u64, Step)>> {
    let alert = (
        select(vec!["s", "t"]),
        select(vec!["a", "a-2", "b", "c"]),
        select(vec!["+h1", "+h1", "+h2", "+h3", "+=h1", "+=h2"]),
        select(vec!["", "", "", "^", "_"]),
        select(vec![
            "pager",
            "slack,pager",
            "inbox,hook",
            "chat,slack",
            "pager,hook,chat",
        ]),
    )
        .prop_map(|(origin, rule, host, priority, receivers)| {
            format!("{origin}/{rule}{host}{priority}@{receivers}")
        });
    let decision = select(vec![
        Decision::Acknowledge,
        Decision::Acknowledge,
        Decision::Resolve(Classification::Benign),
        Decision::Resolve(Classification::TruePositive),
        Decision::Reopen,
    ]);
    let fate = select(vec![
        Fate::Delivered,
        Fate::Delivered,
        Fate::Unreachable,
        Fate::ResponseLost,
        Fate::RejectedForNow,
        Fate::RejectedForGood,
    ]);

    let step = prop_oneof![
        8 => prop::collection::vec(alert, 1..5).prop_map(Step::Alerts),
        6 => (any::<Index>(), decision).prop_map(|(index, decision)| Step::Decide(index, decision)),
        1 => (select(vec!["a", "b"]), 1_u64..200).prop_map(|(rule, seconds)| Step::Silence(rule, seconds)),
        8 => any::<Index>().prop_map(Step::Claim),
        8 => (any::<Index>(), fate).prop_map(|(index, fate)| Step::Finish(index, fate)),
        2 => Just(Step::DeliverAll),
        1 => any::<bool>().prop_map(Step::Failover),
        1 => Just(Step::Restore),
        1 => Just(Step::ResendDeadLetters),
    ];
    let pause = select(vec![0, 0, 0, 0, 1, 1, 5, 20, 20, 200, 4_000]);
    prop::collection::vec((pause, step), 1..100)
}

/// A message as its receiver has it.
#[derive(Debug)]
struct Received {
    status: IncidentStatus,
    incidents: BTreeSet<AlertId>,
}

/// A finding that a receiver has to learn of.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Owed {
    receiver: Text,
    incident: AlertId,
    rule: Text,
}

#[derive(Debug, Default)]
struct World {
    state: State,
    in_progress: Vec<Notification>,
    silences: u64,

    messages: BTreeMap<(Text, MessageKey), Received>,
    /// The notifications that have arrived without the cluster knowing it, with their messages.
    unconfirmed: BTreeMap<NotificationId, (Text, MessageKey)>,
    owed: BTreeSet<Owed>,
    told: BTreeSet<Owed>,
}

impl World {
    fn apply(&mut self, command: Command) -> Applied {
        let applied = self.state.apply(command);
        assert_eq!(self.state.imbalance(), 0);
        assert!(self.state.incidents.are_shares_right());
        applied
    }

    fn run(&mut self, verb: &str, words: &[&str]) -> Applied {
        self.apply(command(self.state.now(), verb, words))
    }

    fn wait(&mut self, seconds: u64) {
        let at = self.state.now().plus_ms(seconds * 1_000);
        self.apply(Command::Tick { at });
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Alerts(alerts) => self.admit(&alerts),
            Step::Decide(index, decision) => self.decide(index, decision),
            Step::Silence(rule, seconds) => self.silence(rule, seconds),
            Step::Claim(index) => {
                let due = self.due();
                if !due.is_empty() {
                    self.claim(*index.get(&due));
                }
            }
            Step::Finish(index, fate) if !self.in_progress.is_empty() => {
                let notification = self.in_progress.remove(index.index(self.in_progress.len()));
                self.finish(&notification, fate);
            }
            Step::Finish(..) => {}
            Step::DeliverAll => self.deliver_all(),
            Step::Failover(have_arrived) => self.fail_over(have_arrived),
            Step::Restore => {
                self.fail_over(false);
                self.state.dead_letter_pending();
                let restored = self
                    .state
                    .notifications()
                    .filter(|it| it.reason == Some(FailureReason::Restored));
                let ids = Vec::from_iter(restored.map(|it| it.id.to_string()));
                self.run("resend", &Vec::from_iter(ids.iter().map(String::as_str)));
            }
            Step::ResendDeadLetters => {
                let ids = Vec::from_iter(self.state.notifications().map(|it| it.id.to_string()));
                self.run("resend", &Vec::from_iter(ids.iter().map(String::as_str)));
            }
        }
    }

    fn admit(&mut self, alerts: &[String]) {
        // Rate limits would replace findings by summaries, which follow no incident.
        let policy = Policy {
            rule_burst: 1_000_000,
            ..POLICY
        };
        let batch = Batch {
            numbering: Numbering::Direct,
            items: alerts.iter().map(|alert| item(alert)).collect(),
        };
        let applied = self.apply(Command::Admit(Admission {
            received_at: self.state.now(),
            policy,
            batches: vec![batch],
        }));

        // Only a silence or an acknowledgement is a reason not to tell a receiver. A duplicate is
        // owed too, since it claims that the receiver knows its finding.
        for effect in applied.effects {
            let Effect::Record(record) = effect else {
                continue;
            };
            let is_acknowledged = matches!(record.outcome, AlertOutcome::Acknowledged { .. });
            let Some(incident) = record.incident.filter(|_| !is_acknowledged) else {
                continue;
            };
            self.owed
                .extend(record.alert.targets.iter().map(|target| Owed {
                    receiver: target.receiver.clone(),
                    incident,
                    rule: record.alert.rule.clone(),
                }));
        }
    }

    fn decide(&mut self, index: Index, decision: Decision) {
        let incidents = Vec::from_iter(self.state.incidents().map(|it| it.as_seen()));
        if incidents.is_empty() {
            return;
        }

        let seen = *index.get(&incidents);
        if matches!(decision, Decision::Resolve(_)) {
            self.owed.retain(|owed| owed.incident != seen.id);
        }
        self.apply(decide(self.state.now(), vec![seen], decision, ""));
    }

    fn silence(&mut self, rule: &str, seconds: u64) {
        self.owed.retain(|owed| &*owed.rule != rule);
        self.silences += 1;

        let until = (self.state.now().0 / 1_000 + seconds).to_string();
        let number = self.silences.to_string();
        self.run("silence", &[&number, "0", &until, &format!("rule={rule}")]);
    }

    fn due(&self) -> Vec<NotificationId> {
        let receivers = self.state.pending_receivers();
        let due = receivers.flat_map(|receiver| self.state.due(receiver, self.state.now(), 1_000));
        due.collect()
    }

    fn claim(&mut self, id: NotificationId) {
        let applied = self.run("claim", &[&id.to_string()]);
        if applied.reply != Reply::Claimed(Vec::new()) {
            self.in_progress
                .push(self.state.notification(id).unwrap().unwrap());
        }
    }

    fn finish(&mut self, notification: &Notification, fate: Fate) {
        let attempt = format!("{}/{}", notification.id, notification.attempt);
        let verb = match fate {
            Fate::Delivered => {
                self.arrive(notification);
                self.unconfirmed.remove(&notification.id);
                let reference = reference_for(notification);
                return complete(
                    &mut self.state,
                    notification,
                    AttemptResult::Delivered { reference },
                );
            }
            Fate::ResponseLost => {
                self.arrive(notification);
                "timeout"
            }
            Fate::Unreachable => "failed",
            Fate::RejectedForNow => "refused",
            Fate::RejectedForGood => "rejected",
        };
        self.run(verb, &[&attempt]);
    }

    fn fail_over(&mut self, have_arrived: bool) {
        self.state = restored(&self.state);
        for notification in std::mem::take(&mut self.in_progress) {
            if have_arrived {
                self.arrive(&notification);
            }
            let attempt = format!("{}/{}", notification.id, notification.attempt);
            self.run("expire-claim", &[&attempt]);
        }
    }

    fn deliver_all(&mut self) {
        loop {
            for notification in std::mem::take(&mut self.in_progress) {
                self.finish(&notification, Fate::Delivered);
            }
            let Some(id) = self.due().pop() else {
                return;
            };
            self.claim(id);
        }
    }

    /// Does what the receiver does with a notification.
    fn arrive(&mut self, notification: &Notification) {
        let receiver = &notification.receiver;
        let key = (receiver.clone(), notification.message);
        self.unconfirmed.insert(notification.id, key.clone());

        // A late reply about notices can have outlasted its incident, and still goes into its thread.
        let is_update = notification.event != NotificationEvent::Alert;
        let is_reply = notification.incident.as_ref().is_some_and(|it| it.is_reply)
            || (!is_update && notification.thread.is_some());
        if is_reply || is_update {
            assert!(
                self.messages.contains_key(&key),
                "overtook its first message: {notification:?}"
            );
        }
        if is_reply && &**receiver == "slack" {
            assert!(
                notification.thread.is_some(),
                "outside of its thread: {notification:?}"
            );
        }

        let message = self.messages.entry(key).or_insert_with(|| Received {
            status: IncidentStatus::Open,
            incidents: BTreeSet::new(),
        });
        // A reply in Slack leaves the first message as it is.
        if !(is_reply && &**receiver == "slack") {
            message.status = notification.event.status();
        }
        if is_update {
            return;
        }

        let (incidents, rules) = match &notification.content {
            Content::Finding(finding) => {
                let (rule, _) = finding.alert.rule.split_once(['-', '+']).unwrap();
                (Vec::from_iter(finding.incident), vec![rule.into()])
            }
            Content::Group(group) => {
                let rules = group.spreads.iter().map(|spread| spread.rule.clone());
                (group.incidents.clone(), rules.collect())
            }
            Content::RateLimitSummary(_) => panic!("nothing is above a limit"),
        };
        message.incidents.extend(&incidents);
        for incident in incidents {
            self.told.extend(rules.iter().map(|rule: &Text| Owed {
                receiver: receiver.clone(),
                incident,
                rule: rule.clone(),
            }));
        }
    }

    /// Lets all receivers work again, and lets all timers run out.
    fn calm_down(&mut self) {
        for _ in 0..4 {
            self.step(Step::ResendDeadLetters);
            self.deliver_all();
            self.wait(400);
        }
        self.deliver_all();
    }

    fn check_statuses(&self) {
        for (key, message) in &self.messages {
            // `inbox` gets no updates. The cluster cannot update a message either if a silence has
            // cancelled a notification about it that had arrived without a response.
            let is_unconfirmed = self.unconfirmed.values().any(|known| known == key);
            if &*key.0 == "inbox" || is_unconfirmed {
                continue;
            }

            let incidents = message
                .incidents
                .iter()
                .filter_map(|id| self.state.incident(*id));
            if let Some(truth) = incidents.map(|incident| incident.status).min() {
                assert_eq!(message.status, truth, "{key:?}\n{}", self.state.render());
            }
        }
    }
}

proptest! {
    /// `PROPTEST_CASES` sets the number of cases, which is 256 by default.
    #[test]
    fn receivers_end_up_knowing_the_truth(steps in steps()) {
        let mut world = World::default();
        for (seconds, step) in steps {
            world.wait(seconds);
            world.step(step);
        }
        world.calm_down();

        prop_assert_eq!((world.state.outbox_len(), world.state.waiting_len()), (0, 0));
        world.check_statuses();
        let unnotified = Vec::from_iter(world.owed.difference(&world.told));
        prop_assert!(unnotified.is_empty(), "{unnotified:?}\n{}", world.state.render());
    }
}
