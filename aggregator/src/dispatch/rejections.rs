//! Tells a notification that a receiver never accepts from a receiver that accepts nothing.

use std::collections::BTreeMap;

use tiercel_state::NotificationId;

/// Limit for rejected notifications that are retried, each at least once a minute. Further ones become dead letters.
const WAITING_MAX: usize = 100;

/// The notifications that a receiver has rejected, each with whether it has accepted another one since.
#[derive(Debug, Default)]
pub(super) struct Rejections(BTreeMap<NotificationId, bool>);

/// What a rejection means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rejection {
    /// The receiver may be wrong.
    First,
    /// Nothing is learned. It must not delay the notifications that would decide.
    Repeated,
    /// The notification is given up.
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
            // Those that were cancelled are never attempted again.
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
