//! When a receiver rejects a notification, decides which of the two is at fault.
//!
//! A misconfigured receiver rejects everything, and its notifications must be retried. A
//! notification is therefore considered at fault only if it is rejected again after the receiver
//! has accepted a different one.

use std::collections::BTreeMap;

use tiercel_state::NotificationId;

/// Maximum number of rejected notifications to keep retrying, each at least once a minute. Rejected
/// notifications beyond this limit are dead-lettered.
const RETRYING_MAX: usize = 100;

/// Maps each rejected notification to whether the receiver has since accepted a different one.
#[derive(Debug, Default)]
pub(super) struct Rejections(BTreeMap<NotificationId, bool>);

/// The classification of a rejection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rejection {
    /// The notification's first rejection. The receiver may be at fault.
    First,
    /// Rejected again, with nothing accepted in between. The cause is still unknown.
    Repeated,
    /// The notification is dead-lettered, either because it is at fault or because too many others
    /// are already being retried.
    Final,
}

impl Rejections {
    pub(super) fn record_success(&mut self, id: NotificationId) {
        self.0.remove(&id);
        self.0
            .values_mut()
            .for_each(|has_accepted| *has_accepted = true);
    }

    pub(super) fn remove(&mut self, id: NotificationId) {
        self.0.remove(&id);
    }

    pub(super) fn record_rejection(&mut self, id: NotificationId) -> Rejection {
        if self.0.len() >= RETRYING_MAX {
            // Make room by evicting other notifications whose next rejection would be final. Some
            // may have been canceled, and their entries would otherwise leak.
            self.0
                .retain(|other, has_accepted| *other == id || !*has_accepted);
        }

        let rejection = match self.0.remove(&id) {
            Some(false) => Rejection::Repeated,
            None if self.0.len() < RETRYING_MAX => Rejection::First,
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
    fn rejection_is_final_only_after_another_notification_succeeds() {
        let mut rejections = Rejections::default();
        let [poison, other] = [1, 2].map(NotificationId);
        assert_eq!(
            [poison, other, poison].map(|id| rejections.record_rejection(id)),
            [First, First, Repeated]
        );
        rejections.record_success(other);
        assert_eq!(
            [poison, other].map(|id| rejections.record_rejection(id)),
            [Final, First]
        );
    }

    #[test]
    fn retried_notifications_are_limited_until_one_is_accepted() {
        let mut rejections = Rejections::default();
        assert!(
            (0..RETRYING_MAX as u64)
                .all(|id| rejections.record_rejection(NotificationId(id)) == First)
        );
        assert_eq!(
            [1_000, 0].map(|id| rejections.record_rejection(NotificationId(id))),
            [Final, Repeated]
        );
        rejections.record_success(NotificationId(2_000));
        assert_eq!(rejections.record_rejection(NotificationId(1_000)), First);
    }
}
