//! Limits pending connections, which are those that haven't authenticated yet.
//!
//! Opening a connection costs a peer nothing, so pending connections have their own limit. They are
//! grouped by source network: a single IPv4 address or an IPv6 /64. At the limit, a new connection
//! evicts the oldest one from the network with the most connections.
//!
//! A network is *known* if its most recent peer authenticated. A known network's connections are
//! evicted last, unless they take up more than an eighth of the limit.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

/// The pending connection limit for an aggregator listener. rustls buffers up to 64 KiB per
/// handshake, so the total is at most about 80 MiB.
pub const PENDING_MAX: usize = 1024;

/// How long a connection is protected from eviction after its `ClientHello`: enough for
/// [`PENDING_MAX`] handshakes at 2ms each. Without this, no handshake would finish when all agents
/// reconnect at the same time.
const HANDSHAKE_PROTECTION: Duration = Duration::from_secs(2);

/// The maximum number of known networks, sized for a cluster's limit of 10,000 agents. Beyond this,
/// each new network replaces an arbitrary one.
const KNOWN_NETWORKS_MAX: usize = 16_384;

/// A listener's unauthenticated connections.
#[derive(Debug, Clone)]
pub struct PendingPeers(Arc<Mutex<Table>>);

impl PendingPeers {
    /// Creates an empty table that holds up to `connections_max` connections.
    pub fn new(connections_max: usize) -> Self {
        Self(Arc::new(Mutex::new(Table::new(connections_max))))
    }

    /// Adds a connection. Returns `None` if there is no room.
    pub fn add(&self, address: IpAddr) -> Option<PendingPeer> {
        let network = source_network(address);
        let (id, evicted) = self.lock().add(network, Instant::now())?;
        Some(PendingPeer {
            peers: self.clone(),
            network,
            id,
            evicted,
        })
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock()
    }
}

/// An unauthenticated connection, which counts toward the limit until dropped.
#[derive(Debug)]
pub struct PendingPeer {
    peers: PendingPeers,
    network: IpAddr,
    id: u64,
    evicted: oneshot::Receiver<()>,
}

impl PendingPeer {
    /// Completes when the connection must be closed to make room for another one.
    pub async fn evicted(&mut self) {
        (&mut self.evicted).await.unwrap_or_default();
    }

    /// Protects the connection from eviction for [`HANDSHAKE_PROTECTION`], so that its handshake
    /// can finish.
    pub(super) fn protect(&self) {
        let mut table = self.peers.lock();
        if let Some(connection) = table
            .networks
            .get_mut(&self.network)
            .and_then(|connections| connections.get_mut(&self.id))
        {
            connection.protected_until = Instant::now() + HANDSHAKE_PROTECTION;
        }
    }

    /// Stops counting the connection toward the limit, and marks its network as known.
    pub fn mark_authenticated(self) {
        let mut table = self.peers.lock();
        table.remove(self.network, self.id);
        table.add_known(self.network);
    }
}

impl Drop for PendingPeer {
    fn drop(&mut self) {
        self.peers.lock().remove_failed(self.network, self.id);
    }
}

#[derive(Debug)]
struct Table {
    connections_max: usize,
    /// Each network's connections. IDs are increasing, so the oldest comes first.
    networks: HashMap<IpAddr, BTreeMap<u64, Connection>>,
    count: usize,
    last_id: u64,
    /// Networks whose most recent peer authenticated successfully.
    known: HashSet<IpAddr>,
}

#[derive(Debug)]
struct Connection {
    protected_until: Instant,
    _evict_on_drop: oneshot::Sender<()>,
}

impl Table {
    fn new(connections_max: usize) -> Self {
        Self {
            connections_max,
            networks: HashMap::new(),
            count: 0,
            last_id: 0,
            known: HashSet::new(),
        }
    }

    fn add(&mut self, network: IpAddr, now: Instant) -> Option<(u64, oneshot::Receiver<()>)> {
        if self.count >= self.connections_max {
            let (network, id) = self.pick_victim(network, now)?;
            self.remove_failed(network, id);
        }

        let (evict_on_drop, evicted) = oneshot::channel();
        self.last_id += 1;
        self.count += 1;
        let connection = Connection {
            protected_until: now,
            _evict_on_drop: evict_on_drop,
        };
        self.networks
            .entry(network)
            .or_default()
            .insert(self.last_id, connection);
        Some((self.last_id, evicted))
    }

    /// Picks a connection to evict in favor of a new one from the `newcomer` network. Returns
    /// `None` if the new connection should be rejected instead.
    fn pick_victim(&self, newcomer: IpAddr, now: Instant) -> Option<(IpAddr, u64)> {
        // Evict from the highest-ranked network. Networks are ranked by connection count, but
        // spared networks rank below all others. In a tie, pick the network with the oldest
        // connection (the lowest ID).
        let rank = |network: &IpAddr, count: usize| {
            // Spare a known network only while it takes up at most an eighth of the limit, so that
            // it can't crowd out every unknown network.
            let is_spared = self.known.contains(network) && count <= self.connections_max / 8;
            (!is_spared, count)
        };
        let (network, connections) =
            self.networks.iter().max_by_key(|(network, connections)| {
                (
                    rank(network, connections.len()),
                    Reverse(connections.first_key_value().map(|(id, _)| *id)),
                )
            })?;

        let unprotected = connections
            .iter()
            .find(|(_, connection)| connection.protected_until <= now);

        // A protected connection is evicted only for a newcomer whose network has a lower rank.
        let newcomer_count = self.networks.get(&newcomer).map_or(0, BTreeMap::len) + 1;
        let has_priority = rank(&newcomer, newcomer_count) < rank(network, connections.len());
        let oldest_if_priority = connections.first_key_value().filter(|_| has_priority);

        let (id, _) = unprotected.or(oldest_if_priority)?;
        Some((*network, *id))
    }

    /// Removes a connection that never authenticated. Its network is no longer considered known.
    fn remove_failed(&mut self, network: IpAddr, id: u64) {
        if self.remove(network, id) {
            self.known.remove(&network);
        }
    }

    fn remove(&mut self, network: IpAddr, id: u64) -> bool {
        let Some(connections) = self.networks.get_mut(&network) else {
            return false;
        };
        let was_present = connections.remove(&id).is_some();
        if connections.is_empty() {
            self.networks.remove(&network);
        }
        self.count -= usize::from(was_present);
        was_present
    }

    fn add_known(&mut self, network: IpAddr) {
        if self.known.len() >= KNOWN_NETWORKS_MAX
            && let Some(other) = self.known.iter().next().copied()
        {
            self.known.remove(&other);
        }
        self.known.insert(network);
    }
}

/// Returns an IPv4 address as is, or an IPv6 address's /64 prefix. IPv6 addresses are grouped
/// because a single host can use an entire /64.
pub fn source_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => {
            Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX)).into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(text: &str) -> IpAddr {
        source_network(text.parse().unwrap())
    }

    /// Returns a full table and its connections, oldest first.
    fn full_table(
        networks: &[&str],
        now: Instant,
    ) -> (Table, Vec<(IpAddr, oneshot::Receiver<()>)>) {
        let mut table = Table::new(PENDING_MAX);
        let connections = networks.iter().cycle().take(PENDING_MAX).map(|text| {
            let network = network(text);
            (network, table.add(network, now).unwrap().1)
        });
        let connections = connections.collect();
        (table, connections)
    }

    fn protect(table: &mut Table, until: Instant) {
        table
            .networks
            .values_mut()
            .flat_map(BTreeMap::values_mut)
            .for_each(|connection| connection.protected_until = until);
    }

    fn is_evicted(connection: &mut (IpAddr, oneshot::Receiver<()>)) -> bool {
        connection.1.try_recv() == Err(oneshot::error::TryRecvError::Closed)
    }

    #[test]
    fn evicts_oldest_connection_from_busiest_network() {
        let now = Instant::now();
        let (mut table, mut connections) =
            full_table(&["192.0.2.1", "2001:db8::1", "2001:db8::2"], now);
        for newcomer in ["192.0.2.1", "198.51.100.7", "2001:db8::9"] {
            assert!(table.add(network(newcomer), now).is_some());
        }
        assert_eq!(table.count, PENDING_MAX);
        let evicted: Vec<_> = (0..connections.len())
            .filter(|index| is_evicted(&mut connections[*index]))
            .collect();
        assert_eq!(
            evicted,
            [1, 2, 4],
            "both IPv6 addresses are in the same network"
        );
    }

    #[test]
    fn same_network_cannot_evict_protected_handshakes() {
        let now = Instant::now();
        let (mut table, mut connections) = full_table(&["192.0.2.1"], now);
        protect(&mut table, now + HANDSHAKE_PROTECTION);
        assert!(table.add(network("192.0.2.1"), now).is_none());
        assert!(table.add(network("192.0.2.2"), now).is_some());
        assert!(is_evicted(&mut connections[0]) && !is_evicted(&mut connections[1]));
        assert!(
            table
                .add(network("192.0.2.1"), now + HANDSHAKE_PROTECTION)
                .is_some()
        );
        assert!(is_evicted(&mut connections[1]));

        // All agents connect at the same time, each from its own address.
        let agents: Vec<_> = (0..PENDING_MAX)
            .map(|n| format!("10.0.{}.{}", n / 256, n % 256))
            .collect();
        let (mut table, _connections) =
            full_table(&agents.iter().map(String::as_str).collect::<Vec<_>>(), now);
        protect(&mut table, now + HANDSHAKE_PROTECTION);
        assert!(table.add(network("10.1.0.0"), now).is_none());
    }

    #[test]
    fn known_networks_are_evicted_last() {
        let now = Instant::now();
        // The known network has twice as many connections as each of 30 unknown networks.
        let unknown: Vec<String> = (0..30).map(|n| format!("10.0.0.{n}")).collect();
        let mut networks = vec!["192.0.2.1", "192.0.2.1"];
        networks.extend(unknown.iter().map(String::as_str));
        let (mut table, mut connections) = full_table(&networks, now);
        table.add_known(network("192.0.2.1"));
        assert!(table.add(network("192.0.2.3"), now).is_some());
        assert!(is_evicted(&mut connections[2]) && !is_evicted(&mut connections[0]));
        // After a failure the network is unknown again.
        table.remove_failed(network("192.0.2.1"), 1);
        assert!(table.add(network("192.0.2.3"), now).is_some());
        assert!(table.add(network("192.0.2.3"), now).is_some());
        assert!(is_evicted(&mut connections[1]));
    }

    #[test]
    fn known_network_with_too_many_connections_is_not_spared() {
        let now = Instant::now();
        let (mut table, mut connections) =
            full_table(&["192.0.2.1", "192.0.2.1", "192.0.2.2"], now);
        table.add_known(network("192.0.2.1"));

        assert!(table.add(network("192.0.2.3"), now).is_some());

        assert!(is_evicted(&mut connections[0]) && !is_evicted(&mut connections[2]));
    }

    #[test]
    fn authenticated_connections_do_not_count() {
        let peers = PendingPeers::new(PENDING_MAX);
        for _ in 0..=PENDING_MAX {
            peers
                .add("192.0.2.1".parse().unwrap())
                .unwrap()
                .mark_authenticated();
        }
        drop(peers.add("192.0.2.2".parse().unwrap()));
        let table = peers.lock();
        assert_eq!(
            (table.count, table.networks.len(), table.known.len()),
            (0, 0, 1)
        );
    }
}
