//! Silences apply in the whole cluster: any node accepts them, and every leader respects them.

use tiercel_state::{Matchers, Silence, State, UserAction, UserActionError};
use uuid::Uuid;

use crate::agent::{Agent, Answer};
use crate::bench::{Bench, ada, run, wait_until};
use crate::receiver::{Behaviour, Receiver};

fn silence(bench: &Bench, node: u64, matcher: &str) -> Silence {
    let now = bench.node(node).cluster.now();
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

/// Once the cluster has confirmed a silence, it sends no matching notification, not even one that
/// was already waiting for a retry. The fake receiver fails its first attempt and accepts all
/// others. `send` takes the first sequence and the rule of each alert, and `Ack` has the last
/// stored sequence.
#[test]
fn nothing_that_matches_goes_out_after_a_silence_is_acknowledged() {
    run(async {
        let mut bench = Bench::new(3);
        let receiver = Receiver::new([Behaviour::Fail]);
        for id in bench.ids() {
            bench.start_with(id, receiver.receivers()).await;
        }
        let leader = bench.settle().await;
        let follower = bench.ids().into_iter().find(|id| *id != leader).unwrap();

        // The first attempt fails, so the notification about `noise` stays pending.
        let mut agent = Agent::connect(&bench, leader, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["noise"]).await, Answer::Ack(1));
        wait_until("a failed attempt", || {
            (bench.node(leader).cluster.counters().retries == 1).then_some(())
        })
        .await;

        // A silence, set through a follower, cancels that notification. The outer result is that of
        // the replication, and the inner one that of the action itself.
        let silence = silence(&bench, follower, "rule = noise");
        let id = silence.id;
        let follower_cluster = &bench.node(follower).cluster;
        follower_cluster
            .apply_user_action(ada(), UserAction::SetSilence(silence))
            .await
            .unwrap()
            .unwrap();
        assert_eq!(
            follower_cluster.read(|state| state.silences().count()),
            1,
            "who answers shows it too"
        );

        // The next `noise` is silenced, and only `shell` is delivered. Two notifications were
        // created: the cancelled one, and that about `shell`. An imbalance of 0 means that the
        // counters of the state add up.
        assert_eq!(agent.send(2, &["noise", "shell"]).await, Answer::Ack(3));
        wait_until("the other alert", || {
            (bench.node(leader).cluster.counters().delivered == 1).then_some(())
        })
        .await;
        let counters = bench.node(leader).cluster.counters();
        assert_eq!(
            (
                counters.silenced,
                counters.cancelled,
                counters.notifications
            ),
            (1, 1, 2)
        );
        assert_eq!(bench.node(leader).cluster.read(State::imbalance), 0);
        let notified: Vec<_> = receiver
            .seen()
            .iter()
            .map(|seen| seen.content.rule().to_owned())
            .collect();
        assert_eq!(
            notified,
            ["noise", "shell"],
            "the one attempt before, and what is not silenced"
        );

        // The next leader knows the silence, and can end it. A second attempt finds it already
        // over.
        bench.kill(leader);
        let next = bench.leader().await;
        bench
            .node(next)
            .cluster
            .apply_user_action(ada(), UserAction::ExpireSilence { id })
            .await
            .unwrap()
            .unwrap();
        let again = bench
            .node(next)
            .cluster
            .apply_user_action(ada(), UserAction::ExpireSilence { id })
            .await
            .unwrap();
        assert_eq!(again, Err(UserActionError::Over));
    });
}
