//! Notification rate limits. Each rule has a limit, and a single sender or resource can use only a
//! fraction of it. Each rule also has a reserve, as large as its regular limit, for resources that
//! haven't had a recent notification.
//!
//! All limits are token buckets of the same size, so a lower limit is implemented by charging more
//! tokens. A notification takes one token from its rule's bucket but two from its sender's, so a
//! single sender gets at most half of the rule's notifications.
//!
//! Each kind of sender has its own buckets. Otherwise, an HTTP input client could starve the agents
//! by sending from many addresses, each of which counts as a separate sender.

use serde::{Deserialize, Serialize};
use tiercel_alert::Priority;

use crate::alert::StoredAlert;
use crate::collections::expiring::ExpiringMap;
use crate::keys::hash_strings;
use crate::policy::Policy;
use crate::time::UnixMillis;

/// A sender gets at most half of a rule's limit.
const SENDER_COST: u64 = 2;
/// Each of a sender's resources gets at most a quarter of a rule's limit.
const RESOURCE_COST: u64 = 4;
/// A sender's limit across all rules, as a multiple of the per-rule limit. This is needed because
/// senders can make up rule names.
const RULES_PER_SENDER: u64 = 10;

/// Maximum number of buckets, at about 150 bytes each. A notification uses up to five buckets, so
/// there is room for 13,000 notifications in the time it takes an empty bucket to refill. Past this
/// limit, the bucket closest to full is evicted.
const BUCKETS_MAX: usize = 65_536;

const MINUTE_US: u64 = 60_000_000;

/// Buckets that are not full. A missing bucket is treated as full, so full buckets are removed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct RateLimits {
    /// When each bucket will be full again, in microseconds.
    full_at: ExpiringMap<(BucketKey, BucketKind), u64>,
}

/// Hash of the rule, sender and resource that a bucket limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
struct BucketKey(u128);

impl BucketKey {
    fn new<'a>(parts: impl IntoIterator<Item = &'a str>) -> Self {
        Self(hash_strings(0, parts))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum BucketKind {
    /// The regular limit, which any notification can use.
    Regular,
    /// The reserve, which is used only after the regular limit is exhausted.
    Reserve,
    /// Drained by every notification about the resource that's below critical priority. Such
    /// notifications can't use the reserve until this bucket has refilled.
    Recent,
    /// Like `Recent`, but for critical alerts, so that a less severe alert can't lock a critical
    /// one out of the reserve.
    RecentCritical,
}

/// Details about a rate-limited alert, for the rate-limit summary that will report it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RateLimited {
    /// Whether the sender has exceeded its limit across all rules. If so, its rules share one
    /// summary.
    pub(crate) is_sender_wide: bool,
    /// Whether there was a recent notification about the resource.
    pub(crate) has_recent_notification: bool,
}

/// The cost of a notification in one bucket.
#[derive(Debug, Clone, Copy)]
struct Charge {
    bucket: (BucketKey, BucketKind),
    /// How long the bucket takes to regain the tokens.
    cost_us: u64,
}

/// The two ways to pay for a notification: all charges in `regular` or, failing that, all charges
/// in `reserve`.
struct Charges {
    regular: [Charge; 4],
    reserve: [Charge; 4],
    /// The charge against the sender's limit across all rules. Included in both `regular` and
    /// `reserve`.
    sender_wide: Charge,
    /// The charge that fails if the resource had a recent notification. Included in `reserve`.
    recent: Charge,
}

impl Charges {
    /// Computes the charges for a notification about the alert. Costs are durations: `token_us` is
    /// the time to regain one token, and `size_us` is the time to refill an empty bucket.
    fn new(alert: &StoredAlert, token_us: u64, size_us: u64) -> Self {
        let quota_owner = alert.quota_owner();
        let kind = quota_owner.kind.name();
        let name = &*quota_owner.name;
        let rule = BucketKey::new([&*alert.rule, kind]);
        let sender = BucketKey::new([&*alert.rule, kind, name]);
        let resource = BucketKey::new([&*alert.rule, kind, name, &*alert.resource]);
        let sender_wide_key = BucketKey::new(["", kind, name]);

        let charge = |key, bucket_kind, cost_us| Charge {
            bucket: (key, bucket_kind),
            cost_us,
        };
        let sender_wide = charge(
            sender_wide_key,
            BucketKind::Regular,
            token_us / RULES_PER_SENDER,
        );

        // A cost of `size_us` requires a full bucket, which restricts the reserve to resources
        // without a recent notification.
        let recent = if alert.priority <= Priority::Critical {
            charge(resource, BucketKind::RecentCritical, size_us)
        } else {
            charge(resource, BucketKind::Recent, size_us)
        };

        Self {
            regular: [
                charge(rule, BucketKind::Regular, token_us),
                charge(
                    sender,
                    BucketKind::Regular,
                    size_us.min(token_us * SENDER_COST),
                ),
                charge(
                    resource,
                    BucketKind::Regular,
                    size_us.min(token_us * RESOURCE_COST),
                ),
                sender_wide,
            ],
            reserve: [
                charge(rule, BucketKind::Reserve, token_us),
                charge(sender, BucketKind::Reserve, size_us),
                recent,
                sender_wide,
            ],
            sender_wide,
            recent,
        }
    }
}

impl RateLimits {
    /// Takes the tokens for a notification about the alert, if there are enough.
    pub(crate) fn take(
        &mut self,
        alert: &StoredAlert,
        now: UnixMillis,
        policy: &Policy,
    ) -> Result<(), RateLimited> {
        // Tokens are measured in refill time.
        let token_us = MINUTE_US.div_ceil(u64::from(policy.rule_rate_per_minute.max(1)));
        let size_us = token_us * u64::from(policy.rule_burst);
        let charges = Charges::new(alert, token_us, size_us);

        // `pay` is a dry run. The buckets are updated only if every charge succeeds.
        let pay = |charge: Charge| {
            Some((
                charge.bucket,
                self.full_at_after_charge(charge, now, size_us)?,
            ))
        };
        let pay_all =
            |charges: [Charge; 4]| charges.into_iter().map(pay).collect::<Option<Vec<_>>>();
        let Some(paid) = pay_all(charges.regular).or_else(|| pay_all(charges.reserve)) else {
            return Err(RateLimited {
                is_sender_wide: pay(charges.sender_wide).is_none(),
                has_recent_notification: pay(charges.recent).is_none(),
            });
        };

        // Also drain the resource's `Recent` or `RecentCritical` bucket. This locks the resource
        // out of the reserve until the bucket refills.
        let drained = (
            charges.recent.bucket,
            microseconds(now).saturating_add(size_us),
        );
        for (bucket, full_at) in paid.into_iter().chain([drained]) {
            let expires_at = UnixMillis(full_at.div_ceil(1_000));
            self.full_at
                .insert(bucket, expires_at, full_at, BUCKETS_MAX);
        }
        Ok(())
    }

    /// Returns when the bucket would be full again after the charge, in microseconds, or `None` if
    /// it has too few tokens.
    fn full_at_after_charge(&self, charge: Charge, now: UnixMillis, size_us: u64) -> Option<u64> {
        let now_us = microseconds(now);
        let full_at_max = now_us.saturating_add(size_us);

        // If the bucket would take longer to refill than an empty one, it was drained under an
        // earlier configuration. Treat it as full.
        let full_at = match self.full_at.get(charge.bucket, now) {
            Some(full_at) if *full_at <= full_at_max => now_us.max(*full_at),
            Some(_) | None => now_us,
        };

        let full_at = full_at.saturating_add(charge.cost_us);
        (full_at <= full_at_max).then_some(full_at)
    }

    /// Removes buckets that are full again.
    pub(crate) fn expire(&mut self, now: UnixMillis) {
        self.full_at.expire(now);
    }

    /// Number of buckets that are not full.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.full_at.iter().count()
    }
}

fn microseconds(time: UnixMillis) -> u64 {
    time.0.saturating_mul(1_000)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::tests::alert_from;
    use crate::{Sender, SenderKind};

    fn policy(rate: u32, burst: u32) -> Policy {
        Policy {
            dedup_window_ms: 0,
            rule_rate_per_minute: rate,
            rule_burst: burst,
            summary_interval_ms: 60_000,
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// No rule, sender or resource ever exceeds its limit.
        #[test]
        fn limits_are_never_exceeded(
            rate in 1_u32..6_000,
            burst in 4_u32..200,
            alerts in prop::collection::vec((0_u64..3_000, 0_usize..6, 0_usize..3), 1..600),
        ) {
            let policy = policy(rate, burst);
            let mut rate_limits = RateLimits::default();
            let (mut now, mut by_sender, mut by_resource) = (UnixMillis(5), [0_u64; 6], [[0_u64; 3]; 6]);
            for (gap, sender, resource) in alerts {
                now = now.plus_ms(gap);
                let alert = StoredAlert {
                    resource: resource.to_string().into(),
                    ..alert_from(&format!("web-{sender}"), "r")
                };
                let granted = u64::from(rate_limits.take(&alert, now, &policy).is_ok());
                by_sender[sender] += granted;
                by_resource[sender][resource] += granted;
                // `limit` is the rule's allowance so far: its burst plus the tokens accrued since
                // the start at 5ms. A sender gets half of it, and a resource a quarter. The reserve
                // doubles the total, but gives each sender only one notification per bucket refill.
                let limit = u64::from(burst) + (now.0 - 5) * u64::from(rate) / 60_000;
                let from_reserve = limit / u64::from(burst);
                prop_assert!(by_sender.iter().sum::<u64>() <= 2 * limit);
                prop_assert!(by_sender[sender] <= limit / 2 + from_reserve);
                prop_assert!(by_resource[sender][resource] <= limit / 4 + from_reserve);
            }
        }

        /// Fewer than `burst` noisy senders can't block another sender's first notification, no
        /// matter how many resources they make up.
        #[test]
        fn noisy_senders_cannot_starve_a_quiet_one(
            rate in 1_u32..600,
            burst in 2_u32..40,
            seconds in 0_u64..40,
            is_critical in any::<bool>(),
        ) {
            let policy = policy(rate, burst);
            let mut rate_limits = RateLimits::default();
            let mut resource_count = 0;
            for second in 0..=seconds {
                for sender in (1..burst).cycle().take(100) {
                    resource_count += 1;
                    let resource = format!("invented-{resource_count}").into();
                    let noise = StoredAlert { resource, ..alert_from(&format!("noisy-{sender}"), "r") };
                    let _granted = rate_limits.take(&noise, UnixMillis(second * 1_000), &policy);
                }
            }
            let priority = if is_critical { Priority::Critical } else { Priority::Notice };
            let first = StoredAlert { priority, ..alert_from("quiet", "r") };
            prop_assert_eq!(rate_limits.take(&first, UnixMillis(seconds * 1_000), &policy), Ok(()));
        }
    }

    /// Takes tokens until they run out, and returns the number of notifications allowed.
    fn exhaust(
        rate_limits: &mut RateLimits,
        policy: &Policy,
        alert: impl Fn(u32) -> StoredAlert,
    ) -> u32 {
        let taken = (0..2_000).filter(|number| {
            rate_limits
                .take(&alert(*number), UnixMillis(0), policy)
                .is_ok()
        });
        taken.count().try_into().unwrap()
    }

    #[test]
    fn noisy_resource_does_not_starve_its_siblings() {
        let (mut rate_limits, policy) = (RateLimits::default(), policy(60, 60));
        let alert_on = |resource: &str| StoredAlert {
            resource: resource.into(),
            ..alert_from("web-1", "r")
        };
        assert_eq!(exhaust(&mut rate_limits, &policy, |_| alert_on("shop")), 15);
        assert_eq!(exhaust(&mut rate_limits, &policy, |_| alert_on("blog")), 15);
        // The sender has reached its limit, but the reserve allows one notification for a new
        // resource.
        assert_eq!(exhaust(&mut rate_limits, &policy, |_| alert_on("shop")), 0);
        assert_eq!(exhaust(&mut rate_limits, &policy, |_| alert_on("mail")), 1);
    }

    #[test]
    fn less_severe_alerts_do_not_starve_a_critical_one() {
        let (mut rate_limits, policy) = (RateLimits::default(), policy(60, 60));
        assert_eq!(
            exhaust(&mut rate_limits, &policy, |_| alert_from("web-1", "r")),
            15
        );
        let critical = || StoredAlert {
            priority: Priority::Critical,
            ..alert_from("web-1", "r")
        };
        assert_eq!(exhaust(&mut rate_limits, &policy, |_| critical()), 1);
    }

    #[test]
    fn http_input_clients_do_not_limit_agents() {
        let (mut rate_limits, policy) = (RateLimits::default(), policy(60, 60));
        let sender = |number: u32| Sender {
            kind: SenderKind::HttpInput,
            name: format!("fd00::{number:x}").into(),
        };
        let http_alert = |number| StoredAlert {
            sender: sender(number),
            ..alert_from("db-1", "r")
        };
        assert_eq!(exhaust(&mut rate_limits, &policy, http_alert), 120);
        assert_eq!(
            exhaust(&mut rate_limits, &policy, |_| alert_from("db-1", "r")),
            15
        );
    }

    #[test]
    fn sender_is_limited_across_rules() {
        let (mut rate_limits, policy) = (RateLimits::default(), policy(60, 60));
        assert_eq!(
            exhaust(&mut rate_limits, &policy, |number| alert_from(
                "web-1",
                &format!("r{number}")
            )),
            600
        );
        let limited = rate_limits
            .take(&alert_from("web-1", "new"), UnixMillis(0), &policy)
            .unwrap_err();
        assert_eq!(
            limited,
            RateLimited {
                is_sender_wide: true,
                has_recent_notification: false
            }
        );
        assert_eq!(
            rate_limits.take(&alert_from("web-2", "new"), UnixMillis(0), &policy),
            Ok(())
        );
    }

    #[test]
    fn raised_limit_applies_immediately() {
        let mut rate_limits = RateLimits::default();
        exhaust(&mut rate_limits, &policy(1, 60), |_| {
            alert_from("web-1", "r")
        });
        assert!(
            rate_limits
                .take(
                    &alert_from("web-1", "r"),
                    UnixMillis(1_000),
                    &policy(60, 60)
                )
                .is_ok()
        );
    }

    #[test]
    fn full_buckets_are_removed() {
        let (mut rate_limits, policy) = (RateLimits::default(), policy(60, 4));
        assert!(
            rate_limits
                .take(&alert_from("web-1", "r"), UnixMillis(0), &policy)
                .is_ok()
        );
        assert_eq!(rate_limits.len(), 5);
        rate_limits.expire(UnixMillis(3_999));
        assert_eq!(rate_limits.len(), 2);
        rate_limits.expire(UnixMillis(4_000));
        assert_eq!(rate_limits.len(), 0);
    }
}
