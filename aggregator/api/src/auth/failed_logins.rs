//! Exponential backoff for failed logins.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Number of consecutive failures before backoff starts. Each additional failure doubles the delay.
const ATTEMPTS_BEFORE_BACKOFF: u32 = 5;
const DELAY_MAX: Duration = Duration::from_secs(900);

/// Table capacity. A full table evicts the entry with the fewest failures.
const ENTRIES_MAX: usize = 10_000;

/// Beyond this many usernames, a network's attempts share one entry. Otherwise, an attacker could
/// fill the table with made-up usernames and evict a real user's entry after each guess.
const USERS_PER_NETWORK_MAX: usize = 100;

/// Recent failures by address and username. Including the address in the key prevents an attacker
/// from locking a user out everywhere.
#[derive(Debug, Default)]
pub(crate) struct FailedLogins(Mutex<HashMap<(IpAddr, String), Failures>>);

#[derive(Debug, Clone, Copy)]
struct Failures {
    count: u32,
    last_at: Instant,
}

impl Failures {
    fn is_recent(self, now: Instant) -> bool {
        now.duration_since(self.last_at) < 2 * DELAY_MAX
    }

    fn delay(self) -> Duration {
        match self.count.checked_sub(ATTEMPTS_BEFORE_BACKOFF) {
            None => Duration::ZERO,
            Some(excess) => Duration::from_secs(1 << excess.min(16)).min(DELAY_MAX),
        }
    }
}

impl FailedLogins {
    /// Records an attempt, which counts as a failure until [`Self::reset`] is called. During
    /// backoff, records nothing and returns the remaining delay as the error.
    pub(crate) fn attempt(
        &self,
        address: IpAddr,
        user: &str,
        now: Instant,
    ) -> Result<(), Duration> {
        let mut key = (network(address), user.to_owned());
        let mut failures = self.0.lock();

        if !failures.contains_key(&key) {
            failures.retain(|_, entry| entry.is_recent(now));
            let users = failures.keys().filter(|(other, _)| *other == key.0).count();
            if users >= USERS_PER_NETWORK_MAX {
                key.1.clear();
            }
        }

        let recent = failures
            .get(&key)
            .copied()
            .filter(|entry| entry.is_recent(now));
        if let Some(recent) = recent {
            let remaining = recent
                .delay()
                .saturating_sub(now.duration_since(recent.last_at));
            if !remaining.is_zero() {
                return Err(remaining);
            }
        }

        if failures.len() >= ENTRIES_MAX && !failures.contains_key(&key) {
            let victim = failures
                .iter()
                .min_by_key(|(_, entry)| (entry.count, entry.last_at))
                .map(|(key, _)| key.clone());
            if let Some(evicted) = victim {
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

    /// Clears the backoff after a successful login.
    pub(crate) fn reset(&self, address: IpAddr, user: &str) {
        self.0.lock().remove(&(network(address), user.to_owned()));
    }
}

/// Truncates an IPv6 address to its /64 prefix, because a single client can use any address in that
/// network. IPv4 addresses are returned unchanged.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_is_per_user_and_network() {
        let (logins, start) = (FailedLogins::default(), Instant::now());
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        let attacker = address("2001:db8::1");
        let other_network = address("2001:db8:1::1");

        // Once backoff starts, the attacker's entire /64 must wait one second.
        for _ in 0..ATTEMPTS_BEFORE_BACKOFF {
            logins.attempt(attacker, "ada", start).unwrap();
        }
        assert_eq!(
            logins.attempt(address("2001:db8::2"), "ada", start),
            Err(Duration::from_secs(1))
        );

        // Other usernames and networks are unaffected.
        logins.attempt(attacker, "bob", start).unwrap();
        logins.attempt(other_network, "ada", start).unwrap();

        // The next failure doubles the delay to two seconds.
        logins
            .attempt(attacker, "ada", start + Duration::from_secs(1))
            .unwrap();
        assert_eq!(
            logins.attempt(attacker, "ada", start + Duration::from_secs(2)),
            Err(Duration::from_secs(1))
        );

        // A successful login resets the backoff.
        logins.reset(attacker, "ada");
        logins
            .attempt(attacker, "ada", start + Duration::from_secs(2))
            .unwrap();
    }

    #[test]
    fn table_size_is_bounded() {
        let (logins, address, now) = (
            FailedLogins::default(),
            IpAddr::from([10, 0, 0, 1]),
            Instant::now(),
        );
        for _ in 0..ATTEMPTS_BEFORE_BACKOFF {
            logins.attempt(address, "ada", now).unwrap();
        }

        let once = Failures {
            count: 1,
            last_at: now,
        };
        let others =
            (1..ENTRIES_MAX).map(|user| ((IpAddr::from([10, 0, 0, 2]), user.to_string()), once));
        logins.0.lock().extend(others);

        logins.attempt(address, "bob", now).unwrap();
        assert_eq!(logins.0.lock().len(), ENTRIES_MAX);
        assert!(
            logins.attempt(address, "ada", now).is_err(),
            "backoff should survive eviction"
        );
    }

    #[test]
    fn made_up_usernames_do_not_reset_the_backoff() {
        let (logins, now) = (FailedLogins::default(), Instant::now());
        let is_allowed = |user: &str| logins.attempt([10, 0, 0, 1].into(), user, now).is_ok();

        // Try to fill the table with entries that outrank a single failure.
        for number in 0..2 * ENTRIES_MAX {
            is_allowed(&(number / 2).to_string());
        }

        let mut guesses = 0;
        for number in 0..100 {
            guesses += u32::from(is_allowed("ada"));
            is_allowed(&format!("decoy-{number}"));
        }
        assert!(guesses <= ATTEMPTS_BEFORE_BACKOFF, "{guesses} guesses");
        logins.attempt([10, 0, 0, 2].into(), "ada", now).unwrap();
    }
}
