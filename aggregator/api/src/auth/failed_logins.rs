//! Limit for wrong passwords.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Wrong passwords in a row without a delay. The delay doubles with each further one.
const FREE: u32 = 5;
const DELAY_MAX: Duration = Duration::from_secs(900);

/// Limit for the entries. Beyond it, the one with the fewest failures is evicted: otherwise
/// attempts for invented users would remove the delay for a real one.
const ENTRIES_MAX: usize = 10_000;

/// The recent failures of each address for each user. An attacker at another address cannot lock
/// out a user, and one at the same address only from there.
#[derive(Debug, Default)]
pub(crate) struct FailedLogins(Mutex<HashMap<(IpAddr, String), Failures>>);

#[derive(Debug, Clone, Copy)]
struct Failures {
    count: u32,
    last_at: Instant,
}

impl Failures {
    fn delay(self) -> Duration {
        match self.count.checked_sub(FREE) {
            None => Duration::ZERO,
            Some(further) => Duration::from_secs(1 << further.min(16)).min(DELAY_MAX),
        }
    }
}

impl FailedLogins {
    /// Counts an attempt as failed, until [`Self::succeeded`]. Returns the remaining delay if it is
    /// too early.
    pub(crate) fn attempt(
        &self,
        address: IpAddr,
        user: &str,
        now: Instant,
    ) -> Result<(), Duration> {
        let key = (network(address), user.to_owned());
        let mut failures = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = failures
            .get(&key)
            .copied()
            .filter(|it| now.duration_since(it.last_at) < 2 * DELAY_MAX);
        let remaining = known.and_then(|it| it.delay().checked_sub(now.duration_since(it.last_at)));
        if let Some(remaining) = remaining.filter(|it| !it.is_zero()) {
            return Err(remaining);
        }
        if failures.len() >= ENTRIES_MAX && !failures.contains_key(&key) {
            let is_recent = |it: &Failures| now.duration_since(it.last_at) < 2 * DELAY_MAX;
            let least = failures
                .iter()
                .min_by_key(|(_, it)| (is_recent(it), it.count, it.last_at));
            least
                .map(|(key, _)| key.clone())
                .and_then(|key| failures.remove(&key));
        }
        failures.insert(
            key,
            Failures {
                count: known.map_or(0, |it| it.count) + 1,
                last_at: now,
            },
        );
        Ok(())
    }

    /// Removes the failures of an address for a user.
    pub(crate) fn succeeded(&self, address: IpAddr, user: &str) {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .remove(&(network(address), user.to_owned()));
    }
}

/// The address, or the first half of an IPv6 address: one customer of a provider has all others of
/// that network.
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
    fn delay_grows_only_for_this_user_and_network() {
        let (logins, start) = (FailedLogins::default(), Instant::now());
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        let (attacker, ada) = (address("2001:db8::1"), address("2001:db8:1::1"));
        for _ in 0..FREE {
            logins.attempt(attacker, "ada", start).unwrap();
        }
        assert_eq!(
            logins.attempt(address("2001:db8::2"), "ada", start),
            Err(Duration::from_secs(1))
        );
        logins.attempt(attacker, "bob", start).unwrap();
        logins.attempt(ada, "ada", start).unwrap();

        logins
            .attempt(attacker, "ada", start + Duration::from_secs(1))
            .unwrap();
        assert_eq!(
            logins.attempt(attacker, "ada", start + Duration::from_secs(2)),
            Err(Duration::from_secs(1))
        );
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
        for _ in 0..FREE {
            logins.attempt(address, "ada", now).unwrap();
        }
        for user in 0..=ENTRIES_MAX {
            logins.attempt(address, &user.to_string(), now).unwrap();
        }
        assert_eq!(logins.0.lock().unwrap().len(), ENTRIES_MAX);
        assert!(
            logins.attempt(address, "ada", now).is_err(),
            "the delay remains"
        );
    }
}
