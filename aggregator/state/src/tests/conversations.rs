//! Checks that receivers converge on the cluster's state after any sequence of alerts, decisions,
//! silences, failures and failovers. The test models each receiver using only the notifications
//! that reached it.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::sample::{Index, select};
use tiercel_alert::Text;
use tiercel_proto::AlertId;

use super::*;

#[derive(Debug, Clone)]
enum Step {
    /// Admits alerts, given in [`alert`] notation.
    Alerts(Vec<String>),
    Decide(Index, Decision),
    /// Silences a rule for the given number of seconds.
    Silence(&'static str, u64),
    /// Claims one of the due notifications.
    Claim(Index),
    /// Completes one of the in-flight attempts.
    Finish(Index, AttemptOutcome),
    DeliverAll,
    /// The leader fails. The value is `true` if its in-flight attempts reached their receivers.
    Failover(bool),
    /// The leader fails, and an operator restores its state and resends everything that was
    /// pending.
    Restore,
    ResendDeadLetters,
}

#[derive(Debug, Clone, Copy)]
enum AttemptOutcome {
    Delivered,
    Unreachable,
    /// The notification arrived, but the response was lost.
    ResponseLost,
    RejectedTemporarily,
    RejectedPermanently,
}

/// Generates steps, each preceded by a delay in seconds.
fn steps() -> impl Strategy<Value = Vec<(u64, Step)>> {
    let alert = (
        select(vec!["s", "t"]),
        select(vec!["a", "a-2", "b", "c"]),
        select(vec!["+h1", "+h1", "+h2", "+h3", "+=h1", "+=h2"]),
        select(vec!["", "", "", "(critical)", "(notice)"]),
        select(vec![
            "pager",
            "pagerduty",
            "slack,pager",
            "inbox,hook",
            "chat,slack",
            "pager,hook,chat",
        ]),
    )
        .prop_map(|(origin, rule, host, priority, receivers)| {
            format!("{origin}/{rule}{host}{priority}->{receivers}")
        });
    let decision = select(vec![
        Decision::Acknowledge,
        Decision::Acknowledge,
        Decision::Resolve(Some(Classification::Benign)),
        Decision::Resolve(Some(Classification::TruePositive)),
        Decision::Reopen,
    ]);
    let outcome = select(vec![
        AttemptOutcome::Delivered,
        AttemptOutcome::Delivered,
        AttemptOutcome::Unreachable,
        AttemptOutcome::ResponseLost,
        AttemptOutcome::RejectedTemporarily,
        AttemptOutcome::RejectedPermanently,
    ]);

    let step = prop_oneof![
        8 => prop::collection::vec(alert, 1..5).prop_map(Step::Alerts),
        6 => (any::<Index>(), decision).prop_map(|(index, decision)| Step::Decide(index, decision)),
        1 => (select(vec!["a", "b"]), 1_u64..200).prop_map(|(rule, seconds)| Step::Silence(rule, seconds)),
        8 => any::<Index>().prop_map(Step::Claim),
        8 => (any::<Index>(), outcome).prop_map(|(index, outcome)| Step::Finish(index, outcome)),
        2 => Just(Step::DeliverAll),
        1 => any::<bool>().prop_map(Step::Failover),
        1 => Just(Step::Restore),
        1 => Just(Step::ResendDeadLetters),
    ];
    let delay = select(vec![0, 0, 0, 0, 1, 1, 5, 20, 20, 200, 4_000]);
    prop::collection::vec((delay, step), 1..100)
}

/// A receiver's view of a message.
#[derive(Debug)]
struct ReceivedMessage {
    status: IncidentStatus,
    incidents: BTreeSet<AlertId>,
}

/// A finding that a receiver must be notified about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct FindingDelivery {
    receiver: Text,
    incident: AlertId,
    rule: Text,
}

#[derive(Debug, Default)]
struct World {
    state: State,
    in_flight: Vec<Notification>,
    silence_count: u64,

    messages: BTreeMap<(Text, MessageKey), ReceivedMessage>,
    /// Notifications that reached the receiver but that the cluster hasn't recorded as delivered.
    /// Each value is a key in `messages`.
    unconfirmed: BTreeMap<NotificationId, (Text, MessageKey)>,
    expected: BTreeSet<FindingDelivery>,
    notified: BTreeSet<FindingDelivery>,
}

impl World {
    fn apply(&mut self, command: Command) -> ApplyResult {
        let result = self.state.apply(command);
        assert_eq!(self.state.imbalance(), 0);
        assert!(self.state.incidents.quotas_are_consistent());
        result
    }

    fn run(&mut self, verb: &str, args: &[&str]) -> ApplyResult {
        self.apply(command(self.state.now(), verb, args))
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
            Step::Finish(index, outcome) if !self.in_flight.is_empty() => {
                let notification = self.in_flight.remove(index.index(self.in_flight.len()));
                self.finish(&notification, outcome);
            }
            Step::Finish(..) => {}
            Step::DeliverAll => self.deliver_all(),
            Step::Failover(were_received) => self.fail_over(were_received),
            Step::Restore => {
                self.fail_over(false);
                self.state.move_pending_to_dead_letters();
                let restored = self
                    .state
                    .notifications()
                    .filter(|entry| entry.reason == Some(FailureReason::Restored));
                let ids = Vec::from_iter(restored.map(|entry| entry.id.to_string()));
                self.run("resend", &Vec::from_iter(ids.iter().map(String::as_str)));
            }
            Step::ResendDeadLetters => {
                let ids =
                    Vec::from_iter(self.state.notifications().map(|entry| entry.id.to_string()));
                self.run("resend", &Vec::from_iter(ids.iter().map(String::as_str)));
            }
        }
    }

    fn admit(&mut self, alerts: &[String]) {
        // Rate limits would replace findings with summaries, which don't track incidents.
        let policy = Policy {
            rule_burst: 1_000_000,
            ..POLICY
        };
        let batch = Batch {
            numbering: Numbering::Direct,
            items: alerts.iter().map(|alert| item(alert)).collect(),
        };
        let result = self.apply(Command::Admit(Admission {
            received_at: self.state.now(),
            policy,
            batches: vec![batch],
        }));

        // Every alert's finding must reach the receivers unless the alert was silenced or
        // acknowledged. Duplicates are no exception: an alert may only be treated as a duplicate if
        // the receiver is notified about its finding.
        for effect in result.effects {
            let Effect::Record(record) = effect else {
                continue;
            };
            let is_acknowledged = matches!(record.outcome, AlertOutcome::Acknowledged { .. });
            let Some(incident) = record.incident.filter(|_| !is_acknowledged) else {
                continue;
            };
            self.expected
                .extend(record.alert.targets.iter().map(|target| FindingDelivery {
                    receiver: target.receiver.clone(),
                    incident,
                    rule: record.alert.rule.clone(),
                }));
        }
    }

    fn decide(&mut self, index: Index, decision: Decision) {
        let incidents = Vec::from_iter(self.state.incidents().map(|incident| incident.as_seen()));
        if incidents.is_empty() {
            return;
        }

        let seen = *index.get(&incidents);
        if matches!(decision, Decision::Resolve(_)) {
            self.expected
                .retain(|delivery| delivery.incident != seen.id);
        }
        self.apply(decide(self.state.now(), vec![seen], decision, ""));
    }

    fn silence(&mut self, rule: &str, seconds: u64) {
        self.expected.retain(|delivery| &*delivery.rule != rule);
        self.silence_count += 1;

        let until = (self.state.now().0 / 1_000 + seconds).to_string();
        let number = self.silence_count.to_string();
        self.run("silence", &[&number, "0", &until, &format!("rule={rule}")]);
    }

    fn due(&self) -> Vec<NotificationId> {
        let receivers = self.state.pending_receivers();
        let due = receivers.flat_map(|receiver| self.state.due(receiver, self.state.now(), 1_000));
        due.collect()
    }

    fn claim(&mut self, id: NotificationId) {
        let result = self.run("claim", &[&id.to_string()]);
        if result.reply != Reply::Claimed(Vec::new()) {
            self.in_flight
                .push(self.state.notification(id).unwrap().unwrap());
        }
    }

    fn finish(&mut self, notification: &Notification, outcome: AttemptOutcome) {
        let attempt = format!("{}/{}", notification.id, notification.attempt);
        let verb = match outcome {
            AttemptOutcome::Delivered => {
                self.receive(notification);
                self.unconfirmed.remove(&notification.id);
                let reference = reference_for(notification);
                return complete(
                    &mut self.state,
                    notification,
                    AttemptResult::Delivered { reference },
                );
            }
            AttemptOutcome::ResponseLost => {
                self.receive(notification);
                "timeout"
            }
            AttemptOutcome::Unreachable => "failed",
            AttemptOutcome::RejectedTemporarily => "refused",
            AttemptOutcome::RejectedPermanently => "rejected",
        };
        self.run(verb, &[&attempt]);
    }

    fn fail_over(&mut self, were_received: bool) {
        self.state = snapshot_round_trip(&self.state);
        for notification in std::mem::take(&mut self.in_flight) {
            if were_received {
                self.receive(&notification);
            }
            let attempt = format!("{}/{}", notification.id, notification.attempt);
            self.run("expire-claim", &[&attempt]);
        }
    }

    fn deliver_all(&mut self) {
        loop {
            for notification in std::mem::take(&mut self.in_flight) {
                self.finish(&notification, AttemptOutcome::Delivered);
            }
            let Some(id) = self.due().pop() else {
                return;
            };
            self.claim(id);
        }
    }

    /// Simulates the receiver handling a notification.
    fn receive(&mut self, notification: &Notification) {
        let receiver = &notification.receiver;
        let key = (receiver.clone(), notification.message);
        self.unconfirmed.insert(notification.id, key.clone());

        // A delayed reply about alerts with `Notice` priority can outlive its incident, but still
        // goes to the incident's thread.
        let is_update = notification.event != NotificationEvent::Alert;
        let is_reply = notification
            .incident
            .as_ref()
            .is_some_and(|thread| thread.is_reply)
            || (!is_update && notification.thread.is_some());
        if is_reply || is_update {
            assert!(
                self.messages.contains_key(&key),
                "arrived before the original message: {notification:?}"
            );
        }
        if is_reply && &**receiver == "slack" {
            assert!(
                notification.thread.is_some(),
                "reply is not threaded: {notification:?}"
            );
        }

        let message = self.messages.entry(key).or_insert_with(|| ReceivedMessage {
            status: IncidentStatus::Open,
            incidents: BTreeSet::new(),
        });
        // A Slack reply doesn't change the parent message.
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
            Content::RateLimitSummary(_) => panic!("unexpected rate-limit summary"),
        };
        message.incidents.extend(&incidents);
        for incident in incidents {
            self.notified
                .extend(rules.iter().map(|rule: &Text| FindingDelivery {
                    receiver: receiver.clone(),
                    incident,
                    rule: rule.clone(),
                }));
        }
    }

    /// Delivers everything and lets all timers expire.
    fn quiesce(&mut self) {
        for _ in 0..4 {
            self.step(Step::ResendDeadLetters);
            self.deliver_all();
            self.wait(400);
        }
        self.deliver_all();
    }

    fn check_statuses(&self) {
        for (key, message) in &self.messages {
            // `inbox` doesn't get updates. The cluster also can't update a message if a silence
            // canceled its notification after the response was lost.
            let is_unconfirmed = self.unconfirmed.values().any(|other| other == key);
            if &*key.0 == "inbox" || is_unconfirmed {
                continue;
            }

            let incidents = message
                .incidents
                .iter()
                .filter_map(|id| self.state.incident(*id));
            if let Some(expected_status) = incidents.map(|incident| incident.status).min() {
                assert_eq!(
                    message.status,
                    expected_status,
                    "{key:?}\n{}",
                    self.state.render()
                );
            }
        }
    }
}

proptest! {
    /// `PROPTEST_CASES` sets the number of cases, which is 256 by default.
    #[test]
    fn receivers_are_eventually_consistent(steps in steps()) {
        let mut world = World::default();
        for (seconds, step) in steps {
            world.wait(seconds);
            world.step(step);
        }
        world.quiesce();

        prop_assert_eq!((world.state.outbox_len(), world.state.waiting_len()), (0, 0));
        world.check_statuses();
        let unnotified = Vec::from_iter(world.expected.difference(&world.notified));
        prop_assert!(unnotified.is_empty(), "{unnotified:?}\n{}", world.state.render());
    }
}
