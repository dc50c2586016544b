//! One-sided loss of egress: some members can't reach a receiver that the others can.
//!
//! Unlike the other faults, this one is never repaired. Every notification and archived alert must
//! still arrive, although the leader can't deliver them itself.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::anyhow;
use bytes::Bytes;
use futures::future::BoxFuture;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tiercel_aggregator::dispatch::RelayTransport;
use tiercel_alert::Text;
use tiercel_notify::{Archive, DeliveryError, Notifier, Receiver, RejectedAlert};
use tiercel_raft::MemberId;
use tiercel_state::{ArchiveAlert, Notification};

use super::invariant_checker::InvariantChecker;
use super::lan::{Lan, Run};

/// The maximum interval between changes to the firewall.
const INTERVAL_MS_MAX: u64 = 10_000;

/// How a firewall stops a connection.
#[derive(Debug, Clone, Copy)]
enum Block {
    Refuse,
    Drop,
}

/// The blocked connections, by member and receiver. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(super) struct Firewall(Arc<Mutex<BTreeMap<(MemberId, &'static str), Block>>>);

impl Firewall {
    /// For half of the seeds, keeps cutting the current leader off from most receivers. The first
    /// cut after `ends_at` is permanent.
    pub(super) async fn inject(
        self,
        seed: u64,
        receivers: Vec<&'static str>,
        lan: Lan,
        checker: InvariantChecker,
        ends_at: Instant,
    ) {
        // A separate generator keeps these choices from shifting those of the other faults.
        let rng = &mut StdRng::seed_from_u64(seed);
        if rng.random() {
            return;
        }

        loop {
            tokio::time::sleep(Duration::from_millis(rng.random_range(1..INTERVAL_MS_MAX))).await;
            let Some(leader) = lan.leader() else { continue };
            let members = leader.cluster.status().members;
            if members.len() < 3 {
                return;
            }

            // At most two members are blocked, so every receiver remains reachable.
            let mut blocks = self.0.lock().unwrap();
            blocks.clear();
            for receiver in &receivers {
                let other = members.choose(rng).unwrap().member_id;
                for member in [leader.run.member_id, other] {
                    if rng.random_ratio(3, 4) {
                        let block = *[Block::Refuse, Block::Drop].choose(rng).unwrap();
                        blocks.insert((member, *receiver), block);
                    }
                }
            }

            checker.count("lost egress");
            checker.log(format!("blocked {blocks:?}"));
            if Instant::now() >= ends_at {
                return;
            }
        }
    }

    /// Puts the firewall between a member and a receiver.
    pub(super) fn guard<R>(
        &self,
        member_id: MemberId,
        name: &'static str,
        receiver: R,
    ) -> Guarded<R> {
        Guarded {
            firewall: self.clone(),
            route: (member_id, name),
            receiver,
        }
    }
}

/// A receiver as one member sees it.
#[derive(Debug)]
pub(super) struct Guarded<R> {
    firewall: Firewall,
    route: (MemberId, &'static str),
    receiver: R,
}

impl<R: Receiver> Guarded<R> {
    async fn connect(&self) -> Result<(), DeliveryError> {
        let block = self.firewall.0.lock().unwrap().get(&self.route).copied();
        match block {
            None => return Ok(()),
            Some(Block::Refuse) => {}
            // The HTTP client uses the same connect timeout.
            Some(Block::Drop) => tokio::time::sleep(self.timeout() / 2).await,
        }

        Err(DeliveryError::Retryable {
            after: None,
            may_have_arrived: false,
            source: anyhow!("blocked by the firewall"),
        })
    }
}

impl<R: Receiver> Receiver for Guarded<R> {
    fn target(&self) -> String {
        self.receiver.target()
    }

    fn timeout(&self) -> Duration {
        self.receiver.timeout()
    }
}

impl<R: Notifier> Notifier for Guarded<R> {
    fn deliver<'a>(
        &'a self,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<Option<Text>, DeliveryError>> {
        Box::pin(async {
            self.connect().await?;
            self.receiver.deliver(notification).await
        })
    }
}

impl<R: Archive> Archive for Guarded<R> {
    fn store<'a>(
        &'a self,
        alerts: &'a [ArchiveAlert],
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        Box::pin(async {
            self.connect().await?;
            self.receiver.store(alerts).await
        })
    }
}

/// Relays deliveries over the simulated network.
pub(super) struct SimulatedTransport {
    pub(super) lan: Lan,
    pub(super) run: Run,
}

impl RelayTransport for SimulatedTransport {
    fn send(
        &self,
        member_id: MemberId,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, anyhow::Result<Bytes>> {
        Box::pin(async move {
            let response = self.lan.request(self.run, member_id, |host| async move {
                host.deliveries.handle_delivery(request).await
            });
            let response = tokio::time::timeout(timeout, response).await??;
            response.map_err(anyhow::Error::msg)
        })
    }
}
