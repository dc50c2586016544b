//! Records what the clients of a listener occupy, and closes connections when it is too much.
//!
//! Each connection has an [`Account`]. Whatever a request keeps in memory is a [`Charge`] on that
//! account, until the charge is dropped. The buffers that every connection has are not charged,
//! because the limits for the number of connections bound them.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tiercel_tls::network_of;
use tokio::sync::oneshot;

use crate::limits::{Excess, Limits};

/// The limit for the bytes of one client, on a listener whose limit for all clients is higher.
const CLIENT_BYTES_MAX: usize = 64 << 20;

/// Who has opened a connection, as far as the server can tell.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Client<'a> {
    Anonymous(IpAddr),
    /// The identity in a client certificate, or the whole certificate if it has no identity.
    Certified(&'a [u8]),
}

/// The accounts of all connections of a listener. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Ledger(Arc<Mutex<Accounts>>);

impl Ledger {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self(Arc::new(Mutex::new(Accounts {
            connections_per_certificate_max: limits.connections_per_certificate_max,
            buffered_bytes_max: limits.buffered_bytes_max,
            hasher: RandomState::new(),
            by_client: HashMap::new(),
            buffered_bytes: 0,
            last_connection: 0,
        })))
    }

    /// Opens the account of a new connection. The receiver gets the reason if the connection must
    /// be closed to make room for others.
    pub(crate) fn open(&self, client: Client<'_>) -> (Account, oneshot::Receiver<Excess>) {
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

/// The entry of one connection in the ledger. It is removed when this value is dropped.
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

    /// Changes the size of the charge. That may evict connections, including this one.
    pub(crate) fn set(&self, bytes: usize) {
        let previous = self.bytes.swap(bytes, Ordering::Relaxed);
        if previous != bytes {
            let Account { ledger, key } = &*self.account;
            ledger.lock().change(*key, previous, bytes);
        }
    }

    /// Increases the charge, with the same consequences as [`Self::set`].
    pub(crate) fn add(&mut self, bytes: usize) {
        let total = *self.bytes.get_mut() + bytes;
        self.set(total);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// A hash of a [`Client`] with a secret key, so that an attacker cannot cause collisions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct ClientKey(u64);

#[derive(Debug, Clone, Copy)]
struct AccountKey {
    client: ClientKey,
    /// Connections are numbered in the order in which they were opened.
    connection: u64,
}

#[derive(Debug)]
struct Entry {
    bytes: usize,
    evict: oneshot::Sender<Excess>,
}

#[derive(Debug)]
struct Accounts {
    connections_per_certificate_max: usize,
    buffered_bytes_max: usize,
    hasher: RandomState,
    /// The connections of each client, the oldest first.
    by_client: HashMap<ClientKey, BTreeMap<u64, Entry>>,
    /// The sum of the bytes of all entries.
    buffered_bytes: usize,
    last_connection: u64,
}

impl Accounts {
    fn open(&mut self, client: Client<'_>, evict: oneshot::Sender<Excess>) -> AccountKey {
        let hash = match client {
            Client::Anonymous(address) => self.hasher.hash_one(network_of(address)),
            Client::Certified(identity) => self.hasher.hash_one(identity),
        };
        self.last_connection += 1;
        let key = AccountKey {
            client: ClientKey(hash),
            connection: self.last_connection,
        };

        let connections = self.by_client.entry(key.client).or_default();
        connections.insert(key.connection, Entry { bytes: 0, evict });

        // A client with too many connections loses its oldest one, which may be left over from
        // before the client restarted.
        if matches!(client, Client::Certified(_))
            && connections.len() > self.connections_per_certificate_max
            && let Some((&connection, _)) = connections.first_key_value()
        {
            let oldest = AccountKey { connection, ..key };
            self.evict(oldest, Excess::CertificateConnections);
        }
        key
    }

    /// Replaces a charge of `previous` bytes by one of `bytes`, and evicts connections until the
    /// limits are kept again.
    fn change(&mut self, key: AccountKey, previous: usize, bytes: usize) {
        let connections = self.by_client.get_mut(&key.client);
        let Some(entry) = connections.and_then(|all| all.get_mut(&key.connection)) else {
            // The connection was evicted, and its requests are being dropped.
            return;
        };
        entry.bytes = entry.bytes - previous + bytes;
        self.buffered_bytes = self.buffered_bytes - previous + bytes;

        while self.exceeds_limits(key.client)
            && let Some(victim) = self.victim()
        {
            self.evict(victim, Excess::BufferedBytes);
        }
    }

    fn exceeds_limits(&self, client: ClientKey) -> bool {
        let of_client = || self.by_client.get(&client).map_or(0, total);
        self.buffered_bytes > self.buffered_bytes_max
            || (self.buffered_bytes > CLIENT_BYTES_MAX && of_client() > CLIENT_BYTES_MAX)
    }

    /// Chooses the connection that makes room. It belongs to the client that occupies the most.
    ///
    /// Behind a proxy, an attacker and an operator count as the same client, so the choice among
    /// that client's connections matters. Connections that occupy far less than the average are
    /// spared. Of the rest, the oldest is chosen, because legitimate requests finish quickly.
    fn victim(&self) -> Option<AccountKey> {
        let (client, connections) = self.by_client.iter().max_by_key(|(_, all)| total(all))?;

        let busy = connections.values().filter(|entry| entry.bytes > 0).count();
        let average = total(connections).checked_div(busy)?;
        let is_small = |entry: &Entry| entry.bytes <= average / 2;
        let (connection, _) = connections.iter().find(|(_, entry)| !is_small(entry))?;

        Some(AccountKey {
            client: *client,
            connection: *connection,
        })
    }

    fn evict(&mut self, key: AccountKey, reason: Excess) {
        if let Some(entry) = self.remove(key) {
            // Sending fails only if the connection has just ended by itself.
            _ = entry.evict.send(reason);
        }
    }

    fn remove(&mut self, key: AccountKey) -> Option<Entry> {
        let connections = self.by_client.get_mut(&key.client)?;
        let entry = connections.remove(&key.connection)?;
        if connections.is_empty() {
            self.by_client.remove(&key.client);
        }

        self.buffered_bytes -= entry.bytes;
        Some(entry)
    }
}

/// Returns the bytes that the connections of a client occupy together.
fn total(connections: &BTreeMap<u64, Entry>) -> usize {
    connections.values().map(|entry| entry.bytes).sum()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::Protocol;

    const LIMITS: Limits = Limits {
        protocol: Protocol::Http {
            cancels_requests: true,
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
        evicted: oneshot::Receiver<Excess>,
    }

    impl Connection {
        fn open(ledger: &Ledger, client: Client<'_>, bytes: usize) -> Self {
            let (account, evicted) = ledger.open(client);
            let charge = Charge::new(Arc::new(account), bytes);
            Self { charge, evicted }
        }

        fn eviction(&mut self) -> Option<Excess> {
            self.evicted.try_recv().ok()
        }
    }

    fn from(address: &str) -> Client<'static> {
        Client::Anonymous(address.parse().unwrap())
    }

    #[test]
    fn client_that_occupies_the_most_makes_room() {
        let ledger = Ledger::new(&LIMITS);
        let mut operator = Connection::open(&ledger, from("192.0.2.1"), 400);
        // One host can use all addresses of an IPv6 network.
        let mut attacker = ["2001:db8::1", "2001:db8::2", "2001:db8::3"]
            .map(|address| Connection::open(&ledger, from(address), 200));

        operator.charge.set(401);

        assert_eq!(operator.eviction(), None);
        assert_eq!(
            attacker.each_mut().map(Connection::eviction),
            [Some(Excess::BufferedBytes), None, None]
        );
    }

    #[test]
    fn small_and_new_connections_of_that_client_are_spared() {
        let ledger = Ledger::new(&LIMITS);
        let mut connections =
            [0, 10, 450, 450, 500].map(|bytes| Connection::open(&ledger, from("192.0.2.1"), bytes));

        assert_eq!(
            connections.each_mut().map(Connection::eviction),
            [None, None, Some(Excess::BufferedBytes), None, None]
        );
    }

    #[test]
    fn old_connections_make_room_for_a_larger_one() {
        let ledger = Ledger::new(&LIMITS);
        let mut connections =
            [300, 300, 300, 500].map(|bytes| Connection::open(&ledger, from("192.0.2.1"), bytes));

        let evicted = Some(Excess::BufferedBytes);
        assert_eq!(
            connections.each_mut().map(Connection::eviction),
            [evicted, evicted, None, None]
        );
    }

    #[test]
    fn one_client_cannot_fill_a_large_listener() {
        let ledger = Ledger::new(&Limits {
            buffered_bytes_max: 8 * CLIENT_BYTES_MAX,
            ..LIMITS
        });
        let mut connections = [b"a", b"b", b"b"].map(|identity| {
            Connection::open(&ledger, Client::Certified(identity), CLIENT_BYTES_MAX)
        });

        assert_eq!(
            connections.each_mut().map(Connection::eviction),
            [None, Some(Excess::BufferedBytes), None]
        );
    }

    #[test]
    fn new_connection_replaces_the_oldest_with_the_same_certificate() {
        let ledger = Ledger::new(&LIMITS);
        let mut connections = [b"a", b"b", b"b", b"b"]
            .map(|identity| Connection::open(&ledger, Client::Certified(identity), 0));

        assert_eq!(
            connections.each_mut().map(Connection::eviction),
            [None, Some(Excess::CertificateConnections), None, None]
        );
    }

    #[test]
    fn nothing_remains_of_closed_and_evicted_connections() {
        let ledger = Ledger::new(&LIMITS);
        let connections = [600, 600].map(|bytes| Connection::open(&ledger, from("::1"), bytes));
        connections[0].charge.set(700);
        assert_eq!(ledger.lock().buffered_bytes, 600);

        drop(connections);

        let accounts = ledger.lock();
        assert_eq!((accounts.buffered_bytes, accounts.by_client.len()), (0, 0));
    }
}
