//! Proposes collected submissions and returns each one its part of the result.

use tiercel_aggregator_config::CurrentConfig;
use tiercel_raft::{Admitted, Cluster, Leadership, ProposeError};
use tiercel_state::{Admission, Batch, BatchReply, Command, Reply};
use tokio::sync::oneshot;

use super::batcher::Submission;

/// Where to send the result of a submission.
#[derive(Debug)]
pub(super) struct ReplyHandle {
    pub(super) answer: oneshot::Sender<Result<Admitted, ProposeError>>,
    /// Whether another member forwarded the batches to this node as the leader. They are not
    /// forwarded a second time.
    pub(super) forwarded: bool,
}

/// Proposes submissions on this node, or forwards them to the leader.
#[derive(Clone)]
pub(super) struct Proposer {
    pub(super) cluster: Cluster,
    pub(super) config: CurrentConfig,
}

impl Proposer {
    pub(super) fn leads(&self) -> bool {
        matches!(*self.cluster.leadership().borrow(), Leadership::Here { .. })
    }

    /// Proposes the submissions together and replies to each. The first poll submits the proposal,
    /// so proposals keep their order.
    pub(super) async fn propose(self, mut taken: Vec<Submission<ReplyHandle>>) {
        let forward_to = match self.cluster.leads() {
            Ok(_) => None,
            Err(ProposeError::NotLeader {
                leader: Some(leader),
            }) => {
                // Batches that another member has forwarded are not forwarded a second time.
                // `reply_with_error` answers the selected submissions, and removes them from
                // `taken`.
                let error = ProposeError::NotLeader {
                    leader: Some(leader.clone()),
                };
                reply_with_error(&mut taken, |handle| handle.forwarded, &error);
                Some(leader)
            }
            Err(error) => return reply_with_error(&mut taken, |_| true, &error),
        };
        if taken.is_empty() {
            return;
        }

        // Each submitter gets its reply through a handle, with one result for each of its batches.
        let mut batches = Vec::new();
        let mut handles = Vec::new();
        for submission in taken {
            handles.push((submission.handle, submission.batches.len()));
            batches.extend(submission.batches);
        }

        let result = match forward_to {
            None => self.admit(batches).await,
            Some(leader) => self.cluster.forward_batches(leader, batches).await,
        };
        answer(handles, result);
    }

    async fn admit(&self, batches: Vec<Batch>) -> Result<Admitted, ProposeError> {
        let policy = self.config.get().policy;
        let command = Command::Admit(Admission {
            received_at: self.cluster.now(),
            policy,
            batches,
        });
        match self.cluster.propose(command).await? {
            (log_index, Reply::Admitted(replies)) => Ok(Admitted { log_index, replies }),
            // An admission always has this reply. Any other reply belongs to another entry.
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

/// Replies to selected submissions with an error and removes them.
fn reply_with_error(
    taken: &mut Vec<Submission<ReplyHandle>>,
    which: impl Fn(&ReplyHandle) -> bool,
    error: &ProposeError,
) {
    for submission in taken.extract_if(.., |submission| which(&submission.handle)) {
        drop(submission.handle.answer.send(Err(error.clone())));
    }
}

/// Sends each submission its part of the result. Each handle comes with its number of batches. If a
/// caller has disconnected, the reply is dropped, and the caller sends its alerts again.
fn answer(handles: Vec<(ReplyHandle, usize)>, result: Result<Admitted, ProposeError>) {
    match result {
        Ok(admitted) => {
            let mut replies = admitted.replies.into_iter();
            for (handle, count) in handles {
                let replies: Vec<BatchReply> = replies.by_ref().take(count).collect();
                let admitted = Admitted {
                    log_index: admitted.log_index,
                    replies,
                };
                drop(handle.answer.send(Ok(admitted)));
            }
        }
        Err(error) => {
            for (handle, _) in handles {
                drop(handle.answer.send(Err(error.clone())));
            }
        }
    }
}
