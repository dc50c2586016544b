//! Each notification arrives once; a retry after an unknown result is marked as a possible
//! duplicate.

use std::time::{Duration, Instant};

use tiercel_aggregator_config::SharedConfig;
use tiercel_notify::Receivers;
use tiercel_state::{Command, Content, Counters, FailureReason, Route, State};

use crate::agent::{Agent, Answer};
use crate::bench::{Bench, run, wait_until};
use crate::receiver::{Behaviour, Receiver};

async fn counters_when(
    bench: &Bench,
    node: u64,
    what: &str,
    holds: impl Fn(&Counters) -> bool,
) -> Counters {
    let counters = wait_until(what, || {
        Some(bench.node(node).cluster.counters()).filter(&holds)
    })
    .await;
    assert_eq!(bench.node(node).cluster.read(State::imbalance), 0);
    counters
}

/// A single node, with the ID 1, notifies a fake receiver whose empty script makes it accept
/// everything. `send` takes the first sequence and the rule of each alert, and `Ack` has the last
/// stored sequence.
#[test]
fn notification_arrives_once_and_is_recorded() {
    run(async {
        let mut bench = Bench::new(1);
        let receiver = Receiver::new([]);
        bench.start_with(1, receiver.receivers()).await;
        bench.leader().await;
        let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();

        // The second `shell` is a duplicate, so three alerts cause two notifications.
        assert_eq!(
            agent.send(1, &["shell", "shell", "read"]).await,
            Answer::Ack(3)
        );
        let counters = counters_when(&bench, 1, "two deliveries", |sums| sums.delivered == 2).await;
        assert_eq!(
            (
                counters.notifications,
                counters.attempts,
                counters.duplicates
            ),
            (2, 2, 1)
        );

        // The notification about `shell` arrived at the first attempt, and already counts the
        // duplicate, which was in the same batch. Each notification has its own key.
        let seen = receiver.seen();
        assert_eq!(seen.len(), 2);
        let Content::Finding(finding) = &seen[0].content else {
            panic!("a finding")
        };
        assert_eq!(
            (
                &*finding.alert.rule,
                seen[0].attempt,
                seen[0].possible_duplicate
            ),
            ("shell", 1, false)
        );
        assert_eq!(finding.duplicates, 1);
        assert_ne!(seen[0].key, seen[1].key);
    });
}

/// An agent sends one alert to a single node, whose ID is 1. The notification is retried until the
/// fake receiver accepts it, and does not count as failed.
#[test]
fn failure_and_rejection_are_repeated_while_the_receiver_accepts_nothing() {
    run(async {
        let mut bench = Bench::new(1);

        // The receiver rejects the first attempt and its minimal form, fails the second attempt, and
        // accepts the third. Even the rejection is retried, because this receiver has accepted nothing.
        let receiver = Receiver::new([Behaviour::Reject, Behaviour::Reject, Behaviour::Fail]);
        bench.start_with(1, receiver.receivers()).await;
        bench.leader().await;
        let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["first"]).await, Answer::Ack(1));
        let counters = counters_when(&bench, 1, "the delivery", |sums| sums.delivered == 1).await;
        assert_eq!((counters.retries, counters.failed_total()), (2, 0));

        // The receiver saw three attempts of the same notification. No request is marked as a possible
        // duplicate, because the earlier attempts are known to have failed.
        let seen: Vec<_> = receiver
            .seen()
            .iter()
            .map(|seen| (seen.attempt, seen.possible_duplicate))
            .collect();
        assert_eq!(
            seen,
            [(1, false), (1, false), (2, false), (3, false)],
            "a known failure is no possible repeat"
        );
        assert!(
            receiver
                .seen()
                .iter()
                .all(|seen| seen.id == receiver.seen()[0].id)
        );
    });
}

#[test]
fn server_that_refuses_by_chance_gets_the_whole_notification() {
    run(async {
        let mut bench = Bench::new(1);
        let receiver = Receiver::new([Behaviour::Reject]);
        bench.start_with(1, receiver.receivers()).await;
        bench.leader().await;
        let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["first"]).await, Answer::Ack(1));
        let counters = counters_when(&bench, 1, "the delivery", |sums| sums.delivered == 1).await;
        assert_eq!(counters.failed_total(), 0);

        // The server has rejected the notification, and then accepted its minimal form. The
        // rejection may have been chance, so the third request has the whole notification again.
        let seen = receiver.seen();
        assert_eq!(seen.len(), 3);
        assert_ne!(seen[1].content, seen[0].content);
        assert_eq!(seen[2].content, seen[0].content);
    });
}

#[test]
fn notification_that_is_rejected_after_another_was_accepted_is_given_up() {
    run(async {
        let mut bench = Bench::new(1);
        // The receiver also rejects the minimal form, so only another notification shows that it works.
        let receiver = Receiver::rejecting(&["poison", "Tiercel internal: notification rejected"]);
        bench.start_with(1, receiver.receivers()).await;
        bench.leader().await;
        let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["poison"]).await, Answer::Ack(1));
        counters_when(&bench, 1, "a rejection", |sums| sums.retries >= 1).await;
        assert_eq!(agent.send(2, &["second"]).await, Answer::Ack(2));
        let counters = counters_when(&bench, 1, "both ends", |sums| {
            sums.delivered == 1 && sums.failed_total() == 1
        })
        .await;
        assert_eq!(counters.failed.get(&FailureReason::Rejected), Some(&1));
    });
}

/// An agent sends two alerts, of the rules `lost` and `slow`, to a single node whose ID is 1. Two
/// attempts end with an unknown result, so the receiver may get these notifications twice.
#[test]
fn attempt_that_may_have_arrived_is_repeated_with_a_mark() {
    run(async {
        let mut bench = Bench::new(1);

        // The response to the first attempt is lost, and the next attempt never gets one. The fake
        // receiver accepts all later attempts.
        let receiver = Receiver::new([Behaviour::Lose, Behaviour::Hang]);
        bench.start_with(1, receiver.receivers()).await;
        bench.leader().await;
        let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["lost"]).await, Answer::Ack(1));
        wait_until("the first attempt", || receiver.seen().first().cloned()).await;
        assert_eq!(agent.send(2, &["slow"]).await, Answer::Ack(2));
        counters_when(&bench, 1, "both deliveries", |sums| {
            sums.delivered == 2 && sums.retries == 2
        })
        .await;

        // Each notification is attempted twice. Only its second attempt is marked as a possible
        // duplicate. Sorting groups the attempts by notification.
        let mut marks: Vec<_> = receiver
            .seen()
            .iter()
            .map(|seen| (seen.id, seen.possible_duplicate))
            .collect();
        marks.sort();
        assert_eq!(
            marks.iter().map(|(_, mark)| *mark).collect::<Vec<_>>(),
            [false, true, false, true]
        );
    });
}

#[test]
fn rejections_in_a_row_slow_the_attempts_down() {
    run(async {
        let mut bench = Bench::new(1);
        let receiver = Receiver::new([Behaviour::Reject; 64]);
        bench.start_with(1, receiver.receivers()).await;
        bench.leader().await;
        let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();
        let rules: Vec<String> = (0..64).map(|number| format!("rule {number}")).collect();
        let rules: Vec<&str> = rules.iter().map(String::as_str).collect();
        assert_eq!(agent.send(1, &rules).await, Answer::Ack(64));
        counters_when(&bench, 1, "rejections", |sums| sums.retries >= 3).await;
        // Wait for less than the shortest backoff. Without a backoff, all 64 notifications would be
        // attempted in this time.
        tokio::time::sleep(Duration::from_millis(700)).await;
        assert!(
            receiver.seen().len() < 32,
            "{} were attempted at once",
            receiver.seen().len()
        );
        assert_eq!(bench.node(1).cluster.counters().failed_total(), 0);
    });
}

/// An agent sends one alert. The fake receiver, which all members share, gets the first attempt but
/// never responds to it (`Hang`). It accepts the second attempt.
#[test]
fn next_leader_repeats_what_may_have_arrived_and_says_so() {
    run(async {
        let mut bench = Bench::new(3);
        let receiver = Receiver::new([Behaviour::Hang]);
        for id in bench.ids() {
            bench.start_with(id, receiver.receivers()).await;
        }
        let leader = bench.leader().await;
        let mut agent = Agent::connect(&bench, leader, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["shell"]).await, Answer::Ack(1));
        wait_until("the first attempt", || receiver.seen().first().cloned()).await;

        // The leader fails while its attempt hangs. The next leader must wait until the claim has
        // expired before it repeats the notification.
        let claim = bench
            .node(leader)
            .cluster
            .read(|state| state.open_claims().next())
            .unwrap();
        let killed_at = Instant::now();
        bench.kill(leader);
        let next = bench.leader().await;
        let counters = counters_when(&bench, next, "the repeat", |sums| sums.delivered == 1).await;
        assert!(
            killed_at.elapsed() >= Duration::from_millis(claim.valid_ms),
            "the claim was still valid"
        );

        // The result of the first attempt is unknown, so the second is marked as a possible
        // duplicate.
        assert_eq!((counters.result_unknown, counters.attempts), (1, 2));
        let seen = receiver.seen();
        assert_eq!(seen.len(), 2);
        assert_eq!(
            seen[0].key, seen[1].key,
            "the same notification under the same key"
        );
        assert_eq!(
            (seen[0].possible_duplicate, seen[1].possible_duplicate),
            (false, true)
        );
    });
}

#[test]
fn notifications_go_on_when_the_log_is_an_hour_ahead_of_the_clock() {
    run(async {
        let mut bench = Bench::new(1);
        let receiver = Receiver::new([Behaviour::Fail]);
        bench.start_with(1, receiver.receivers()).await;
        bench.leader().await;
        let hour_ahead = bench.node(1).cluster.now().plus_ms(3_600_000);
        bench
            .node(1)
            .cluster
            .propose(Command::Tick { at: hour_ahead })
            .await
            .unwrap();
        let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["shell"]).await, Answer::Ack(1));
        let counters = counters_when(&bench, 1, "the delivery", |sums| sums.delivered == 1).await;
        assert_eq!(
            (counters.attempts, counters.retries),
            (2, 1),
            "the retry is due though the clock is behind"
        );
    });
}

#[test]
fn attempt_ends_with_the_old_receiver_and_the_retry_goes_to_the_top_route() {
    run(async {
        let mut bench = Bench::new(1);
        let (removed, chat) = (Receiver::new([Behaviour::Hang]), Receiver::new([]));
        bench.start_with(1, removed.receivers()).await;
        bench.leader().await;
        let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["shell"]).await, Answer::Ack(1));
        wait_until("the first attempt", || removed.seen().first().cloned()).await;

        let mut receivers = Receivers::default();
        receivers.insert("chat".to_owned(), Box::new(chat.clone()));
        bench.node(1).config().set(SharedConfig {
            receivers,
            ..Route::root("chat".into(), Vec::new()).into()
        });
        let counters = counters_when(&bench, 1, "the delivery", |sums| sums.delivered == 1).await;
        assert_eq!((counters.attempts, counters.retries), (2, 1));
        assert_eq!((removed.seen().len(), chat.seen().len()), (1, 1));
        assert!(
            chat.seen()[0].possible_duplicate,
            "the removed receiver may have it"
        );
    });
}

#[test]
fn receiver_that_is_not_configured_keeps_its_notifications() {
    run(async {
        let mut bench = Bench::new(1);
        bench.start_all().await;
        let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["shell"]).await, Answer::Ack(1));
        bench.stop(1).await;
        let receiver = Receiver::new([]);
        bench.start_with(1, receiver.receivers()).await;
        let counters = counters_when(&bench, 1, "the delivery", |sums| sums.delivered == 1).await;
        assert_eq!(counters.attempts, 1);
        assert_eq!(receiver.seen().len(), 1);
    });
}
