//! Checks that archives store every accepted alert despite member and archive failures.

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

use crate::agent::{Agent, BatchResponse};
use crate::harness::{Harness, ada, run, wait_until};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Behavior {
    #[default]
    Fail,
    /// Store a batch, but never respond.
    Hang,
    Store,
}

#[derive(Debug, Default)]
struct ArchiveState {
    behavior: Behavior,
    requests: usize,
    /// How many times each alert was stored.
    stored: BTreeMap<String, usize>,
}

/// A fake archive shared by all members.
#[derive(Debug, Clone, Default)]
struct FakeArchive(Arc<Mutex<ArchiveState>>);

impl FakeArchive {
    fn receivers(&self) -> Receivers {
        let mut receivers = Receivers::default();
        receivers.insert_archive("audit".to_owned(), Arc::new(self.clone()));
        receivers
    }

    fn reset_to(&self, behavior: Behavior) {
        let mut state = self.0.lock().unwrap();
        state.behavior = behavior;
        state.requests = 0;
    }

    fn requests(&self) -> usize {
        self.0.lock().unwrap().requests
    }

    fn stored(&self) -> BTreeMap<String, usize> {
        self.0.lock().unwrap().stored.clone()
    }
}

impl Receiver for FakeArchive {
    fn target(&self) -> String {
        "test".to_owned()
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(20)
    }
}

impl Archive for FakeArchive {
    fn store<'a>(
        &'a self,
        alerts: &'a [ArchiveAlert],
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        async move {
            let behavior = {
                let mut state = self.0.lock().unwrap();
                state.requests += 1;
                if state.behavior != Behavior::Fail {
                    for alert in alerts {
                        *state.stored.entry(alert.alert_id.to_string()).or_default() += 1;
                    }
                }
                state.behavior
            };
            match behavior {
                Behavior::Fail => {
                    let source = anyhow::anyhow!("connection refused");
                    Err(DeliveryError::Retryable {
                        after: None,
                        may_have_arrived: false,
                        source,
                    })
                }
                Behavior::Hang => std::future::pending().await,
                Behavior::Store => Ok(Vec::new()),
            }
        }
        .boxed()
    }
}

#[test]
fn archive_has_every_alert_after_outage_and_failover() {
    run(async {
        let mut harness = Harness::new(3);
        let archive = FakeArchive::default();
        for id in harness.ids() {
            harness.start_with(id, archive.receivers()).await;
        }
        let leader = harness.leader().await;
        let mut agent = Agent::connect(&harness, leader, "web-1").await.unwrap();

        // The archive starts out down and gets all 20 alerts once it recovers, including the 19
        // duplicates.
        assert_eq!(agent.send(1, &["shell"; 20]).await, BatchResponse::Ack(20));
        wait_until("a failed attempt", || {
            (archive.requests() > 0).then_some(())
        })
        .await;
        archive.reset_to(Behavior::Store);
        wait_until("the archive to catch up", || {
            (archive.stored().len() == 20).then_some(())
        })
        .await;

        // The archive stores the next 10 alerts but never responds, and the leader fails. The new
        // leader has to resend them.
        archive.reset_to(Behavior::Hang);
        assert_eq!(agent.send(21, &["read"; 10]).await, BatchResponse::Ack(30));
        wait_until("the batch that hangs", || {
            (archive.requests() > 0).then_some(())
        })
        .await;
        harness.kill(leader);
        archive.reset_to(Behavior::Store);
        let new_leader = harness.leader().await;
        let mut agent = Agent::connect(&harness, new_leader, "web-1").await.unwrap();
        assert_eq!(agent.send(31, &["write"; 10]).await, BatchResponse::Ack(40));

        // Wait for the archive's cursor to pass all 40 alerts. None may be missed, and at most one
        // batch of 10 alerts may be stored twice.
        let progress = wait_until("the cursor", || {
            let progress = harness
                .member(new_leader)
                .cluster
                .read(|state| state.archives().get("audit").copied());
            progress.filter(|progress| progress.lag(40) == 0)
        })
        .await;
        assert_eq!((progress.archived, progress.missed), (40, 0));
        let stored = archive.stored();
        assert_eq!(stored.len(), 40);
        assert!(
            stored.values().filter(|count| **count > 1).count() <= 10,
            "at most one batch should be resent: {stored:?}"
        );
    });
}

/// The Raft log is purged after every snapshot, so new members must copy the alert history from
/// their peers. When the archive recovers, it must still get every alert, even though all three
/// original members are gone by then.
#[test]
fn all_members_are_replaced_under_load_while_the_archive_is_down() {
    run(async {
        let mut harness = Harness::new(3).with_triggers(SnapshotTriggers {
            entries: 10,
            bytes: u64::MAX,
            bytes_kept: 0,
        });

        // The fake archive fails all requests until it is set to `Store`.
        let archive = FakeArchive::default();
        for id in harness.ids() {
            harness.start_with(id, archive.receivers()).await;
        }

        // Each round replaces the oldest member while an agent sends batches of 20 alerts.
        let (mut members, mut acked) = (vec![1, 2, 3], 0);
        let stats = |harness: &Harness, id| harness.member(id).history.as_ref().unwrap().stats();
        for _ in 0..3 {
            let (leader, old) = (harness.settle().await, members.remove(0));
            let mut agent = Agent::connect(&harness, members[0], "web-1").await.unwrap();
            let mut send = async |batches| {
                for _ in 0..batches {
                    // Retry while there is no leader.
                    while agent.send(acked + 1, &["shell"; 20]).await
                        != BatchResponse::Ack(acked + 20)
                    {
                        tokio::time::sleep(Duration::from_millis(100)).await;
                    }
                    acked += 20;
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            };

            // Send enough batches for a snapshot, and keep sending during the replacement.
            send(35).await;
            assert!(
                harness
                    .member(leader)
                    .cluster
                    .status()
                    .snapshot_index
                    .is_some()
            );
            harness.kill(old);
            let replace = async {
                harness.leader().await;
                let new = harness.add_with(members[0], archive.receivers()).await;
                harness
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

            // The new member must get all alerts, including those purged from the log.
            members.push(new);
            wait_until("the history to be copied", || {
                (stats(&harness, new).totals.alerts == acked).then_some(())
            })
            .await;

            assert!(
                stats(&harness, new).dropped_alerts > 0,
                "some alerts should have been purged from the log"
            );
        }

        // Once the archive recovers, it gets every alert exactly once.
        archive.reset_to(Behavior::Store);
        let leader = harness.leader().await;
        let progress = || {
            harness
                .member(leader)
                .cluster
                .read(|state| state.archives().get("audit").copied())
        };
        wait_until("the archive", || {
            progress().filter(|progress| progress.archived == acked)
        })
        .await;
        let stored = archive.stored();
        assert!(stored.len() as u64 == acked && stored.values().all(|count| *count == 1));

        // Each new member's history has the same alerts as the archive.
        for id in members {
            let has_all = || (stats(&harness, id).totals.alerts >= acked).then_some(());
            wait_until("the member to store the last alerts", has_all).await;
            let history = harness.member(id).history.as_ref().unwrap().backend();

            // Page through all alert IDs.
            let (mut query, mut alert_ids) = (
                Query {
                    limit: 500,
                    ..Query::default()
                },
                Vec::new(),
            );
            while alert_ids.is_empty() || query.before.is_some() {
                let page = history.query(&query).unwrap();
                assert_eq!(page.missing, None);
                alert_ids.extend(page.alerts.iter().map(|alert| alert.alert_id.to_string()));
                query.before = page.next_cursor;
            }
            alert_ids.sort();
            assert!(
                alert_ids.iter().eq(stored.keys()),
                "member {id} has {} of {acked} alerts",
                alert_ids.len()
            );
        }
    });
}

/// A member can't be removed while it has alerts that no remaining voter has copied.
#[test]
fn last_member_with_full_history_cannot_be_removed() {
    run(async {
        let mut harness = Harness::new(3);
        for id in harness.ids() {
            harness
                .start_with(id, FakeArchive::default().receivers())
                .await;
        }
        let leader = harness.leader().await;
        let follower = harness.ids().into_iter().find(|id| *id != leader).unwrap();
        let received_at = tiercel_raft::wall_clock();

        // Marks the first `number` alerts as missing from a member's history, as installing a
        // snapshot would. No real alerts are sent. The log index is arbitrary and only has to
        // increase with `number`.
        let mark_missing = |id, number| {
            let latest = ArchiveCursor {
                received_at,
                log_index: 99 + number,
                offset: 0,
                number,
            };
            harness.member(id).history.as_ref().unwrap().skip_to(latest);
        };

        // The other members are missing alerts 1 to 100. The follower can't be removed, whether it
        // has all 100 alerts or only the last one.
        let remove = Operation::Remove {
            member_id: follower,
            force: false,
        };
        harness
            .ids()
            .into_iter()
            .filter(|id| *id != follower)
            .for_each(|id| mark_missing(id, 100));
        for missing in [0, 99] {
            mark_missing(follower, missing);
            let error = harness
                .member(leader)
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

        // Once the follower is missing the same alerts, it can be removed.
        mark_missing(follower, 100);
        harness.operate(leader, remove).await;
    });
}
