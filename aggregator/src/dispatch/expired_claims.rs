//! Expires claims left behind by previous leaders. The outcome of those attempts remains unknown.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tiercel_state::{NotificationId, OpenClaim, Owner};

/// Adds 10% to allow for clock drift.
fn with_drift_margin(ttl: Duration) -> Duration {
    ttl + ttl / 10
}

/// Tracks when this leader first saw each claim held by a previous leader.
#[derive(Debug, Default)]
pub(super) struct ExpiredClaims {
    seen: BTreeMap<(NotificationId, u32), Instant>,
}

impl ExpiredClaims {
    /// Returns the expired claims as notification IDs and attempt numbers. Ignores the current
    /// leader's claims, which its workers track.
    pub(super) fn find(
        &mut self,
        claims: impl IntoIterator<Item = OpenClaim>,
        leader: Owner,
        now: Instant,
    ) -> Vec<(NotificationId, u32)> {
        let mut expired = Vec::new();
        let previously_seen = std::mem::take(&mut self.seen);
        for claim in claims.into_iter().filter(|claim| claim.owner != leader) {
            let key = (claim.id, claim.attempt);
            let seen_at = previously_seen.get(&key).copied().unwrap_or(now);
            self.seen.insert(key, seen_at);

            // The claim was made before this member first saw it, so it may expire late, but never
            // early.
            let age = now.saturating_duration_since(seen_at);
            if age >= with_drift_margin(Duration::from_millis(claim.valid_ms)) {
                expired.push(key);
            }
        }
        expired
    }

    /// Resets the timers when this member loses leadership.
    pub(super) fn clear(&mut self) {
        self.seen.clear();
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
            run: 5,
        };
        let theirs = Owner {
            term: 1,
            member_id: 2,
            run: 9,
        };
        let claim = |id, owner| OpenClaim {
            id: NotificationId(id),
            attempt: 1,
            owner,
            valid_ms: 8_000,
        };
        let claims = [claim(1, theirs), claim(2, ours)];
        let start = Instant::now();
        let mut expired_claims = ExpiredClaims::default();

        // The previous leader's claim expires 8.8s after it is first seen: 8s plus 10%. The current
        // leader's claim is never returned.
        assert_eq!(expired_claims.find(claims, ours, start), []);
        assert_eq!(
            expired_claims.find(claims, ours, start + Duration::from_millis(8_799)),
            []
        );
        assert_eq!(
            expired_claims.find(claims, ours, start + Duration::from_millis(8_800)),
            [(NotificationId(1), 1)]
        );
    }

    #[test]
    fn losing_leadership_resets_timers() {
        let ours = Owner {
            term: 3,
            member_id: 1,
            run: 5,
        };
        let claim = OpenClaim {
            id: NotificationId(1),
            attempt: 1,
            owner: Owner {
                term: 1,
                member_id: 2,
                run: 9,
            },
            valid_ms: 1_000,
        };
        let start = Instant::now();
        let mut expired_claims = ExpiredClaims::default();
        expired_claims.find([claim], ours, start);
        expired_claims.clear();
        assert_eq!(
            expired_claims.find([claim], ours, start + Duration::from_secs(60)),
            []
        );
    }
}
