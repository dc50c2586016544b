//! Archives store every accepted alert, despite failures of nodes and of the archive.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tiercel_history::Query;
use tiercel_notify::{Archive, DeliveryError, Receiver, Receivers, RejectedAlert};
use tiercel_raft::{Operation, SnapshotTriggers};
use tiercel_state::ArchiveAlert;
use tiercel_state::{AlertSink as _, ArchiveCursor};

use crate::agent::{Agent, Answer};
use crate::bench::{Bench, ada, run, wait_until};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Behaviour {
    #[default]
    Fail,
    /// Store a batch, but never respond.
    Hang,
    Store,
}

#[derive(Debug, Default)]
struct Content {
    behaviour: Behaviour,
    requests: usize,
    /// How often each alert was stored.
    stored: BTreeMap<String, usize>,
}

/// The same service for all members.
#[derive(Debug, Clone, Default)]
struct TestArchive(Arc<Mutex<Content>>);

impl TestArchive {
    fn receivers(&self) -> Receivers {
        let mut receivers = Receivers::default();
        receivers.insert_archive("audit".to_owned(), Arc::new(self.clone()));
        receivers
    }

    fn set(&self, behaviour: Behaviour) {
        let mut content = self.0.lock().unwrap();
        content.behaviour = behaviour;
        content.requests = 0;
    }

    fn requests(&self) -> usize {
        self.0.lock().unwrap().requests
    }

    fn stored(&self) -> BTreeMap<String, usize> {
        self.0.lock().unwrap().stored.clone()
    }
}

impl Receiver for TestArchive {
    fn target(&self) -> String {
        "test".to_owned()
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(20)
    }
}

impl Archive for TestArchive {
    /// Counts the request, and how often each alert was stored. With `Fail` nothing is stored. With
    /// `Hang` the alerts are stored, but no response comes. An empty list means that no alert was
    /// rejected.
    fn store<'a>(
        &'a self,
        alerts: &'a [ArchiveAlert],
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        async move {
            let behaviour = {
                let mut content = self.0.lock().unwrap();
                content.requests += 1;
                if content.behaviour != Behaviour::Fail {
                    for alert in alerts {
                        *content
                            .stored
                            .entry(alert.alert_id.to_string())
                            .or_default() += 1;
                    }
                }
                content.behaviour
            };
            match behaviour {
                Behaviour::Fail => {
                    let source = anyhow::anyhow!("connection refused");
                    Err(DeliveryError::Retryable {
                        after: None,
                        may_have_arrived: false,
                        source,
                    })
                }
                Behaviour::Hang => std::future::pending().await,
                Behaviour::Store => Ok(Vec::new()),
            }
        }
        .boxed()
    }
}

/// All members share one fake archive, which counts how often it has stored each alert. `send`
/// takes the first sequence and the rule of each alert, and `Ack` has the last stored sequence.
#[test]
fn archive_has_every_alert_after_an_outage_and_a_failed_leader() {
    run(async {
        let mut bench = Bench::new(3);
        let archive = TestArchive::default();
        for id in bench.ids() {
            bench.start_with(id, archive.receivers()).await;
        }
        let leader = bench.leader().await;
        let mut agent = Agent::connect(&bench, leader, "web-1").await.unwrap();

        // The archive is down at first, and gets all 20 alerts when it is back. 19 of them are
        // duplicates, which archives receive too. `set` also resets the count of requests.
        assert_eq!(agent.send(1, &["shell"; 20]).await, Answer::Ack(20));
        wait_until("a failed attempt", || {
            (archive.requests() > 0).then_some(())
        })
        .await;
        archive.set(Behaviour::Store);
        wait_until("the archive to catch up", || {
            (archive.stored().len() == 20).then_some(())
        })
        .await;

        // The archive stores the next 10 alerts but never responds, and the leader fails. The next
        // leader has to send these 10 again.
        archive.set(Behaviour::Hang);
        assert_eq!(agent.send(21, &["read"; 10]).await, Answer::Ack(30));
        wait_until("a batch without response", || {
            (archive.requests() > 0).then_some(())
        })
        .await;
        bench.kill(leader);
        archive.set(Behaviour::Store);
        let next = bench.leader().await;
        let mut agent = Agent::connect(&bench, next, "web-1").await.unwrap();
        assert_eq!(agent.send(31, &["write"; 10]).await, Answer::Ack(40));

        // Wait until the cursor of the archive, whose name is "audit", has passed all 40 alerts.
        // None was missed, and only the 10 without a response may have been stored twice.
        let progress = wait_until("the cursor", || {
            let progress = bench
                .node(next)
                .cluster
                .read(|state| state.archives().get("audit").copied());
            progress.filter(|progress| progress.lag(40) == 0)
        })
        .await;
        assert_eq!((progress.archived, progress.missed), (40, 0));
        let stored = archive.stored();
        assert_eq!(stored.len(), 40);
        assert!(
            stored.values().filter(|times| **times > 1).count() <= 10,
            "only one batch is repeated: {stored:?}"
        );
    });
}

/// The log keeps nothing after a snapshot, so each new member has only what it copies from the
/// others. No alert may be lost on the way: when the archive is back, after all three original
/// members are gone, it must still get every alert.
#[test]
fn all_members_are_replaced_under_load_while_the_archive_is_down() {
    run(async {
        let mut bench = Bench::new(3).with_triggers(SnapshotTriggers {
            entries: 10,
            bytes: u64::MAX,
            bytes_kept: 0,
        });

        // The fake archive fails all requests until it is set to `Store`.
        let archive = TestArchive::default();
        for id in bench.ids() {
            bench.start_with(id, archive.receivers()).await;
        }

        // Each round replaces the oldest member while an agent sends batches of 20 alerts. `acked`
        // counts the acked alerts, so it is also the last sequence. `stats` describes the history
        // of a member, in which each alert is one record.
        let (mut members, mut acked) = (vec![1, 2, 3], 0);
        let stats = |bench: &Bench, id| bench.node(id).history.as_ref().unwrap().stats();
        for _ in 0..3 {
            let (leader, old) = (bench.settle().await, members.remove(0));
            let mut agent = Agent::connect(&bench, members[0], "web-1").await.unwrap();
            let mut send = async |batches| {
                for _ in 0..batches {
                    // While there is no leader, the agent is told to send again.
                    while agent.send(acked + 1, &["shell"; 20]).await != Answer::Ack(acked + 20) {
                        tokio::time::sleep(Duration::from_millis(100)).await;
                    }
                    acked += 20;
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            };

            // Send enough batches for a snapshot, and keep sending during the replacement.
            send(35).await;
            assert!(bench.node(leader).cluster.status().snapshot_index.is_some());
            bench.kill(old);
            let replace = async {
                bench.leader().await;
                let new = bench.add_with(members[0], archive.receivers()).await;
                bench
                    .operate(
                        members[0],
                        Operation::Replace {
                            old,
                            new,
                            force: false,
                        },
                    )
                    .await;
                new
            };
            let (new, ()) = tokio::join!(replace, send(20));

            // The new member must get all alerts, including those that the log no longer has.
            members.push(new);
            wait_until("the copy", || {
                (stats(&bench, new).totals.records == acked).then_some(())
            })
            .await;

            // `dropped_records` counts the alerts whose log entries the member never had.
            assert!(
                stats(&bench, new).dropped_records > 0,
                "the log should have lacked some alerts"
            );
        }

        // When the archive is back, it gets every alert exactly once.
        archive.set(Behaviour::Store);
        let leader = bench.leader().await;
        let progress = || {
            bench
                .node(leader)
                .cluster
                .read(|state| state.archives().get("audit").copied())
        };
        wait_until("the archive", || {
            progress().filter(|progress| progress.archived == acked)
        })
        .await;
        let stored = archive.stored();
        assert!(stored.len() as u64 == acked && stored.values().all(|count| *count == 1));

        // The history of each new member has the same alerts as the archive.
        for id in members {
            let has_all = || (stats(&bench, id).totals.records >= acked).then_some(());
            wait_until("the member to store the last alerts", has_all).await;
            let history = bench.node(id).history.as_ref().unwrap().backend();

            // Read the IDs of all alerts, page by page.
            let (mut query, mut found) = (
                Query {
                    limit: 500,
                    ..Query::default()
                },
                Vec::new(),
            );
            while found.is_empty() || query.cursor.is_some() {
                let page = history.query(&query).unwrap();
                assert_eq!(page.missing, None);
                found.extend(page.alerts.iter().map(|alert| alert.alert_id.to_string()));
                query.cursor = page.next_cursor;
            }
            found.sort();
            assert!(
                found.iter().eq(stored.keys()),
                "node {id} has {} of {acked} alerts",
                found.len()
            );
        }
    });
}

/// A member cannot be removed while it has alerts that the others lack, whatever has kept the
/// others from copying them.
#[test]
fn last_member_with_the_whole_history_is_not_removed() {
    run(async {
        let mut bench = Bench::new(3);
        for id in bench.ids() {
            bench
                .start_with(id, TestArchive::default().receivers())
                .await;
        }
        let leader = bench.leader().await;
        let node = bench.ids().into_iter().find(|id| *id != leader).unwrap();
        let received_at = tiercel_raft::wall_clock();

        // No alert is really sent. `lose` makes the history of a member skip the first `number`
        // alerts, as a snapshot would, so the member counts them as missing. The log index is made
        // up: it only has to grow with `number`.
        let lose = |id, number| {
            let latest = ArchiveCursor {
                received_at,
                log_index: 99 + number,
                offset: 0,
                number,
            };
            bench.node(id).history.as_ref().unwrap().skip_to(latest);
        };

        // The other members lack alerts 1 to 100. The follower `node` must stay, both while it
        // lacks none of these alerts and while it lacks all but the last.
        let remove = Operation::Remove { node, force: false };
        bench
            .ids()
            .into_iter()
            .filter(|id| *id != node)
            .for_each(|id| lose(id, 100));
        for lost in [0, 99] {
            lose(node, lost);
            let error = bench
                .node(leader)
                .cluster
                .operate(&ada(), remove.clone())
                .await
                .unwrap_err();
            assert!(
                error
                    .to_string()
                    .contains("has alerts that no remaining voter has copied yet"),
                "{error}"
            );
        }

        // Once `node` lacks these alerts too, it may be removed.
        lose(node, 100);
        bench.operate(leader, remove).await;
    });
}
