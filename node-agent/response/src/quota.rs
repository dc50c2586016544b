//! Divides each of the node's limits so that an attacker who triggers policies can't exhaust it.
//!
//! Users and policies each get the full limit. Of the policies' limit, an origin gets half of what
//! the others have left. An attacker can create origins, such as cron jobs and pods, so all origins
//! with the same *owner* get two thirds between them. Both quotas are rounded up.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tiercel_proto::response::Requester;
use tiercel_proto::v1::OriginFields;

use crate::messages::{Origin, ResponseEntry};

/// The first of these fields that an origin has names its owner. Only a service has just a
/// name. Containers outside Kubernetes have none of them, and so share an owner.
const OWNER_FIELDS: [&str; 3] = ["origin.user", "k8s.ns.name", "origin.name"];

/// Returns the part of an origin that names its owner.
pub(crate) fn owner_of(origin: &Origin) -> Origin {
    let field = OWNER_FIELDS
        .iter()
        .find_map(|name| origin.get_key_value(*name));
    Origin::from_iter(field.map(|(name, value)| (name.clone(), value.clone())))
}

/// Whom a request counts against.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Spender {
    Users,
    Policy { origin: String, owner: Origin },
}

/// Completes the phrase "... of 10 actions per hour".
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Exhausted {
    #[error("users have exhausted their budget")]
    Users,
    #[error("policies have exhausted their budget")]
    Policies,
    #[error("the origin has exhausted its quota in the policies' budget")]
    Origin,
    #[error("the origin's owner has exhausted its quota in the policies' budget")]
    Owner,
}

impl Spender {
    pub(crate) fn of(entry: &ResponseEntry) -> Self {
        match entry.record.requester {
            Requester::User { .. } => Self::Users,
            Requester::Policy { .. } => Self::policy(entry.origin.clone()),
        }
    }

    pub(crate) fn policy(fields: Origin) -> Self {
        let owner = owner_of(&fields);
        let origin = OriginFields { fields };
        let workload = origin.to_alert("").workload();
        Self::Policy {
            origin: workload.unwrap_or_else(|| format!("{:?}", origin.fields)),
            owner,
        }
    }

    /// Checks that there is room for one more request, given who made the earlier ones.
    pub(crate) fn check<'a>(
        &self,
        earlier: impl Iterator<Item = &'a Self>,
        limit: usize,
    ) -> Result<(), Exhausted> {
        let Self::Policy { origin, owner } = self else {
            let used = earlier.filter(|spender| *spender == self).count();
            return (used < limit).then_some(()).ok_or(Exhausted::Users);
        };

        let mut free = limit;
        let mut used_by_origin = 0;
        let mut used_by_owner = 0;
        for spender in earlier {
            if let Self::Policy {
                origin: other_origin,
                owner: other_owner,
            } = spender
            {
                free = free.saturating_sub(1);
                used_by_origin += usize::from(other_origin == origin);
                used_by_owner += usize::from(other_owner == owner);
            }
        }

        if free == 0 {
            Err(Exhausted::Policies)
        } else if used_by_origin >= free {
            Err(Exhausted::Origin)
        } else if used_by_owner >= 2 * free {
            Err(Exhausted::Owner)
        } else {
            Ok(())
        }
    }
}

/// Admits up to `LIMIT` requests in any period of `SECONDS`, subject to the quotas.
#[derive(Debug, Default)]
pub(crate) struct RateLimit<const LIMIT: usize, const SECONDS: u64>(Vec<(Spender, Instant)>);

impl<const LIMIT: usize, const SECONDS: u64> RateLimit<LIMIT, SECONDS> {
    pub(crate) fn admit(&mut self, spender: Spender, now: Instant) -> bool {
        self.0
            .retain(|(_, at)| now < *at + Duration::from_secs(SECONDS));

        let earlier = self.0.iter().map(|(spender, _)| spender);
        let has_room = spender.check(earlier, LIMIT).is_ok();
        if has_room {
            self.0.push((spender, now));
        }
        has_room
    }

    /// Stops counting the spender's oldest request.
    pub(crate) fn refund(&mut self, spender: &Spender) {
        if let Some(index) = self.0.iter().position(|(other, _)| other == spender) {
            self.0.remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes 20 requests, substituting the request's number for `#`. Returns how many were admitted.
    fn flood(limit: &mut RateLimit<10, 1>, fields: &str, now: Instant) -> usize {
        let is_admitted = |number: &u32| {
            let fields = fields.replace('#', &number.to_string());
            let pairs = fields.split(' ').filter_map(|pair| pair.split_once('='));
            let origin = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
            limit.admit(Spender::policy(origin.collect()), now)
        };
        (0..20).filter(is_admitted).count()
    }

    #[test]
    fn flood_leaves_room_for_other_origins_and_for_users() {
        for (attacker, quota) in [
            ("origin.kind=service origin.name=web", 5),
            ("origin.user=eve origin.address=10.0.0.#", 7),
            ("origin.kind=job origin.user=eve origin.name=job#", 7),
            ("k8s.ns.name=shop k8s.pod.name=web-#", 5),
            ("k8s.ns.name=shop k8s.pod.name=a#a", 7),
            ("container.name=a#a", 7),
        ] {
            let now = Instant::now();
            let mut limit = RateLimit::default();
            assert_eq!(flood(&mut limit, attacker, now), quota, "{attacker}");

            let others = "origin.kind=login origin.user=user#";
            assert_eq!(flood(&mut limit, others, now), 10 - quota);
            let users = (0..20).filter(|_| limit.admit(Spender::Users, now));
            assert_eq!(users.count(), 10);

            let later = now + Duration::from_secs(1);
            assert_eq!(flood(&mut limit, attacker, later), quota);
        }
    }
}
