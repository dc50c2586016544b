//! Delays further login attempts after several wrong passwords.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// This many wrong passwords in a row cause the first delay. Each further failure doubles the
/// delay.
const UNDELAYED_ATTEMPTS: u32 = 5;
const DELAY_MAX: Duration = Duration::from_secs(900);

/// Limit for the entries. A full table evicts the entry with the fewest failures, so that attempts
/// for invented users cannot remove the delay for a real user.
const ENTRIES_MAX: usize = 10_000;

/// The recent failures for each pair of address and user. The address is part of the key, so that
/// an attacker cannot lock a user out at other addresses.
#[derive(Debug, Default)]
pub(crate) struct FailedLogins(Mutex<HashMap<(IpAddr, String), Failures>>);

#[derive(Debug, Clone, Copy)]
struct Failures {
    count: u32,
    last_at: Instant,
}

impl Failures {
    /// Whether these failures still count. Older failures are ignored.
    fn is_recent(self, now: Instant) -> bool {
        now.duration_since(self.last_at) < 2 * DELAY_MAX
    }

    fn delay(self) -> Duration {
        match self.count.checked_sub(UNDELAYED_ATTEMPTS) {
            None => Duration::ZERO,
            Some(further) => Duration::from_secs(1 << further.min(16)).min(DELAY_MAX),
        }
    }
}

impl FailedLogins {
    /// Counts an attempt as failed, until [`Self::succeeded`] is called. If the attempt comes too
    /// early, it is not counted, and the error is the remaining delay.
    pub(crate) fn attempt(
        &self,
        address: IpAddr,
        user: &str,
        now: Instant,
    ) -> Result<(), Duration> {
        let key = (network(address), user.to_owned());
        let mut failures = self.0.lock();

        let recent = failures
            .get(&key)
            .copied()
            .filter(|known| known.is_recent(now));
        if let Some(recent) = recent {
            let remaining = recent
                .delay()
                .saturating_sub(now.duration_since(recent.last_at));
            if !remaining.is_zero() {
                return Err(remaining);
            }
        }

        // If the table is full, an expired entry makes room, or else the one with the fewest
        // failures.
        if failures.len() >= ENTRIES_MAX && !failures.contains_key(&key) {
            let least_important = failures
                .iter()
                .min_by_key(|(_, known)| (known.is_recent(now), known.count, known.last_at))
                .map(|(key, _)| key.clone());
            if let Some(evicted) = least_important {
                failures.remove(&evicted);
            }
        }

        let count = recent.map_or(0, |recent| recent.count) + 1;
        failures.insert(
            key,
            Failures {
                count,
                last_at: now,
            },
        );
        Ok(())
    }

    /// Removes the failures of an address for a user.
    pub(crate) fn succeeded(&self, address: IpAddr, user: &str) {
        self.0.lock().remove(&(network(address), user.to_owned()));
    }
}

/// Returns an IPv4 address as it is, and the /64 network of an IPv6 address, because a single
/// client can use all addresses in that network.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each accepted `attempt` counts as a failure until `succeeded` is called. An attempt that
    /// comes too early returns the remaining delay. IPv6 addresses count by their /64 network, so
    /// the attacker and the real user `ada` are in different networks.
    #[test]
    fn delay_grows_only_for_this_user_and_network() {
        let (logins, start) = (FailedLogins::default(), Instant::now());
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        let attacker = address("2001:db8::1");
        let other_network = address("2001:db8:1::1");

        // After the free attempts, the attacker's whole network must wait one second.
        for _ in 0..UNDELAYED_ATTEMPTS {
            logins.attempt(attacker, "ada", start).unwrap();
        }
        assert_eq!(
            logins.attempt(address("2001:db8::2"), "ada", start),
            Err(Duration::from_secs(1))
        );

        // Neither another user name nor another network is delayed.
        logins.attempt(attacker, "bob", start).unwrap();
        logins.attempt(other_network, "ada", start).unwrap();

        // The next failure doubles the delay to two seconds, so one is left a second later.
        logins
            .attempt(attacker, "ada", start + Duration::from_secs(1))
            .unwrap();
        assert_eq!(
            logins.attempt(attacker, "ada", start + Duration::from_secs(2)),
            Err(Duration::from_secs(1))
        );

        // A successful login ends the delay.
        logins.succeeded(attacker, "ada");
        logins
            .attempt(attacker, "ada", start + Duration::from_secs(2))
            .unwrap();
    }

    #[test]
    fn number_of_entries_is_limited() {
        let (logins, address, now) = (
            FailedLogins::default(),
            IpAddr::from([10, 0, 0, 1]),
            Instant::now(),
        );
        for _ in 0..UNDELAYED_ATTEMPTS {
            logins.attempt(address, "ada", now).unwrap();
        }
        for user in 0..=ENTRIES_MAX {
            logins.attempt(address, &user.to_string(), now).unwrap();
        }
        assert_eq!(logins.0.lock().len(), ENTRIES_MAX);
        assert!(
            logins.attempt(address, "ada", now).is_err(),
            "the delay remains"
        );
    }
}
