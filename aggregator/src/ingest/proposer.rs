//! Proposes the alert batches from several submissions as one Raft command, and sends each
//! submitter its part of the result.

use tiercel_aggregator_config::CurrentConfig;
use tiercel_raft::{AdmitResult, Cluster, Leadership, ProposeError};
use tiercel_state::{Admission, Batch, BatchReply, Command, Reply};
use tokio::sync::oneshot;

use super::batcher::Submission;
use super::windows::Reservation;

/// Where to send the result of a submission.
#[derive(Debug)]
pub(super) struct ReplyHandle {
    pub(super) sender: oneshot::Sender<Result<AdmitResult, ProposeError>>,
    /// Whether another member forwarded the batches here. Batches are forwarded at most once.
    pub(super) forwarded: bool,
    /// Held here rather than by the session, because a batch stays queued if its stream closes.
    pub(super) _reservation: Option<Reservation>,
}

/// Proposes submissions locally or forwards them to the leader.
#[derive(Clone)]
pub(super) struct Proposer {
    pub(super) cluster: Cluster,
    pub(super) config: CurrentConfig,
}

impl Proposer {
    pub(super) fn is_leader(&self) -> bool {
        matches!(
            *self.cluster.leadership().borrow(),
            Leadership::Local { .. }
        )
    }

    /// Proposes the submissions together and replies to each. The proposal is submitted when the
    /// future is first polled, so callers control the order of proposals by polling in that order.
    pub(super) async fn propose(self, mut submissions: Vec<Submission<ReplyHandle>>) {
        let forward_to = match self.cluster.ensure_leader() {
            Ok(_) => None,
            Err(ProposeError::NotLeader {
                leader: Some(leader),
            }) => {
                // Don't forward batches that were already forwarded once.
                let error = ProposeError::NotLeader {
                    leader: Some(leader.clone()),
                };
                reply_with_error(&mut submissions, |handle| handle.forwarded, &error);
                Some(leader)
            }
            Err(error) => return reply_with_error(&mut submissions, |_| true, &error),
        };
        if submissions.is_empty() {
            return;
        }

        // Track each submission's batch count so that the results can be split up again.
        let mut batches = Vec::new();
        let mut handles = Vec::new();
        for submission in submissions {
            handles.push((submission.handle, submission.batches.len()));
            batches.extend(submission.batches);
        }

        let result = match forward_to {
            None => self.admit(batches).await,
            Some(leader) => self.cluster.forward_batches(leader, batches).await,
        };
        send_replies(handles, result);
    }

    async fn admit(&self, batches: Vec<Batch>) -> Result<AdmitResult, ProposeError> {
        let policy = self.config.get().policy;
        let command = Command::Admit(Admission {
            received_at: self.cluster.now(),
            policy,
            batches,
        });
        match self.cluster.propose(command).await? {
            (log_index, Reply::Admitted(replies)) => Ok(AdmitResult { log_index, replies }),
            // Admissions always return `Admitted`, so any other reply belongs to a different entry.
            (
                _,
                Reply::Claimed(_)
                | Reply::Done
                | Reply::MembershipChanged(_)
                | Reply::UserAction(_),
            ) => Err(ProposeError::Unknown),
        }
    }
}

/// Removes the submissions that match `predicate` and fails them with `error`.
fn reply_with_error(
    submissions: &mut Vec<Submission<ReplyHandle>>,
    predicate: impl Fn(&ReplyHandle) -> bool,
    error: &ProposeError,
) {
    for submission in submissions.extract_if(.., |submission| predicate(&submission.handle)) {
        drop(submission.handle.sender.send(Err(error.clone())));
    }
}

/// Splits the result among the handles according to their batch counts. The reply to a disconnected
/// caller is dropped, and that caller will resend its alerts.
fn send_replies(handles: Vec<(ReplyHandle, usize)>, result: Result<AdmitResult, ProposeError>) {
    match result {
        Ok(admitted) => {
            let mut replies = admitted.replies.into_iter();
            for (handle, count) in handles {
                let replies: Vec<BatchReply> = replies.by_ref().take(count).collect();
                let admitted = AdmitResult {
                    log_index: admitted.log_index,
                    replies,
                };
                drop(handle.sender.send(Ok(admitted)));
            }
        }
        Err(error) => {
            for (handle, _) in handles {
                drop(handle.sender.send(Err(error.clone())));
            }
        }
    }
}
