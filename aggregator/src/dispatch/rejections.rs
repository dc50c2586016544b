//! Decides whether a rejection is caused by the notification or by the receiver.
//!
//! A misconfigured receiver rejects everything, and its notifications must be retried. So a
//! notification only fails when it is rejected again after the receiver has accepted another one.

use std::collections::BTreeMap;

use tiercel_state::NotificationId;

/// Limit for rejected notifications that are retried, each at least once a minute. Further rejected
/// notifications become dead letters.
const WAITING_MAX: usize = 100;

/// The notifications that a receiver has rejected. The value says whether the receiver has accepted
/// another notification since.
#[derive(Debug, Default)]
pub(super) struct Rejections(BTreeMap<NotificationId, bool>);

/// What a rejection means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rejection {
    /// The notification is rejected for the first time. The receiver may be at fault.
    First,
    /// The notification is rejected again, and the receiver has accepted nothing in between. The
    /// cause is still unknown.
    Repeated,
    /// The notification is at fault, or too many are waiting. It becomes a dead letter.
    Final,
}

impl Rejections {
    pub(super) fn accepted(&mut self, id: NotificationId) {
        self.0.remove(&id);
        self.0
            .values_mut()
            .for_each(|has_accepted| *has_accepted = true);
    }

    pub(super) fn given_up(&mut self, id: NotificationId) {
        self.0.remove(&id);
    }

    pub(super) fn rejected(&mut self, id: NotificationId) -> Rejection {
        if self.0.len() >= WAITING_MAX {
            // Make room by forgetting the other notifications whose next rejection would be final.
            // Some may have been cancelled, and their entries would otherwise stay for ever.
            self.0
                .retain(|other, has_accepted| *other == id || !*has_accepted);
        }

        let rejection = match self.0.remove(&id) {
            Some(false) => Rejection::Repeated,
            None if self.0.len() < WAITING_MAX => Rejection::First,
            Some(true) | None => return Rejection::Final,
        };
        self.0.insert(id, false);
        rejection
    }
}

#[cfg(test)]
mod tests {
    use super::Rejection::{Final, First, Repeated};
    use super::*;

    #[test]
    fn notification_is_given_up_only_after_another_one_was_accepted() {
        let mut rejections = Rejections::default();
        let [poison, other] = [1, 2].map(NotificationId);
        assert_eq!(
            [poison, other, poison].map(|id| rejections.rejected(id)),
            [First, First, Repeated]
        );
        rejections.accepted(other);
        assert_eq!(
            [poison, other].map(|id| rejections.rejected(id)),
            [Final, First]
        );
    }

    #[test]
    fn retried_notifications_are_limited_until_one_is_accepted() {
        let mut rejections = Rejections::default();
        assert!((0..WAITING_MAX as u64).all(|id| rejections.rejected(NotificationId(id)) == First));
        assert_eq!(
            [1_000, 0].map(|id| rejections.rejected(NotificationId(id))),
            [Final, Repeated]
        );
        rejections.accepted(NotificationId(2_000));
        assert_eq!(rejections.rejected(NotificationId(1_000)), First);
    }
}
