//! Schedule and results of host name resolution.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rustc_hash::FxHashMap;
use tiercel_alert::Text;
use tracing::warn;

/// Host names by address.
pub(super) type NamesByAddress = FxHashMap<IpAddr, Arc<[Text]>>;

/// Time until a name is resolved again after its addresses have changed; the same as in Falco.
const REFRESH_MIN: Duration = Duration::from_secs(10);

/// Longest time until a name is resolved again. The time doubles up to this value while the
/// addresses stay the same, as in Falco.
const REFRESH_MAX: Duration = Duration::from_secs(320);

/// Addresses are removed and no longer resolved if no event has used them for this time; the same
/// as in Falco.
const EXPIRED_AFTER: Duration = Duration::from_secs(3600);

/// Limit of host names. For more of them, rules should use a list of addresses.
const NAMES_MAX: usize = 1024;

/// Limit of addresses for each name.
const ADDRESSES_MAX: usize = 64;

/// Next action of the worker thread.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    Resolve(Text),
    /// All addresses have been removed, because no event has used them for a long time.
    Expired,
    /// Wait for this time or, if there is none, until an event uses the addresses.
    Wait(Option<Duration>),
}

/// Host names with their addresses. Times are relative to a fixed point.
#[derive(Debug, Default)]
pub(super) struct NameTable {
    names: BTreeMap<Text, HostName>,
    used_at: Duration,
    expired: bool,
}

#[derive(Debug)]
struct HostName {
    addresses: Vec<IpAddr>,
    refresh: Duration,
    due_at: Duration,
}

impl HostName {
    /// Returns a name that has no addresses and is due immediately.
    fn unresolved(now: Duration) -> Self {
        Self {
            addresses: Vec::new(),
            refresh: REFRESH_MIN,
            due_at: now,
        }
    }
}

impl NameTable {
    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Sets the host names. Known ones keep their addresses, new ones are due immediately.
    pub(super) fn set(&mut self, names: impl IntoIterator<Item = Text>, now: Duration) {
        let mut previous = std::mem::take(&mut self.names);
        for name in names {
            if self.names.len() == NAMES_MAX {
                warn!(
                    limit = NAMES_MAX,
                    "rules contain too many host names, ignoring the rest"
                );
                break;
            }
            let host_name = previous.remove(&name).unwrap_or(HostName::unresolved(now));
            self.names.insert(name, host_name);
        }
        self.mark_used(now);
    }

    /// Records that an event has used the addresses; returns whether the worker must be woken up.
    pub(super) fn mark_used(&mut self, now: Duration) -> bool {
        self.used_at = now;
        std::mem::take(&mut self.expired)
    }

    /// Returns the next action of the worker thread. Removes all addresses if they have expired.
    pub(super) fn next(&mut self, now: Duration) -> Next {
        if self.expired || self.names.is_empty() {
            return Next::Wait(None);
        }

        if now.saturating_sub(self.used_at) >= EXPIRED_AFTER {
            self.expired = true;
            for host_name in self.names.values_mut() {
                *host_name = HostName::unresolved(now);
            }
            return Next::Expired;
        }

        let earliest = self
            .names
            .iter()
            .min_by_key(|(_, host_name)| host_name.due_at);
        match earliest {
            Some((name, host_name)) if host_name.due_at <= now => Next::Resolve(name.clone()),
            Some((_, host_name)) => Next::Wait(Some(host_name.due_at - now)),
            None => Next::Wait(None),
        }
    }

    /// Sets the result for a name; a failed resolution keeps the previous addresses. Returns
    /// whether they have changed.
    pub(super) fn update(
        &mut self,
        name: &Text,
        found: Option<Vec<IpAddr>>,
        now: Duration,
    ) -> bool {
        let Some(host_name) = self.names.get_mut(name) else {
            return false;
        };
        let found = found.map(|mut addresses| {
            addresses.sort_unstable();
            addresses.dedup();
            addresses.truncate(ADDRESSES_MAX);
            addresses
        });

        // The time until the next resolution doubles for as long as the addresses stay the same.
        let changed = found
            .as_ref()
            .is_some_and(|addresses| *addresses != host_name.addresses);
        host_name.refresh = if changed {
            REFRESH_MIN
        } else {
            (host_name.refresh * 2).min(REFRESH_MAX)
        };
        host_name.due_at = now + host_name.refresh;
        if changed {
            host_name.addresses = found.unwrap_or_default();
        }
        changed
    }

    /// Returns the host names of each address, in alphabetical order.
    pub(super) fn by_address(&self) -> NamesByAddress {
        let mut lists: BTreeMap<IpAddr, Vec<Text>> = BTreeMap::new();
        for (name, host_name) in &self.names {
            for address in &host_name.addresses {
                lists.entry(*address).or_default().push(name.clone());
            }
        }
        lists
            .into_iter()
            .map(|(address, names)| (address, names.into()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn interval_doubles_while_addresses_stay_the_same() {
        let (mut table, name) = (NameTable::default(), Text::from("db.example"));
        table.set([name.clone()], seconds(0));
        let mut now = seconds(0);
        let mut waits = Vec::new();
        for _ in 0..8 {
            assert_eq!(table.next(now), Next::Resolve(name.clone()));
            table.update(&name, Some(vec![address("192.0.2.1")]), now);
            let Next::Wait(Some(wait)) = table.next(now) else {
                panic!("nothing to wait for")
            };
            waits.push(wait.as_secs());
            now += wait;
        }
        assert_eq!(waits, [10, 20, 40, 80, 160, 320, 320, 320]);
        assert!(table.update(&name, Some(vec![address("192.0.2.2")]), now));
        assert_eq!(table.next(now), Next::Wait(Some(seconds(10))));
        assert!(
            !table.update(&name, None, now),
            "a failed resolution changes nothing"
        );
        assert_eq!(&*table.by_address()[&address("192.0.2.2")], [name]);
    }

    #[test]
    fn unused_addresses_expire_until_the_next_use() {
        let (mut table, name) = (NameTable::default(), Text::from("db.example"));
        table.set([name.clone()], seconds(0));
        table.update(&name, Some(vec![address("::1")]), seconds(0));
        assert_eq!(table.next(seconds(3600)), Next::Expired);
        assert!(table.by_address().is_empty());
        assert_eq!(table.next(seconds(9000)), Next::Wait(None));
        assert!(table.mark_used(seconds(9000)));
        assert_eq!(table.next(seconds(9000)), Next::Resolve(name));
    }

    #[test]
    fn address_can_have_several_names_up_to_a_limit() {
        let mut table = NameTable::default();
        table.set(
            (0..2 * NAMES_MAX).map(|number| Text::from(format!("n{number}"))),
            seconds(0),
        );
        assert_eq!(table.names.len(), NAMES_MAX);
        for name in ["n1", "n2"] {
            table.update(&name.into(), Some(vec![address("10.0.0.1"); 2]), seconds(0));
        }
        assert_eq!(table.by_address()[&address("10.0.0.1")].len(), 2);
        table.set([Text::from("n2")], seconds(1));
        assert_eq!(
            &*table.by_address()[&address("10.0.0.1")],
            [Text::from("n2")]
        );
    }
}
