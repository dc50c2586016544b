//! Tracks each client's resource usage on a listener, and evicts connections when a limit is
//! exceeded.
//!
//! Each connection has an [`Account`], and any memory held by a request is a [`Charge`] against
//! that account. Fixed per-connection buffers aren't charged, because the connection limits already
//! bound them.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tiercel_tls::source_network;
use tokio::sync::oneshot;

use crate::limits::{Limits, Violation};

/// The per-client memory limit. It matters only if the listener's overall limit is higher.
const CLIENT_BYTES_MAX: usize = 64 << 20;

/// The client behind a connection, as far as the server can identify it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Client<'a> {
    Anonymous(IpAddr),
    /// The identity in a client certificate, or the whole certificate if it has no identity.
    Authenticated(&'a [u8]),
}

/// A shared handle to a listener's connection accounts.
#[derive(Debug, Clone)]
pub(crate) struct Ledger(Arc<Mutex<Accounts>>);

impl Ledger {
    pub(crate) fn new(limits: &Limits, connections_max: Option<usize>) -> Self {
        Self(Arc::new(Mutex::new(Accounts {
            connections_max,
            connections_per_certificate_max: limits.connections_per_certificate_max,
            buffered_bytes_max: limits.buffered_bytes_max,
            hasher: RandomState::new(),
            by_client: HashMap::new(),
            connections: 0,
            buffered_bytes: 0,
            last_connection_id: 0,
        })))
    }

    /// Opens an account for a new connection. If the connection is evicted, the returned channel
    /// receives the reason.
    pub(crate) fn open(&self, client: Client<'_>) -> (Account, oneshot::Receiver<Violation>) {
        let (evict, evicted) = oneshot::channel();
        let key = self.lock().open(client, evict);
        let account = Account {
            ledger: self.clone(),
            key,
        };
        (account, evicted)
    }

    fn lock(&self) -> MutexGuard<'_, Accounts> {
        self.0.lock()
    }
}

/// A connection's ledger entry, which is removed on drop.
#[derive(Debug)]
pub(crate) struct Account {
    ledger: Ledger,
    key: AccountKey,
}

impl Drop for Account {
    fn drop(&mut self) {
        self.ledger.lock().remove(self.key);
    }
}

/// Bytes that are charged to an account until this value is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    account: Arc<Account>,
    bytes: AtomicUsize,
}

impl Charge {
    pub(crate) fn new(account: Arc<Account>, bytes: usize) -> Self {
        let charge = Self {
            account,
            bytes: AtomicUsize::new(0),
        };
        charge.set(bytes);
        charge
    }

    /// Resizes the charge. This may evict connections, including the charge's own.
    pub(crate) fn set(&self, bytes: usize) {
        let previous = self.bytes.swap(bytes, Ordering::Relaxed);
        if previous != bytes {
            let Account { ledger, key } = &*self.account;
            ledger.lock().resize_charge(*key, previous, bytes);
        }
    }

    /// Increases the charge. Like [`Self::set`], this may evict connections.
    pub(crate) fn add(&mut self, bytes: usize) {
        let total = *self.bytes.get_mut() + bytes;
        self.set(total);
    }

    pub(crate) fn subtract(&mut self, bytes: usize) {
        let total = self.bytes.get_mut().saturating_sub(bytes);
        self.set(total);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// A keyed hash of a [`Client`]. The hash seed is secret, so an attacker can't cause collisions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct ClientKey(u64);

#[derive(Debug, Clone, Copy)]
struct AccountKey {
    client: ClientKey,
    /// IDs increase in the order in which connections are opened.
    connection_id: u64,
}

#[derive(Debug)]
struct AccountState {
    bytes: usize,
    evict: oneshot::Sender<Violation>,
}

#[derive(Debug)]
struct Accounts {
    connections_max: Option<usize>,
    connections_per_certificate_max: usize,
    buffered_bytes_max: usize,
    hasher: RandomState,
    /// Each client's connections, oldest first.
    by_client: HashMap<ClientKey, BTreeMap<u64, AccountState>>,
    connections: usize,
    /// The total across all accounts.
    buffered_bytes: usize,
    last_connection_id: u64,
}

impl Accounts {
    fn open(&mut self, client: Client<'_>, evict: oneshot::Sender<Violation>) -> AccountKey {
        let hash = match client {
            Client::Anonymous(address) => self.hasher.hash_one(source_network(address)),
            Client::Authenticated(identity) => self.hasher.hash_one(identity),
        };
        self.last_connection_id += 1;
        let key = AccountKey {
            client: ClientKey(hash),
            connection_id: self.last_connection_id,
        };

        let connections = self.by_client.entry(key.client).or_default();
        connections.insert(key.connection_id, AccountState { bytes: 0, evict });
        self.connections += 1;

        // An authenticated client with too many connections loses its oldest one, which may be left
        // over from before the client restarted.
        if matches!(client, Client::Authenticated(_))
            && connections.len() > self.connections_per_certificate_max
            && let Some((&connection_id, _)) = connections.first_key_value()
        {
            let oldest = AccountKey {
                connection_id,
                ..key
            };
            self.evict(oldest, Violation::CertificateConnections);
        }

        // If every client has one connection, evicting one of them would only make it reconnect.
        if self
            .connections_max
            .is_some_and(|max| self.connections > max)
        {
            let victim = self.find_extra_connection().unwrap_or(key);
            self.evict(victim, Violation::FleetConnections);
        }
        key
    }

    /// Returns the oldest connection of the client that has the most, unless it has only one.
    fn find_extra_connection(&self) -> Option<AccountKey> {
        let (client, connections) = self
            .by_client
            .iter()
            .filter(|(_, connections)| connections.len() > 1)
            .max_by_key(|(_, connections)| connections.len())?;

        Some(AccountKey {
            client: *client,
            connection_id: *connections.keys().next()?,
        })
    }

    /// Resizes a charge from `previous` to `bytes`, then evicts connections until usage is within
    /// the limits.
    fn resize_charge(&mut self, key: AccountKey, previous: usize, bytes: usize) {
        let connections = self.by_client.get_mut(&key.client);
        let Some(account) = connections.and_then(|accounts| accounts.get_mut(&key.connection_id))
        else {
            // The connection was evicted, and its requests are being dropped.
            return;
        };
        account.bytes = account.bytes - previous + bytes;
        self.buffered_bytes = self.buffered_bytes - previous + bytes;

        while self.exceeds_limits(key.client)
            && let Some(victim) = self.pick_victim()
        {
            self.evict(victim, Violation::BufferedBytes);
        }
    }

    fn exceeds_limits(&self, client: ClientKey) -> bool {
        let client_bytes = || self.by_client.get(&client).map_or(0, total_bytes);
        self.buffered_bytes > self.buffered_bytes_max
            || (self.buffered_bytes > CLIENT_BYTES_MAX && client_bytes() > CLIENT_BYTES_MAX)
    }

    /// Picks a connection to evict from the client that uses the most memory.
    ///
    /// Behind a proxy, an attacker and an operator look like the same client, so it matters which
    /// connection is picked. Connections that use far less than the average are spared. Of the
    /// rest, the oldest is evicted, because legitimate requests finish quickly.
    fn pick_victim(&self) -> Option<AccountKey> {
        let (client, connections) = self
            .by_client
            .iter()
            .max_by_key(|(_, accounts)| total_bytes(accounts))?;

        let busy_count = connections
            .values()
            .filter(|account| account.bytes > 0)
            .count();
        let average = total_bytes(connections).checked_div(busy_count)?;
        let is_small = |account: &AccountState| account.bytes <= average / 2;
        let (connection_id, _) = connections.iter().find(|(_, account)| !is_small(account))?;

        Some(AccountKey {
            client: *client,
            connection_id: *connection_id,
        })
    }

    fn evict(&mut self, key: AccountKey, reason: Violation) {
        if let Some(account) = self.remove(key) {
            // Sending fails only if the connection has already closed.
            _ = account.evict.send(reason);
        }
    }

    fn remove(&mut self, key: AccountKey) -> Option<AccountState> {
        let connections = self.by_client.get_mut(&key.client)?;
        let account = connections.remove(&key.connection_id)?;
        if connections.is_empty() {
            self.by_client.remove(&key.client);
        }

        self.connections -= 1;
        self.buffered_bytes -= account.bytes;
        Some(account)
    }
}

fn total_bytes(connections: &BTreeMap<u64, AccountState>) -> usize {
    connections.values().map(|account| account.bytes).sum()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::Protocol;

    const LIMITS: Limits = Limits {
        protocol: Protocol::Http {
            cancel_on_disconnect: true,
        },
        anonymous_connections_max: 100,
        connections_per_certificate_max: 2,
        streams_max: 1,
        headers_bytes_max: 32 << 10,
        body_timeout: Duration::from_secs(1),
        buffered_bytes_max: 1000,
    };

    struct Connection {
        charge: Charge,
        evicted: oneshot::Receiver<Violation>,
    }

    impl Connection {
        fn open(ledger: &Ledger, client: Client<'_>, bytes: usize) -> Self {
            let (account, evicted) = ledger.open(client);
            let charge = Charge::new(Arc::new(account), bytes);
            Self { charge, evicted }
        }

        fn eviction(&mut self) -> Option<Violation> {
            self.evicted.try_recv().ok()
        }
    }

    fn anonymous(address: &str) -> Client<'static> {
        Client::Anonymous(address.parse().unwrap())
    }

    #[test]
    fn evicts_from_heaviest_client() {
        let ledger = Ledger::new(&LIMITS, None);
        let mut operator = Connection::open(&ledger, anonymous("192.0.2.1"), 400);
        // A single host can use every address in an IPv6 network.
        let mut attacker = ["2001:db8::1", "2001:db8::2", "2001:db8::3"]
            .map(|address| Connection::open(&ledger, anonymous(address), 200));

        operator.charge.set(401);

        assert_eq!(operator.eviction(), None);
        assert_eq!(
            attacker.each_mut().map(Connection::eviction),
            [Some(Violation::BufferedBytes), None, None]
        );
    }

    #[test]
    fn spares_small_and_new_connections() {
        let ledger = Ledger::new(&LIMITS, None);
        let mut connections = [0, 10, 450, 450, 500]
            .map(|bytes| Connection::open(&ledger, anonymous("192.0.2.1"), bytes));

        assert_eq!(
            connections.each_mut().map(Connection::eviction),
            [None, None, Some(Violation::BufferedBytes), None, None]
        );
    }

    #[test]
    fn old_connections_make_room_for_a_larger_one() {
        let ledger = Ledger::new(&LIMITS, None);
        let mut connections = [300, 300, 300, 500]
            .map(|bytes| Connection::open(&ledger, anonymous("192.0.2.1"), bytes));

        let evicted = Some(Violation::BufferedBytes);
        assert_eq!(
            connections.each_mut().map(Connection::eviction),
            [evicted, evicted, None, None]
        );
    }

    #[test]
    fn one_client_cannot_fill_a_large_listener() {
        let ledger = Ledger::new(
            &Limits {
                buffered_bytes_max: 8 * CLIENT_BYTES_MAX,
                ..LIMITS
            },
            None,
        );
        let mut connections = [b"a", b"b", b"b"].map(|identity| {
            Connection::open(&ledger, Client::Authenticated(identity), CLIENT_BYTES_MAX)
        });

        assert_eq!(
            connections.each_mut().map(Connection::eviction),
            [None, Some(Violation::BufferedBytes), None]
        );
    }

    #[test]
    fn per_certificate_limit_evicts_oldest_connection() {
        let ledger = Ledger::new(&LIMITS, None);
        let mut connections = [b"a", b"b", b"b", b"b"]
            .map(|identity| Connection::open(&ledger, Client::Authenticated(identity), 0));

        assert_eq!(
            connections.each_mut().map(Connection::eviction),
            [None, Some(Violation::CertificateConnections), None, None]
        );
    }

    #[test]
    fn full_listener_evicts_extra_connections_before_it_rejects_clients() {
        let ledger = Ledger::new(&LIMITS, Some(3));
        let open =
            |identity: &[u8; 1]| Connection::open(&ledger, Client::Authenticated(identity), 0);
        let mut connections = [b"a", b"b", b"b", b"c", b"d"].map(open);

        let evicted = Some(Violation::FleetConnections);
        assert_eq!(
            connections.each_mut().map(Connection::eviction),
            [None, evicted, None, None, evicted]
        );

        drop(connections);
        assert_eq!(open(b"d").eviction(), None);
    }

    #[test]
    fn closed_and_evicted_connections_do_not_leak() {
        let ledger = Ledger::new(&LIMITS, None);
        let connections =
            [600, 600].map(|bytes| Connection::open(&ledger, anonymous("::1"), bytes));
        connections[0].charge.set(700);
        assert_eq!(ledger.lock().buffered_bytes, 600);

        drop(connections);

        let accounts = ledger.lock();
        assert_eq!((accounts.buffered_bytes, accounts.by_client.len()), (0, 0));
    }
}
