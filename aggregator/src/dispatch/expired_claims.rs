//! Finds expired claims left behind by previous leaders.
//!
//! A claim gives a leader a limited time to make one delivery attempt. If the claim expires, there
//! is no way to know whether the notification was delivered.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tiercel_state::{NotificationId, OpenClaim, Owner};

/// Adds 10% to allow for clock drift.
fn with_drift_margin(ttl: Duration) -> Duration {
    ttl + ttl / 10
}

/// Tracks when this leader first saw each claim held by a previous leader.
#[derive(Debug, Default)]
pub(super) struct ClaimExpiryTracker {
    first_seen_at: BTreeMap<(NotificationId, u32), Instant>,
}

impl ClaimExpiryTracker {
    /// Returns the expired claims as notification IDs and attempt numbers. Ignores the current
    /// leader's claims, which its workers track.
    pub(super) fn find_expired(
        &mut self,
        claims: impl IntoIterator<Item = OpenClaim>,
        leader: Owner,
        now: Instant,
    ) -> Vec<(NotificationId, u32)> {
        let mut expired = Vec::new();
        let previously_seen = std::mem::take(&mut self.first_seen_at);
        for claim in claims.into_iter().filter(|claim| claim.owner != leader) {
            let key = (claim.id, claim.attempt);
            let seen_at = previously_seen.get(&key).copied().unwrap_or(now);
            self.first_seen_at.insert(key, seen_at);

            // The timer starts when this member first sees the claim, which is after the claim was
            // made. The claim may therefore expire late, but never early.
            let age = now.saturating_duration_since(seen_at);
            if age >= with_drift_margin(Duration::from_millis(claim.timeout_ms)) {
                expired.push(key);
            }
        }
        expired
    }

    /// Resets the timers when this member loses leadership.
    pub(super) fn clear(&mut self) {
        self.first_seen_at.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn previous_leaders_claim_expires() {
        let ours = Owner {
            term: 2,
            member_id: 1,
            run_id: 5,
        };
        let theirs = Owner {
            term: 1,
            member_id: 2,
            run_id: 9,
        };
        let claim = |id, owner| OpenClaim {
            id: NotificationId(id),
            attempt: 1,
            owner,
            timeout_ms: 8_000,
        };
        let claims = [claim(1, theirs), claim(2, ours)];
        let start = Instant::now();
        let mut tracker = ClaimExpiryTracker::default();

        // The previous leader's claim expires 8.8s after it is first seen: 8s plus 10%. The current
        // leader's claim is never returned.
        assert_eq!(tracker.find_expired(claims, ours, start), []);
        assert_eq!(
            tracker.find_expired(claims, ours, start + Duration::from_millis(8_799)),
            []
        );
        assert_eq!(
            tracker.find_expired(claims, ours, start + Duration::from_millis(8_800)),
            [(NotificationId(1), 1)]
        );
    }

    #[test]
    fn losing_leadership_resets_timers() {
        let ours = Owner {
            term: 3,
            member_id: 1,
            run_id: 5,
        };
        let claim = OpenClaim {
            id: NotificationId(1),
            attempt: 1,
            owner: Owner {
                term: 1,
                member_id: 2,
                run_id: 9,
            },
            timeout_ms: 1_000,
        };
        let start = Instant::now();
        let mut tracker = ClaimExpiryTracker::default();
        tracker.find_expired([claim], ours, start);
        tracker.clear();
        assert_eq!(
            tracker.find_expired([claim], ours, start + Duration::from_secs(60)),
            []
        );
    }
}
