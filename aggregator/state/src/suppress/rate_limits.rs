//! Rate limits for notifications. Each rule has a limit, of which one sender and one resource get
//! only a share, so that none of them can use it up. A reserve of the same size is for resources
//! without a recent notification.
//!
//! The limits are token buckets of the same size, and a share is a price. A notification takes one
//! token from the bucket of its rule, but two from the bucket of its sender. So one sender gets at
//! most half as many notifications as the rule.
//!
//! Each kind of sender has its own limits, because clients of the HTTP input can have any number of
//! addresses.

use serde::{Deserialize, Serialize};
use tiercel_alert::Priority;

use crate::collections::expiring::Expiring;
use crate::keys::hash_texts;
use crate::{Policy, StoredAlert, UnixMillis};

/// One sender gets at most half of the limit of a rule.
const SENDER_PRICE: u64 = 2;
/// One resource of a sender gets at most a quarter of the limit of a rule.
const RESOURCE_PRICE: u64 = 4;
/// Limit of a sender for all rules, as a multiple of the limit of one rule: senders can invent rule
/// names.
const RULES_PER_SENDER: u64 = 10;

/// Limit for buckets, at about 150 bytes each. A notification uses five, so this is enough for
/// 13,000 notifications within the time that an empty bucket needs to be full. Beyond it the bucket
/// that is full first is evicted.
const BUCKETS_MAX: usize = 65_536;

const MINUTE_US: u64 = 60_000_000;

/// Buckets that are not full. A full bucket contains no information and is removed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct RateLimits {
    /// When each bucket is full again, in microseconds.
    full_at: Expiring<(BucketKey, Pool), u64>,
}

/// Hash of the rule, sender and resource that a bucket limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
struct BucketKey(u128);

impl BucketKey {
    fn of<'a>(texts: impl IntoIterator<Item = &'a str>) -> Self {
        Self(hash_texts(0, texts))
    }
}

/// What the tokens of a bucket are for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Pool {
    /// Any notification.
    Limit,
    /// Notifications for which the limit has no tokens.
    Reserve,
    /// A bucket that each notification about the resource empties. While it is not full, the
    /// resource gets nothing from the reserve.
    Recent,
    /// Like `Recent`, but for critical alerts, so that less severe alerts do not hide them.
    RecentCritical,
}

/// An alert above a rate limit, as a summary counts it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RateLimited {
    /// Whether the sender has exceeded its limit across all rules, which then share one summary.
    pub(crate) is_sender_wide: bool,
    /// Whether there was a recent notification about the resource.
    pub(crate) is_notified: bool,
}

/// What a notification costs in one bucket.
#[derive(Debug, Clone, Copy)]
struct Charge {
    bucket: (BucketKey, Pool),
    /// The time in which the bucket regains the tokens.
    price_us: u64,
}

/// The two ways to pay for a notification. It needs all charges of `limit` or all of `reserve`.
struct Charges {
    limit: [Charge; 4],
    reserve: [Charge; 4],
    /// The charge against the limit of the sender for all rules. Both `limit` and `reserve` contain
    /// this charge.
    all_rules: Charge,
    /// The bucket that shows a recent notification about the resource, which is part of `reserve`.
    recent: Charge,
}

impl Charges {
    /// Lists what a notification about the alert costs in each token bucket. It is paid either from
    /// all buckets of `limit` or, failing that, from all buckets of `reserve`.
    /// Prices are times: `token_us` is the time in which a bucket regains one token, and `size_us`
    /// the time in which an empty bucket becomes full. A higher price means a smaller share of the
    /// limit.
    fn new(alert: &StoredAlert, token_us: u64, size_us: u64) -> Self {
        // A rule has a bucket, and so has each sender and each resource under that rule. `any_rule`
        // limits a sender across all rules. Different kinds of senders share no buckets.
        let originator = alert.originator();
        let kind = originator.kind.name();
        let name = &*originator.name;
        let rule = BucketKey::of([&*alert.rule, kind]);
        let sender = BucketKey::of([&*alert.rule, kind, name]);
        let resource = BucketKey::of([&*alert.rule, kind, name, &*alert.resource]);
        let any_rule = BucketKey::of(["", kind, name]);

        let charge = |key, pool, price_us| Charge {
            bucket: (key, pool),
            price_us,
        };
        let all_rules = charge(any_rule, Pool::Limit, token_us / RULES_PER_SENDER);

        // A price of `size_us` needs a full bucket. So the reserve is only for a resource without a
        // recent notification. Critical and more severe alerts have a bucket of their own, so that
        // other alerts do not hide them.
        let recent = if alert.priority <= Priority::Critical {
            charge(resource, Pool::RecentCritical, size_us)
        } else {
            charge(resource, Pool::Recent, size_us)
        };

        Self {
            limit: [
                charge(rule, Pool::Limit, token_us),
                charge(sender, Pool::Limit, size_us.min(token_us * SENDER_PRICE)),
                charge(
                    resource,
                    Pool::Limit,
                    size_us.min(token_us * RESOURCE_PRICE),
                ),
                all_rules,
            ],
            reserve: [
                charge(rule, Pool::Reserve, token_us),
                charge(sender, Pool::Reserve, size_us),
                recent,
                all_rules,
            ],
            all_rules,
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
        // Tokens are measured by the time in which a bucket regains them.
        let token_us = MINUTE_US.div_ceil(u64::from(policy.rule_rate_per_minute.max(1)));
        let size_us = token_us * u64::from(policy.rule_burst);
        let charges = Charges::new(alert, token_us, size_us);

        // `pay` changes nothing yet. It returns when the bucket would be full again after the
        // charge, or `None` if the bucket has too few tokens. A reserve can pay if the limit
        // cannot.
        let pay = |charge: Charge| Some((charge.bucket, self.full_after(charge, now, size_us)?));
        let pay_all =
            |charges: [Charge; 4]| charges.into_iter().map(pay).collect::<Option<Vec<_>>>();
        let Some(paid) = pay_all(charges.limit).or_else(|| pay_all(charges.reserve)) else {
            return Err(RateLimited {
                is_sender_wide: pay(charges.all_rules).is_none(),
                is_notified: pay(charges.recent).is_none(),
            });
        };

        // Also empty the resource's `Recent` bucket. Until it has refilled, the resource counts as
        // recently notified and gets nothing from the reserve.
        let emptied = (
            charges.recent.bucket,
            microseconds(now).saturating_add(size_us),
        );
        for (bucket, full_at) in paid.into_iter().chain([emptied]) {
            let expires_at = UnixMillis(full_at.div_ceil(1_000));
            self.full_at
                .insert(bucket, expires_at, full_at, BUCKETS_MAX);
        }
        Ok(())
    }

    /// Returns when the bucket would be full again after the charge, in microseconds, or `None` if
    /// it has too few tokens.
    fn full_after(&self, charge: Charge, now: UnixMillis, size_us: u64) -> Option<u64> {
        let now_us = microseconds(now);
        let latest = now_us.saturating_add(size_us);

        // If the bucket needs longer to fill than an empty one would, it was drained under an
        // earlier configuration. Treat it as full.
        let full_at = match self.full_at.get(charge.bucket, now) {
            Some(full_at) if *full_at <= latest => now_us.max(*full_at),
            Some(_) | None => now_us,
        };

        let full_at = full_at.saturating_add(charge.price_us);
        (full_at <= latest).then_some(full_at)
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

        /// Over any period, each rule, sender and resource gets at most its share.
        ///
        /// The rule has a random `rate` per minute and `burst`. Each random alert is the pause
        /// before it in milliseconds, one of six senders, and one of three resources of that
        /// sender.
        #[test]
        fn shares_are_never_exceeded(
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
                // `limit` is what the rule may have sent so far: its burst, and its rate since the
                // start at 5 ms. The reserve grants as much again in total, but to one sender only
                // one notification each time that a bucket has filled up. A sender gets half of
                // the limit, and a resource a quarter.
                let limit = u64::from(burst) + (now.0 - 5) * u64::from(rate) / 60_000;
                let from_reserve = limit / u64::from(burst);
                prop_assert!(by_sender.iter().sum::<u64>() <= 2 * limit);
                prop_assert!(by_sender[sender] <= limit / 2 + from_reserve);
                prop_assert!(by_resource[sender][resource] <= limit / 4 + from_reserve);
            }
        }

        /// Fewer noisy senders than `burst` cannot prevent the first notification of another one,
        /// whatever resources they invent.
        #[test]
        fn first_finding_of_a_quiet_sender_is_notified(
            rate in 1_u32..600,
            burst in 2_u32..40,
            seconds in 0_u64..40,
            is_critical in any::<bool>(),
        ) {
            let policy = policy(rate, burst);
            let mut rate_limits = RateLimits::default();
            let mut invented = 0;
            for second in 0..=seconds {
                for sender in (1..burst).cycle().take(100) {
                    invented += 1;
                    let resource = format!("invented-{invented}").into();
                    let noise = StoredAlert { resource, ..alert_from(&format!("noisy-{sender}"), "r") };
                    let _granted = rate_limits.take(&noise, UnixMillis(second * 1_000), &policy);
                }
            }
            let priority = if is_critical { Priority::Critical } else { Priority::Notice };
            let first = StoredAlert { priority, ..alert_from("quiet", "r") };
            prop_assert_eq!(rate_limits.take(&first, UnixMillis(seconds * 1_000), &policy), Ok(()));
        }
    }

    /// Takes tokens until there are none, and returns how many there were.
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
    fn noisy_resource_does_not_hide_others_of_its_sender() {
        let (mut rate_limits, policy) = (RateLimits::default(), policy(60, 60));
        let of = |resource: &str| StoredAlert {
            resource: resource.into(),
            ..alert_from("web-1", "r")
        };
        assert_eq!(exhaust(&mut rate_limits, &policy, |_| of("shop")), 15);
        assert_eq!(exhaust(&mut rate_limits, &policy, |_| of("blog")), 15);
        // The share of the sender is used up. The reserve has a notification for a resource without
        // one.
        assert_eq!(exhaust(&mut rate_limits, &policy, |_| of("shop")), 0);
        assert_eq!(exhaust(&mut rate_limits, &policy, |_| of("mail")), 1);
    }

    #[test]
    fn critical_alert_is_notified_after_many_less_severe_ones() {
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
    fn clients_of_the_http_input_do_not_limit_agents() {
        let (mut rate_limits, policy) = (RateLimits::default(), policy(60, 60));
        let sender = |number: u32| Sender {
            kind: SenderKind::HttpInput,
            name: format!("fd00::{number:x}").into(),
        };
        let posted = |number| StoredAlert {
            sender: sender(number),
            ..alert_from("db-1", "r")
        };
        assert_eq!(exhaust(&mut rate_limits, &policy, posted), 120);
        assert_eq!(
            exhaust(&mut rate_limits, &policy, |_| alert_from("db-1", "r")),
            15
        );
    }

    #[test]
    fn invented_rules_are_limited_together() {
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
                is_notified: false
            }
        );
        assert_eq!(
            rate_limits.take(&alert_from("web-2", "new"), UnixMillis(0), &policy),
            Ok(())
        );
    }

    #[test]
    fn raised_limit_applies_at_once() {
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
