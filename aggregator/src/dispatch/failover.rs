//! Chooses which member contacts a receiver, and detects a leader that can't reach it.
//!
//! Members that haven't failed go first, starting with the leader. The rest follow in the order in
//! which they failed, so every member gets a turn, and one that succeeds keeps the job.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tiercel_notify::DeliveryError;
use tiercel_raft::MemberId;

/// How often the leader tries again while another member delivers for it.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

/// What a delivery attempt shows about a member's access to a receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Contact {
    Succeeded,
    /// The receiver got nothing, so another member can try immediately.
    Unreachable,
    /// A timeout or an error response. The receiver is probably at fault, but the cause could also
    /// be the member's proxy, address or credentials.
    Failed,
    /// Nothing had to be sent, or any member would have gotten the same response.
    Inconclusive,
}

impl Contact {
    pub(super) fn from_result<T>(result: &Result<T, DeliveryError>, was_sent: bool) -> Self {
        match result {
            Ok(_) if was_sent => Self::Succeeded,
            Ok(_)
            | Err(
                DeliveryError::Permanent { .. } | DeliveryError::Retryable { after: Some(_), .. },
            ) => Self::Inconclusive,
            Err(error) if error.may_have_arrived() || error.rejection_kind().is_some() => {
                Self::Failed
            }
            Err(_) => Self::Unreachable,
        }
    }
}

/// The leader's record of which members have failed to deliver to one receiver.
#[derive(Debug)]
pub(super) struct Failover {
    leader: MemberId,
    /// The members whose last attempt failed.
    failed_at: BTreeMap<MemberId, Instant>,
    /// Whether another member has succeeded since the leader last tried.
    is_relaying: bool,
    /// Whether the leader's last failure was [`Contact::Unreachable`], which is always retried.
    was_unreachable: bool,
    diagnosis: Diagnosis,
}

/// The evidence that the leader is at fault. A success by the leader resets it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Diagnosis {
    Healthy,
    /// Another member succeeded after the leader failed, but the receiver may just have recovered.
    Bypassed,
    /// The leader couldn't connect, or failed again after it was bypassed.
    Suspected,
    /// While the leader was suspected, another member succeeded without failing first.
    Blocked,
}

impl Failover {
    pub(super) fn new(leader: MemberId) -> Self {
        Self {
            leader,
            failed_at: BTreeMap::new(),
            is_relaying: false,
            was_unreachable: false,
            diagnosis: Diagnosis::Healthy,
        }
    }

    /// Sorts the members into the order in which they should try the next delivery. One that
    /// isn't retryable doesn't serve as a recheck if the leader's last failure could have lost it.
    pub(super) fn order(
        &mut self,
        mut members: Vec<MemberId>,
        is_retryable: bool,
        now: Instant,
    ) -> Vec<MemberId> {
        self.failed_at.retain(|member, _| members.contains(member));
        members.sort_by_key(|member| (self.failed_at.get(member), *member != self.leader));

        if let Some(failed_at) = self.failed_at.get_mut(&self.leader)
            && self.is_relaying
            && (is_retryable || self.was_unreachable)
            && now >= *failed_at + RECHECK_INTERVAL
        {
            // Restart the interval now, so that the recheck delays only one delivery.
            *failed_at = now;
            self.is_relaying = false;
            members.sort_by_key(|member| *member != self.leader);
        }
        members
    }

    pub(super) fn record(&mut self, member: MemberId, contact: Contact, now: Instant) {
        match contact {
            Contact::Succeeded if member == self.leader => *self = Self::new(self.leader),
            Contact::Succeeded => self.record_peer_success(member),
            Contact::Unreachable | Contact::Failed => {
                self.failed_at.insert(member, now);
                if member == self.leader {
                    self.was_unreachable = contact == Contact::Unreachable;
                }

                let is_suspicious =
                    contact == Contact::Unreachable || self.diagnosis == Diagnosis::Bypassed;
                if member == self.leader && is_suspicious {
                    self.diagnosis = self.diagnosis.max(Diagnosis::Suspected);
                }
            }
            Contact::Inconclusive => {}
        }
    }

    /// Records that no member could reach the receiver, which explains the leader's failure.
    pub(super) fn record_outage(&mut self) {
        if self.diagnosis == Diagnosis::Suspected {
            self.diagnosis = Diagnosis::Healthy;
        }
    }

    fn record_peer_success(&mut self, member: MemberId) {
        let had_failed = self.failed_at.remove(&member).is_some();
        if !self.failed_at.contains_key(&self.leader) {
            return;
        }

        self.is_relaying = true;
        self.diagnosis = match self.diagnosis {
            Diagnosis::Suspected if had_failed => Diagnosis::Bypassed,
            Diagnosis::Healthy | Diagnosis::Bypassed => Diagnosis::Bypassed,
            Diagnosis::Suspected | Diagnosis::Blocked => Diagnosis::Blocked,
        };
    }

    /// Whether the leader fails to deliver although the receiver works.
    pub(super) fn is_leader_blocked(&self) -> bool {
        self.diagnosis == Diagnosis::Blocked
    }
}

#[cfg(test)]
mod tests {
    use super::Contact::{Failed, Succeeded, Unreachable};
    use super::*;

    const LEADER: MemberId = 2;

    /// Records one contact per second, and returns the time of the last one.
    fn after(contacts: &[(MemberId, Contact)]) -> (Failover, Instant) {
        let mut failover = Failover::new(LEADER);
        let mut now = Instant::now();
        for (member, contact) in contacts {
            now += Duration::from_secs(1);
            failover.record(*member, *contact, now);
        }
        (failover, now)
    }

    #[test]
    fn members_take_turns_until_one_succeeds() {
        let contacts = [(LEADER, Failed), (1, Failed), (3, Succeeded), (3, Failed)];
        let orders = [0, 1, 2, 3, 4].map(|count| {
            let (mut failover, now) = after(&contacts[..count]);
            failover.order(vec![1, 2, 3], true, now + Duration::from_secs(1))
        });
        assert_eq!(
            orders,
            [[2, 1, 3], [1, 3, 2], [3, 2, 1], [3, 2, 1], [2, 1, 3]]
        );
    }

    #[test]
    fn leader_rechecks_with_a_single_delivery() {
        let (mut failover, now) = after(&[(LEADER, Unreachable), (1, Succeeded)]);
        let later = now + RECHECK_INTERVAL;
        assert_eq!(failover.order(vec![1, 2, 3], true, later), [2, 1, 3]);
        assert_eq!(failover.order(vec![1, 2, 3], true, later), [1, 3, 2]);
        assert!(failover.is_leader_blocked());

        failover.record(LEADER, Succeeded, later);
        assert_eq!(failover.order(vec![1, 2, 3], true, later), [2, 1, 3]);
        assert!(!failover.is_leader_blocked());
    }

    #[test]
    fn recheck_does_not_risk_a_delivery_that_cannot_be_retried() {
        for (contact, is_retryable, first) in [
            (Failed, false, 1),
            (Failed, true, LEADER),
            (Unreachable, false, LEADER),
        ] {
            let (mut failover, now) = after(&[(LEADER, contact), (1, Succeeded)]);
            let order = failover.order(vec![1, 2, 3], is_retryable, now + RECHECK_INTERVAL);
            assert_eq!(order[0], first, "{contact:?}, {is_retryable}");
        }
    }

    #[test]
    fn leader_is_not_blamed_for_a_receiver_outage() {
        let (failover, _) = after(&[
            (LEADER, Unreachable),
            (1, Unreachable),
            (1, Succeeded),
            (1, Succeeded),
        ]);
        assert!(!failover.is_leader_blocked());
    }

    #[test]
    fn leader_is_not_blamed_if_a_new_member_missed_the_outage() {
        let (mut failover, now) = after(&[(LEADER, Unreachable), (1, Unreachable)]);
        failover.record_outage();
        failover.record(3, Succeeded, now);
        assert!(!failover.is_leader_blocked());
    }

    #[test]
    fn leader_is_blamed_for_an_error_response_only_if_it_recurs() {
        let once = [(LEADER, Failed), (1, Succeeded)];
        assert!(!after(&once).0.is_leader_blocked());
        assert!(after(&once.repeat(2)).0.is_leader_blocked());
    }
}
