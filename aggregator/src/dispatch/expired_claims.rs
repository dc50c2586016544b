//! Claims of previous leaders. When they expire, the results of their attempts remain unknown.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tiercel_state::{NotificationId, OpenClaim, Owner};

/// Tolerance for clocks of different speed.
fn grace(valid: Duration) -> Duration {
    valid + valid / 10
}

/// Claims of previous leaders, and when this node first saw them as the leader.
#[derive(Debug, Default)]
pub(super) struct ExpiredClaims {
    seen: BTreeMap<(NotificationId, u32), Instant>,
}

impl ExpiredClaims {
    /// Returns the claims of previous leaders that have expired. The claims of `own`, the current
    /// leader, are ignored, because its workers track them.
    pub(super) fn find(
        &mut self,
        claims: impl IntoIterator<Item = OpenClaim>,
        own: Owner,
        now: Instant,
    ) -> Vec<(NotificationId, u32)> {
        let mut expired = Vec::new();
        let before = std::mem::take(&mut self.seen);
        for claim in claims.into_iter().filter(|claim| claim.owner != own) {
            let key = (claim.id, claim.attempt);
            let seen_at = before.get(&key).copied().unwrap_or(now);
            self.seen.insert(key, seen_at);

            // The claim began before this node saw it, so the node may wait longer than necessary,
            // but never too short.
            let age = now.saturating_duration_since(seen_at);
            if age >= grace(Duration::from_millis(claim.valid_ms)) {
                expired.push(key);
            }
        }
        expired
    }

    /// Discards the times of all claims, because this node is not the leader any more.
    pub(super) fn clear(&mut self) {
        self.seen.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 1 leads in term 2. Notification 1 is still claimed by node 2, the leader of term 1, and
    /// notification 2 by node 1 itself.
    #[test]
    fn claim_of_another_is_taken_back_after_its_time() {
        let own = Owner {
            term: 2,
            node: 1,
            run: 5,
        };
        let theirs = Owner {
            term: 1,
            node: 2,
            run: 9,
        };
        let claim = |id, owner| OpenClaim {
            id: NotificationId(id),
            attempt: 1,
            owner,
            valid_ms: 8_000,
        };
        let claims = [claim(1, theirs), claim(2, own)];
        let start = Instant::now();
        let mut expired_claims = ExpiredClaims::default();

        // The claim of the other leader expires 8,800 ms after this leader first sees it: its 8,000
        // ms plus a tenth. The leader's own claim is never returned. `find` returns the expired
        // claims as notification and attempt.
        assert_eq!(expired_claims.find(claims, own, start), []);
        assert_eq!(
            expired_claims.find(claims, own, start + Duration::from_millis(8_799)),
            []
        );
        assert_eq!(
            expired_claims.find(claims, own, start + Duration::from_millis(8_800)),
            [(NotificationId(1), 1)]
        );
    }

    #[test]
    fn time_before_this_node_led_does_not_count() {
        let own = Owner {
            term: 3,
            node: 1,
            run: 5,
        };
        let claim = OpenClaim {
            id: NotificationId(1),
            attempt: 1,
            owner: Owner {
                term: 1,
                node: 2,
                run: 9,
            },
            valid_ms: 1_000,
        };
        let start = Instant::now();
        let mut expired_claims = ExpiredClaims::default();
        expired_claims.find([claim], own, start);
        expired_claims.clear();
        assert_eq!(
            expired_claims.find([claim], own, start + Duration::from_secs(60)),
            []
        );
    }
}
