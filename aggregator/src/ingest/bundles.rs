//! Sends an agent its rule bundle, and commits its results.

use std::sync::Arc;

use tiercel_alert::Text;
use tiercel_proto::v1;
use tiercel_raft::Cluster;
use tiercel_state::{Author, AuthorKind, BundleChange, BundleReport, BundleResult, UserAction};
use tokio::sync::{Semaphore, mpsc, watch};
use tonic::Status;

/// Limit for agents whose bundle changes this node handles at the same time, so that a rollout does
/// not delay alerts. Further agents wait, and only their latest status is kept.
pub(super) const CHANGES_MAX: usize = 16;

/// Limit for the reason of a failure. Every member keeps it in memory.
const FAILURE_BYTES_MAX: usize = 512;

/// Sends one agent the rule bundle that is assigned to it, and reports its status to the cluster.
pub(super) struct BundleSync {
    pub(super) cluster: Cluster,
    pub(super) agent: Text,
    /// The stream to the agent. The sender is weak, so that the stream ends with the session.
    pub(super) responses: mpsc::WeakSender<Result<v1::ForwardResponse, Status>>,
    /// The [`CHANGES_MAX`] permits that the sessions of all agents share.
    pub(super) permits: Arc<Semaphore>,
}

/// What the agent and the cluster do not know yet.
#[derive(Default, PartialEq)]
struct Changes {
    for_agent: Option<v1::UseBundle>,
    for_cluster: Option<BundleReport>,
}

impl BundleSync {
    /// Handles the bundle status of each heartbeat until the session ends. The status is `None` if
    /// the agent accepts no bundles.
    pub(super) async fn run(self, mut statuses: watch::Receiver<Option<v1::BundleStatus>>) {
        while statuses.changed().await.is_ok() {
            let status = statuses.borrow_and_update().clone();
            if let Err(error) = self.sync(status.as_ref()).await {
                tracing::debug!(agent = &*self.agent, %error, "failed to update rule bundle of agent, retrying");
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

    /// Reports the agent's rule bundle to the cluster, and sends the agent its assigned bundle,
    /// each only if it has changed. A status without labels is ignored: the agent does not know the
    /// labels of its node yet, and they decide which bundle it gets.
    async fn sync(&self, status: Option<&v1::BundleStatus>) -> anyhow::Result<()> {
        let has_no_labels = status.is_some_and(|status| status.labels.is_empty());
        if has_no_labels || self.changes(status) == Changes::default() {
            return Ok(());
        }

        let _permit = self.permits.acquire().await?;
        // A member that is behind the others would send an outdated bundle.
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

        // The changes are computed again, because the report may have rolled back a bundle.
        match self.changes(status).for_agent {
            Some(bundle) => self.send(v1::forward_response::Kind::UseBundle(bundle)),
            None => Ok(()),
        }
    }

    /// Compares the bundle status of the agent with the state of the cluster, and returns what each
    /// side has to be told. `status` is `None` if the agent accepts no bundles.
    fn changes(&self, status: Option<&v1::BundleStatus>) -> Changes {
        let now = self.cluster.now();
        self.cluster.read(|state| {
            let bundles = state.rule_bundles();
            // If the cluster has lost its data, agents keep their bundles until the next push.
            if bundles.iter().next().is_none() {
                return Changes::default();
            }

            // The cluster is told only a report that differs from the one that it has.
            let if_new =
                |report| Some(report).filter(|report| *report != bundles.report_of(&self.agent));
            let Some(status) = status else {
                return Changes {
                    for_agent: None,
                    for_cluster: if_new(BundleReport::default()),
                };
            };

            // The agent names the last bundle that it has received by its signature. An empty
            // signature and version 0 stand for no bundle.
            let assigned = bundles.assigned_to(&status.labels);
            let assigned_signature = assigned.map_or(&[][..], |rollout| &rollout.bundle.signature);
            let is_received = *status.received == *assigned_signature;
            let report = BundleReport {
                active: status.version,
                assigned: assigned.map_or(0, |rollout| rollout.bundle.version),
                // The result that the agent reports is about the bundle that it has received.
                result: if is_received {
                    result(status)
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
                for_cluster: if_new(report),
            }
        })
    }
}

fn result(status: &v1::BundleStatus) -> BundleResult {
    match status.failure.as_str() {
        "" if status.in_canary_period => BundleResult::Pending,
        "" => BundleResult::Passed,
        reason => {
            BundleResult::Failed(reason[..reason.floor_char_boundary(FAILURE_BYTES_MAX)].into())
        }
    }
}
