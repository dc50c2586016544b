//! Checks that silences are cluster-wide: any member accepts them, and every leader honors them.

use tiercel_state::{Matchers, Silence, State, UserAction, UserActionError};
use uuid::Uuid;

use crate::agent::{Agent, BatchResponse};
use crate::harness::{Harness, ada, run, wait_until};
use crate::receiver::{Behavior, Receiver};

fn silence(harness: &Harness, member_id: u64, matcher: &str) -> Silence {
    let now = harness.member(member_id).cluster.now();
    Silence {
        id: Uuid::new_v4(),
        matchers: Matchers::new(vec![matcher.parse().unwrap()]),
        starts_at: now,
        ends_at: now.plus_ms(600_000),
        author: "ada".into(),
        comment: "known".into(),
        updated_at: now,
        alerts: 0,
        recurrence: None,
    }
}

/// Once the cluster confirms a silence, it sends no matching notifications, even those already
/// waiting for a retry.
#[test]
fn silence_suppresses_pending_and_new_notifications() {
    run(async {
        let mut harness = Harness::new(3);
        let receiver = Receiver::new([Behavior::Defer]);
        for id in harness.ids() {
            harness.start_with(id, receiver.receivers()).await;
        }
        let leader = harness.settle().await;
        let follower = harness.ids().into_iter().find(|id| *id != leader).unwrap();

        // The first attempt fails, so the notification about `noise` stays pending.
        let mut agent = Agent::connect(&harness, leader, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["noise"]).await, BatchResponse::Ack(1));
        wait_until("a failed attempt", || {
            (harness.member(leader).cluster.counters().retries == 1).then_some(())
        })
        .await;

        // A silence created through a follower cancels that notification.
        let silence = silence(&harness, follower, "rule = noise");
        let id = silence.id;
        let follower_cluster = &harness.member(follower).cluster;
        follower_cluster
            .apply_user_action(ada(), UserAction::SetSilence(silence))
            .await
            .unwrap()
            .unwrap();
        assert_eq!(
            follower_cluster.read(|state| state.silences().count()),
            1,
            "the follower should see its own write"
        );

        // The next `noise` alert is silenced, and only `shell` is delivered. That makes two
        // notifications, including the canceled one.
        assert_eq!(
            agent.send(2, &["noise", "shell"]).await,
            BatchResponse::Ack(3)
        );
        wait_until("the other alert", || {
            (harness.member(leader).cluster.counters().delivered == 1).then_some(())
        })
        .await;
        let counters = harness.member(leader).cluster.counters();
        assert_eq!(
            (counters.silenced, counters.canceled, counters.notifications),
            (1, 1, 2)
        );
        assert_eq!(harness.member(leader).cluster.read(State::imbalance), 0);
        let notified: Vec<_> = receiver
            .received()
            .iter()
            .map(|notification| notification.content.rule().to_owned())
            .collect();
        assert_eq!(
            notified,
            ["noise", "shell"],
            "expected only the failed attempt and the unsilenced alert"
        );

        // The new leader has the silence and can expire it, but only once.
        harness.kill(leader);
        let new_leader = harness.leader().await;
        harness
            .member(new_leader)
            .cluster
            .apply_user_action(ada(), UserAction::ExpireSilence { id })
            .await
            .unwrap()
            .unwrap();
        let second_result = harness
            .member(new_leader)
            .cluster
            .apply_user_action(ada(), UserAction::ExpireSilence { id })
            .await
            .unwrap();
        assert_eq!(second_result, Err(UserActionError::Expired));
    });
}

#[test]
fn silence_outlives_the_leader_that_stored_it() {
    run(async {
        let mut harness = Harness::new(3);
        let receiver = Receiver::new([]);
        for id in harness.ids() {
            harness.start_with(id, receiver.receivers()).await;
        }
        let leader = harness.settle().await;
        let action = UserAction::SetSilence(silence(&harness, leader, "rule = noise"));
        let cluster = &harness.member(leader).cluster;
        cluster
            .apply_user_action(ada(), action)
            .await
            .unwrap()
            .unwrap();

        harness.kill(leader);
        let new_leader = harness.leader().await;
        let mut agent = Agent::connect(&harness, new_leader, "web-1").await.unwrap();
        assert_eq!(
            agent.send(1, &["noise", "shell"]).await,
            BatchResponse::Ack(2)
        );

        let counters = || harness.member(new_leader).cluster.counters();
        wait_until("the other alert", || {
            (counters().delivered == 1).then_some(())
        })
        .await;
        assert_eq!((counters().silenced, counters().notifications), (1, 1));
        assert_eq!(receiver.received()[0].content.rule(), "shell");
    });
}
