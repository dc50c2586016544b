//! Checks that each notification is delivered once, and that a retry after an unknown result is
//! flagged as a possible duplicate.

mod echoed_secrets;

use std::time::{Duration, Instant};

use tiercel_aggregator_config::SharedConfig;
use tiercel_health::Check;
use tiercel_notify::Receivers;
use tiercel_state::{Command, Content, Counters, FailureReason, Route, State};

use crate::agent::{Agent, BatchResponse};
use crate::harness::{Harness, run, wait_until};
use crate::receiver::{Behavior, Receiver};

async fn wait_for_counters(
    harness: &Harness,
    member: u64,
    what: &str,
    predicate: impl Fn(&Counters) -> bool,
) -> Counters {
    let counters = wait_until(what, || {
        Some(harness.member(member).cluster.counters()).filter(&predicate)
    })
    .await;
    assert_eq!(harness.member(member).cluster.read(State::imbalance), 0);
    counters
}

#[test]
fn notification_arrives_once_and_is_recorded() {
    run(async {
        let mut harness = Harness::new(1);
        let receiver = Receiver::new([]);
        harness.start_with(1, receiver.receivers()).await;
        harness.leader().await;
        let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();

        // The second `shell` is a duplicate, so three alerts cause two notifications.
        assert_eq!(
            agent.send(1, &["shell", "shell", "read"]).await,
            BatchResponse::Ack(3)
        );
        let counters = wait_for_counters(&harness, 1, "two deliveries", |counts| {
            counts.delivered == 2
        })
        .await;
        assert_eq!(
            (
                counters.notifications,
                counters.attempts,
                counters.duplicates
            ),
            (2, 2, 1)
        );

        // The `shell` notification arrived on the first attempt and already counts the duplicate
        // from the same batch. Each notification has its own key.
        let received = receiver.received();
        assert_eq!(received.len(), 2);
        let Content::Finding(finding) = &received[0].content else {
            panic!("expected a finding")
        };
        assert_eq!(
            (
                &*finding.alert.rule,
                received[0].attempt,
                received[0].possible_duplicate
            ),
            ("shell", 1, false)
        );
        assert_eq!(finding.duplicates, 1);
        assert_ne!(received[0].key, received[1].key);
    });
}

#[test]
fn rejection_is_retried_until_the_receiver_accepts_something() {
    run(async {
        let mut harness = Harness::new(1);

        // The receiver rejects the first attempt and the minimal notification that is sent as a
        // substitute. It then fails the second attempt and accepts the third. Even the rejected
        // attempt is retried, because the receiver hasn't accepted anything yet.
        let receiver = Receiver::new([Behavior::Reject, Behavior::Reject, Behavior::Fail]);
        harness.start_with(1, receiver.receivers()).await;
        harness.leader().await;
        let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["first"]).await, BatchResponse::Ack(1));
        let counters =
            wait_for_counters(&harness, 1, "the delivery", |counts| counts.delivered == 1).await;
        assert_eq!((counters.retries, counters.failed_total()), (2, 0));

        // The receiver got four requests with the same notification ID: three attempts, plus the
        // minimal notification. None is flagged as a possible duplicate, because the earlier
        // attempts definitely failed.
        let attempts: Vec<_> = receiver
            .received()
            .iter()
            .map(|notification| (notification.attempt, notification.possible_duplicate))
            .collect();
        assert_eq!(
            attempts,
            [(1, false), (1, false), (2, false), (3, false)],
            "a retry after a definite failure should not be flagged"
        );
        assert!(
            receiver
                .received()
                .iter()
                .all(|notification| notification.id == receiver.received()[0].id)
        );
    });
}

#[test]
fn full_notification_is_retried_after_transient_rejection() {
    run(async {
        let mut harness = Harness::new(1);
        let receiver = Receiver::new([Behavior::Reject]);
        harness.start_with(1, receiver.receivers()).await;
        harness.leader().await;
        let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["first"]).await, BatchResponse::Ack(1));
        let counters =
            wait_for_counters(&harness, 1, "the delivery", |counts| counts.delivered == 1).await;
        assert_eq!(counters.failed_total(), 0);

        // The receiver rejected the full notification and then accepted the minimal one. The
        // rejection may have been transient, so the third request retries the full notification.
        let received = receiver.received();
        assert_eq!(received.len(), 3);
        assert_ne!(received[1].content, received[0].content);
        assert_eq!(received[2].content, received[0].content);
    });
}

#[test]
fn rejection_is_final_once_another_notification_succeeds() {
    run(async {
        let mut harness = Harness::new(1);
        // The receiver also rejects the minimal notification, so only a notification for a
        // different alert can prove that the receiver is healthy.
        let receiver = Receiver::rejecting(&["poison", "Tiercel internal: notification rejected"]);
        harness.start_with(1, receiver.receivers()).await;
        harness.leader().await;
        let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["poison"]).await, BatchResponse::Ack(1));
        wait_for_counters(&harness, 1, "a rejection", |counts| counts.retries >= 1).await;
        assert_eq!(agent.send(2, &["second"]).await, BatchResponse::Ack(2));
        let counters = wait_for_counters(&harness, 1, "one delivery and one failure", |counts| {
            counts.delivered == 1 && counts.failed_total() == 1
        })
        .await;
        assert_eq!(counters.failed.get(&FailureReason::Rejected), Some(&1));
    });
}

#[test]
fn retry_after_unknown_result_is_flagged() {
    run(async {
        let mut harness = Harness::new(1);

        // The first attempt's response is lost, and the next attempt hangs. All later attempts
        // succeed.
        let receiver = Receiver::new([Behavior::LoseResponse, Behavior::Hang]);
        harness.start_with(1, receiver.receivers()).await;
        harness.leader().await;
        let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["lost"]).await, BatchResponse::Ack(1));
        wait_until("the first attempt", || receiver.received().first().cloned()).await;
        assert_eq!(agent.send(2, &["slow"]).await, BatchResponse::Ack(2));
        wait_for_counters(&harness, 1, "both deliveries", |counts| {
            counts.delivered == 2 && counts.retries == 2
        })
        .await;

        // Each notification is attempted twice. Only its second attempt is flagged as a possible
        // duplicate. Sorting groups the attempts by notification.
        let mut flags: Vec<_> = receiver
            .received()
            .iter()
            .map(|notification| (notification.id, notification.possible_duplicate))
            .collect();
        flags.sort();
        assert_eq!(
            flags.iter().map(|(_, flag)| *flag).collect::<Vec<_>>(),
            [false, true, false, true]
        );
    });
}

#[test]
fn consecutive_rejections_trigger_backoff() {
    run(async {
        let mut harness = Harness::new(1);
        let receiver = Receiver::new([Behavior::Reject; 64]);
        harness.start_with(1, receiver.receivers()).await;
        harness.leader().await;
        let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
        let rules: Vec<String> = (0..64).map(|number| format!("rule {number}")).collect();
        let rules: Vec<&str> = rules.iter().map(String::as_str).collect();
        assert_eq!(agent.send(1, &rules).await, BatchResponse::Ack(64));
        wait_for_counters(&harness, 1, "rejections", |counts| counts.retries >= 3).await;
        // Wait for less than the shortest backoff. Without a backoff, all 64 notifications would be
        // attempted in this time.
        tokio::time::sleep(Duration::from_millis(700)).await;
        assert!(
            receiver.received().len() < 32,
            "{} attempts were made without backoff",
            receiver.received().len()
        );
        assert_eq!(harness.member(1).cluster.counters().failed_total(), 0);
    });
}

#[test]
fn new_leader_retries_in_flight_attempt_as_possible_duplicate() {
    run(async {
        let mut harness = Harness::new(3);
        let receiver = Receiver::new([Behavior::Hang]);
        for id in harness.ids() {
            harness.start_with(id, receiver.receivers()).await;
        }
        let leader = harness.leader().await;
        let mut agent = Agent::connect(&harness, leader, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["shell"]).await, BatchResponse::Ack(1));
        wait_until("the first attempt", || receiver.received().first().cloned()).await;

        // The leader crashes while its attempt hangs. The new leader must not retry until the old
        // leader's claim on the notification expires.
        let claim = harness
            .member(leader)
            .cluster
            .read(|state| state.open_claims().next())
            .unwrap();
        let killed_at = Instant::now();
        harness.kill(leader);
        let new_leader = harness.leader().await;
        let counters = wait_for_counters(&harness, new_leader, "the retry", |counts| {
            counts.delivered == 1
        })
        .await;
        assert!(
            killed_at.elapsed() >= Duration::from_millis(claim.timeout_ms),
            "retried before the claim expired"
        );

        // The result of the first attempt is unknown, so the second is flagged as a possible
        // duplicate.
        assert_eq!((counters.result_unknown, counters.attempts), (1, 2));
        let received = receiver.received();
        assert_eq!(received.len(), 2);
        assert_eq!(
            received[0].key, received[1].key,
            "the retry should have the same key"
        );
        assert_eq!(
            (
                received[0].possible_duplicate,
                received[1].possible_duplicate
            ),
            (false, true)
        );
    });
}

/// Starts three members that each have their own view of the receiver, and sends one alert. Returns
/// the leader's ID and the members' receivers, starting with the leader's.
async fn send_with_scripts(
    harness: &mut Harness,
    scripts: [&[Behavior]; 3],
) -> (u64, [Receiver; 3]) {
    harness.start_all().await;
    let leader = harness.settle().await;
    let mut ids = harness.ids();
    ids.sort_by_key(|id| *id != leader);

    let receivers = scripts.map(|script| Receiver::new(script.iter().copied()));
    for (id, receiver) in ids.into_iter().zip(&receivers) {
        harness.member(id).config().set(SharedConfig {
            receivers: receiver.receivers(),
            ..Route::root("hook".into(), Vec::new()).into()
        });
    }
    wait_until("the leader to probe its peers", || {
        let peers = harness.member(leader).cluster.peer_statuses();
        (peers.values().filter(|peer| peer.response.is_ok()).count() == 2).then_some(())
    })
    .await;

    let mut agent = Agent::connect(harness, leader, "web-1").await.unwrap();
    assert_eq!(agent.send(1, &["shell"]).await, BatchResponse::Ack(1));
    (leader, receivers)
}

async fn wait_for_egress_report(harness: &Harness, leader: u64) {
    let egress = wait_until("the leader to report its egress", || {
        let mut checks = harness
            .member(leader)
            .cluster
            .components()
            .checks()
            .into_iter();
        checks.find(|check| check.id.is(Check::Egress) && !check.reason.is_empty())
    })
    .await;
    let expected = format!("aggregator-{leader} cannot reach `hook`");
    assert!(egress.reason.starts_with(&expected), "{egress:?}");
}

#[test]
fn follower_delivers_what_the_leader_cannot() {
    run(async {
        let mut harness = Harness::new(3);
        let blocked = [Behavior::Fail; 100];
        let (leader, receivers) = send_with_scripts(&mut harness, [&blocked, &blocked, &[]]).await;
        wait_for_counters(&harness, leader, "the delivery", |counts| {
            counts.delivered == 1
        })
        .await;

        let received = receivers[2].received();
        assert_eq!(received.len(), 1);
        assert!(!received[0].possible_duplicate);

        wait_for_egress_report(&harness, leader).await;
    });
}

#[test]
fn leader_reports_a_firewall_that_drops_its_packets() {
    run(async {
        let mut harness = Harness::new(3);
        let blocked = [Behavior::FailSlowly; 100];
        let (leader, _receivers) = send_with_scripts(&mut harness, [&blocked, &blocked, &[]]).await;
        let counters = wait_for_counters(&harness, leader, "the delivery", |counts| {
            counts.delivered == 1
        })
        .await;

        assert_eq!(counters.attempts, 2);
        wait_for_egress_report(&harness, leader).await;
    });
}

#[test]
fn follower_needs_a_new_claim_after_an_unknown_result() {
    run(async {
        let mut harness = Harness::new(3);
        let (leader, receivers) =
            send_with_scripts(&mut harness, [&[Behavior::LoseResponse], &[], &[]]).await;
        wait_for_counters(&harness, leader, "the delivery", |counts| {
            counts.delivered == 1
        })
        .await;

        let relayed = receivers[1..].iter().flat_map(Receiver::received);
        let attempts = relayed.map(|sent| (sent.attempt, sent.possible_duplicate));
        assert_eq!(Vec::from_iter(attempts), [(2, true)]);
    });
}

#[test]
fn delivery_continues_when_the_log_is_ahead_of_the_clock() {
    run(async {
        let mut harness = Harness::new(1);
        let receiver = Receiver::new([Behavior::Fail]);
        harness.start_with(1, receiver.receivers()).await;
        harness.leader().await;
        let hour_ahead = harness.member(1).cluster.now().plus_ms(3_600_000);
        harness
            .member(1)
            .cluster
            .propose(Command::Tick { at: hour_ahead })
            .await
            .unwrap();
        let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["shell"]).await, BatchResponse::Ack(1));
        let counters =
            wait_for_counters(&harness, 1, "the delivery", |counts| counts.delivered == 1).await;
        assert_eq!(
            (counters.attempts, counters.retries),
            (2, 1),
            "the retry should be due even though the clock is behind"
        );
    });
}

#[test]
fn retry_for_removed_receiver_goes_to_the_root_route() {
    run(async {
        let mut harness = Harness::new(1);
        let (removed, chat) = (Receiver::new([Behavior::Hang]), Receiver::new([]));
        harness.start_with(1, removed.receivers()).await;
        harness.leader().await;
        let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["shell"]).await, BatchResponse::Ack(1));
        wait_until("the first attempt", || removed.received().first().cloned()).await;

        let mut receivers = Receivers::default();
        receivers.insert_notifier("chat".to_owned(), Box::new(chat.clone()));
        harness.member(1).config().set(SharedConfig {
            receivers,
            ..Route::root("chat".into(), Vec::new()).into()
        });
        let counters =
            wait_for_counters(&harness, 1, "the delivery", |counts| counts.delivered == 1).await;
        assert_eq!((counters.attempts, counters.retries), (2, 1));
        assert_eq!((removed.received().len(), chat.received().len()), (1, 1));
        assert!(
            chat.received()[0].possible_duplicate,
            "the first attempt may have reached the removed receiver"
        );
    });
}

#[test]
fn notifications_wait_for_an_unconfigured_receiver() {
    run(async {
        let mut harness = Harness::new(1);
        harness.start_all().await;
        let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["shell"]).await, BatchResponse::Ack(1));
        harness.stop(1).await;
        let receiver = Receiver::new([]);
        harness.start_with(1, receiver.receivers()).await;
        let counters =
            wait_for_counters(&harness, 1, "the delivery", |counts| counts.delivered == 1).await;
        assert_eq!(counters.attempts, 1);
        assert_eq!(receiver.received().len(), 1);
    });
}
