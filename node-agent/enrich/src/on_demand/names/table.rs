//! Stores the addresses of the hostnames used in rules, and decides when the worker thread resolves
//! each name.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rustc_hash::FxHashMap;
use tiercel_alert::Text;
use tracing::warn;

pub(super) type NamesByAddress = FxHashMap<IpAddr, Arc<[Text]>>;

/// The refresh interval after a name's addresses change. Matches Falco.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// As in Falco, the refresh interval doubles up to this limit while the addresses are unchanged.
const REFRESH_INTERVAL_MAX: Duration = Duration::from_secs(320);

/// If no event uses the table for this long, addresses are dropped and resolution stops. Matches
/// Falco.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

/// Maximum number of hostnames. Rules that need more should use an address list.
const NAMES_MAX: usize = 1024;

/// Maximum number of addresses per name.
const ADDRESSES_MAX: usize = 64;

/// The worker thread's next action.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NextAction {
    Resolve(Text),
    /// The table was idle for too long, and all addresses were dropped.
    Expired,
    /// Wait for the given duration or, if `None`, until an event uses the table.
    Wait(Option<Duration>),
}

/// Hostnames and their addresses. Times are relative to an arbitrary epoch.
#[derive(Debug, Default)]
pub(super) struct NameTable {
    names: BTreeMap<Text, NameRecord>,
    last_used_at: Duration,
    expired: bool,
}

#[derive(Debug)]
struct NameRecord {
    addresses: Vec<IpAddr>,
    refresh_interval: Duration,
    due_at: Duration,
}

impl NameRecord {
    /// Creates an empty record that is due immediately.
    fn unresolved(now: Duration) -> Self {
        Self {
            addresses: Vec::new(),
            refresh_interval: REFRESH_INTERVAL_MIN,
            due_at: now,
        }
    }
}

impl NameTable {
    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Replaces the set of hostnames. Existing names keep their addresses, and new ones are due
    /// immediately.
    pub(super) fn set(&mut self, names: impl IntoIterator<Item = Text>, now: Duration) {
        let mut previous = std::mem::take(&mut self.names);
        for name in names {
            if self.names.len() == NAMES_MAX {
                warn!(
                    limit = NAMES_MAX,
                    "too many hostnames in rules, ignoring the rest"
                );
                break;
            }
            let record = previous
                .remove(&name)
                .unwrap_or(NameRecord::unresolved(now));
            self.names.insert(name, record);
        }
        self.mark_used(now);
    }

    /// Resets the idle timer. Returns whether the worker needs to be woken.
    pub(super) fn mark_used(&mut self, now: Duration) -> bool {
        self.last_used_at = now;
        std::mem::take(&mut self.expired)
    }

    /// Returns the worker's next action, dropping all addresses if they've expired.
    pub(super) fn next_action(&mut self, now: Duration) -> NextAction {
        if self.expired || self.names.is_empty() {
            return NextAction::Wait(None);
        }

        if now.saturating_sub(self.last_used_at) >= IDLE_TIMEOUT {
            self.expired = true;
            for record in self.names.values_mut() {
                *record = NameRecord::unresolved(now);
            }
            return NextAction::Expired;
        }

        let earliest = self.names.iter().min_by_key(|(_, record)| record.due_at);
        match earliest {
            Some((name, record)) if record.due_at <= now => NextAction::Resolve(name.clone()),
            Some((_, record)) => NextAction::Wait(Some(record.due_at - now)),
            None => NextAction::Wait(None),
        }
    }

    /// Records a resolution result and returns whether the addresses changed. A failure keeps the
    /// previous addresses.
    pub(super) fn update(
        &mut self,
        name: &Text,
        found: Option<Vec<IpAddr>>,
        now: Duration,
    ) -> bool {
        let Some(record) = self.names.get_mut(name) else {
            return false;
        };
        let found = found.map(|mut addresses| {
            addresses.sort_unstable();
            addresses.dedup();
            addresses.truncate(ADDRESSES_MAX);
            addresses
        });

        // Back off while the addresses are unchanged.
        let changed = found
            .as_ref()
            .is_some_and(|addresses| *addresses != record.addresses);
        record.refresh_interval = if changed {
            REFRESH_INTERVAL_MIN
        } else {
            (record.refresh_interval * 2).min(REFRESH_INTERVAL_MAX)
        };
        record.due_at = now + record.refresh_interval;
        if changed {
            record.addresses = found.unwrap_or_default();
        }
        changed
    }

    /// Maps each address to a sorted list of its hostnames.
    pub(super) fn by_address(&self) -> NamesByAddress {
        let mut lists: BTreeMap<IpAddr, Vec<Text>> = BTreeMap::new();
        for (name, record) in &self.names {
            for address in &record.addresses {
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
    fn backs_off_while_addresses_are_unchanged() {
        let (mut table, name) = (NameTable::default(), Text::from("db.example"));
        table.set([name.clone()], seconds(0));
        let mut now = seconds(0);
        let mut waits = Vec::new();
        for _ in 0..8 {
            assert_eq!(table.next_action(now), NextAction::Resolve(name.clone()));
            table.update(&name, Some(vec![address("192.0.2.1")]), now);
            let NextAction::Wait(Some(wait)) = table.next_action(now) else {
                panic!("expected a timed wait")
            };
            waits.push(wait.as_secs());
            now += wait;
        }
        assert_eq!(waits, [10, 20, 40, 80, 160, 320, 320, 320]);
        assert!(table.update(&name, Some(vec![address("192.0.2.2")]), now));
        assert_eq!(table.next_action(now), NextAction::Wait(Some(seconds(10))));
        assert!(
            !table.update(&name, None, now),
            "a failed resolution should keep the addresses"
        );
        assert_eq!(&*table.by_address()[&address("192.0.2.2")], [name]);
    }

    #[test]
    fn idle_table_expires_and_resumes_on_use() {
        let (mut table, name) = (NameTable::default(), Text::from("db.example"));
        table.set([name.clone()], seconds(0));
        table.update(&name, Some(vec![address("::1")]), seconds(0));
        assert_eq!(table.next_action(seconds(3600)), NextAction::Expired);
        assert!(table.by_address().is_empty());
        assert_eq!(table.next_action(seconds(9000)), NextAction::Wait(None));
        assert!(table.mark_used(seconds(9000)));
        assert_eq!(table.next_action(seconds(9000)), NextAction::Resolve(name));
    }

    #[test]
    fn names_are_capped_and_can_share_an_address() {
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
