//! Sends rule bundles to agents and commits the results that they report.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use tiercel_alert::Text;
use tiercel_proto::v1;
use tiercel_raft::Cluster;
use tiercel_state::{Author, AuthorKind, BundleChange, BundleReport, BundleResult, UserAction};
use tokio::sync::{Semaphore, mpsc, watch};
use tonic::Status;

/// The maximum number of agents whose bundle changes this member handles concurrently, so that a
/// rollout doesn't delay alerts. Other agents wait, and only their latest status is kept.
pub(super) const CONCURRENT_CHANGES_MAX: usize = 16;

/// The maximum length of a failure reason, which every member keeps in memory.
const FAILURE_REASON_BYTES_MAX: usize = 512;

/// The memory limit for a node's labels, and the cost of a label besides its text. This allows
/// about 500 typical Kubernetes labels.
const LABELS_BYTES_MAX: usize = 64 << 10;
const LABEL_OVERHEAD_BYTES: usize = 64;

/// The size of an Ed25519 signature.
const SIGNATURE_BYTES: usize = 64;

/// The rate at which each of the concurrent changes sends bundles. Every bundle in transit is a
/// separate copy, so a rollout must not get far ahead of the network.
const SEND_BYTES_PER_SECOND: f64 = (1 << 20) as f64;

/// The status in the latest heartbeat. [`BundleSync`] takes it out, so that an idle stream doesn't
/// keep its node's labels in memory.
pub(super) type PendingStatus = Mutex<Option<v1::BundleStatus>>;

/// Sends an agent its assigned rule bundle and reports the agent's status to the cluster.
pub(super) struct BundleSync {
    pub(super) cluster: Cluster,
    pub(super) agent: Text,
    /// The stream to the agent. A weak sender lets the stream close when the session ends.
    pub(super) responses: mpsc::WeakSender<Result<v1::ForwardResponse, Status>>,
    /// Enforces [`CONCURRENT_CHANGES_MAX`] across all agent sessions.
    pub(super) permits: Arc<Semaphore>,
}

/// Updates to send to the agent and the cluster.
#[derive(Default, PartialEq)]
struct Changes {
    for_agent: Option<v1::UseBundle>,
    for_cluster: Option<BundleReport>,
}

impl BundleSync {
    /// Processes the bundle status from each heartbeat until the session ends. The status is `None`
    /// if the agent doesn't accept bundles.
    pub(super) async fn run(self, mut statuses: watch::Receiver<PendingStatus>) {
        while statuses.changed().await.is_ok() {
            let status = statuses.borrow_and_update().lock().take();
            // Boxed so that the task is small while it waits.
            if let Err(error) = Box::pin(self.sync(status.as_ref(), statuses.clone())).await {
                tracing::debug!(agent = &*self.agent, %error, "failed to update agent's rule bundle, retrying");
            }
        }
    }

    /// Sends a message to the agent, unless its session has ended.
    fn send(&self, message: v1::forward_response::Kind) -> anyhow::Result<()> {
        if let Some(responses) = self.responses.upgrade() {
            responses.try_send(Ok(v1::ForwardResponse {
                kind: Some(message),
            }))?;
        }
        Ok(())
    }

    /// Sends any changes to the cluster and the agent. Does nothing while the agent hasn't loaded
    /// its node labels, because the labels determine which bundle it gets.
    async fn sync(
        &self,
        status: Option<&v1::BundleStatus>,
        mut statuses: watch::Receiver<PendingStatus>,
    ) -> anyhow::Result<()> {
        let has_no_labels = status.is_some_and(|status| status.labels.is_empty());
        if has_no_labels || self.changes(status) == Changes::default() {
            return Ok(());
        }

        // Stop waiting when the session ends, or an agent could pile up tasks by reconnecting.
        let session_ended = async { while statuses.changed().await.is_ok() {} };
        let _permit = tokio::select! {
            biased;
            permit = self.permits.acquire() => permit?,
            () = session_ended => return Ok(()),
        };

        // Catch up first, so that a lagging member doesn't send a stale bundle.
        self.cluster.catch_up().await?;

        if let Some(report) = self.changes(status).for_cluster {
            let author = Author::new(AuthorKind::Agent, self.agent.clone());
            self.cluster
                .apply_user_action(
                    author,
                    UserAction::ChangeBundles(BundleChange::Report(report)),
                )
                .await??;
        }

        // Recompute the changes, since the report may have triggered a rollback.
        if let Some(bundle) = self.changes(status).for_agent {
            let seconds = bundle.encoded_len() as f64 / SEND_BYTES_PER_SECOND;
            self.send(v1::forward_response::Kind::UseBundle(bundle))?;
            tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
        }
        Ok(())
    }

    /// Compares the agent's bundle status with the cluster state and returns the updates that each
    /// side needs.
    fn changes(&self, status: Option<&v1::BundleStatus>) -> Changes {
        let now = self.cluster.now();
        self.cluster.read(|state| {
            let bundles = state.rule_bundles();
            // A cluster with no bundles may have lost its data, so let agents keep their current
            // bundles until a new one is pushed.
            if bundles.iter().next().is_none() {
                return Changes::default();
            }

            let if_changed =
                |report| Some(report).filter(|report| *report != bundles.agent_report(&self.agent));
            let Some(status) = status else {
                return Changes {
                    for_agent: None,
                    for_cluster: if_changed(BundleReport::default()),
                };
            };

            // The agent identifies the last bundle it received by its signature. "No bundle" is
            // represented by an empty signature and version 0.
            let assigned = bundles.assigned_to(&status.labels);
            let assigned_signature = assigned.map_or(&[][..], |rollout| &rollout.bundle.signature);
            let is_received = *status.received == *assigned_signature;
            let report = BundleReport {
                active: status.version,
                assigned: assigned.map_or(0, |rollout| rollout.bundle.version),
                // The agent's result applies only to the bundle that it received.
                result: if is_received {
                    bundle_result(status)
                } else {
                    BundleResult::Pending
                },
            };

            let for_agent = (!is_received).then(|| v1::UseBundle {
                bundle: assigned.map(|rollout| rollout.bundle.signed()),
                needs_canary_period: assigned
                    .is_some_and(|rollout| rollout.is_in_canary_period(now)),
            });
            Changes {
                for_agent,
                for_cluster: if_changed(report),
            }
        })
    }
}

/// Limits the size of a status, which may have to wait for its turn. Drops all labels if they are
/// too large, because a subset could select the wrong bundle.
pub(super) fn limit_status(agent: &str, mut status: v1::BundleStatus) -> v1::BundleStatus {
    status.failure = tiercel_alert::truncate(&status.failure, FAILURE_REASON_BYTES_MAX).to_owned();
    if status.received.len() > SIGNATURE_BYTES {
        status.received = Bytes::new();
    }

    let labels = status.labels.iter();
    let bytes: usize = labels
        .map(|(name, value)| LABEL_OVERHEAD_BYTES + name.len() + value.len())
        .sum();
    if bytes > LABELS_BYTES_MAX {
        tracing::warn!(
            agent,
            bytes,
            limit = LABELS_BYTES_MAX,
            "node labels are too large, so the agent gets no rule bundle updates"
        );
        status.labels.clear();
    }
    status
}

fn bundle_result(status: &v1::BundleStatus) -> BundleResult {
    match status.failure.as_str() {
        "" if status.in_canary_period => BundleResult::Pending,
        "" => BundleResult::Passed,
        reason => BundleResult::Failed(reason.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(labels: usize, text_bytes: usize) -> v1::BundleStatus {
        v1::BundleStatus {
            labels: (0..labels)
                .map(|number| (format!("{number:050}"), "true".to_owned()))
                .collect(),
            received: vec![1; text_bytes].into(),
            failure: "x".repeat(text_bytes),
            ..v1::BundleStatus::default()
        }
    }

    #[test]
    fn only_oversized_statuses_are_changed() {
        let normal = status(500, SIGNATURE_BYTES);
        assert_eq!(limit_status("web-1", normal.clone()), normal);

        let limited = limit_status("web-1", status(1_000, 1 << 20));
        assert!(limited.labels.is_empty() && limited.received.is_empty());
        assert_eq!(limited.failure.capacity(), FAILURE_REASON_BYTES_MAX);
    }
}
