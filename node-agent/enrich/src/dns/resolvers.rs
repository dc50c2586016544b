//! Tracks the configured DNS resolvers for each [`Network`], such as the host or a container.

use std::net::IpAddr;

use ipnet::IpNet;

use super::Network;
use crate::lookup::LookupBudget;
use crate::recent::RecentMap;

/// How many networks to cache resolvers for. This is more than the number of containers on a node.
const NETWORK_CAPACITY: usize = 1_024;

/// How often to reread `resolv.conf`, so that removed servers stop being trusted.
const REREAD_INTERVAL_NS: u64 = 60_000_000_000;

/// How often to reread `resolv.conf` when a process uses an unlisted server. This interval is
/// shorter because DHCP or a VPN may have just added the server.
const UNLISTED_REREAD_INTERVAL_NS: u64 = 1_000_000_000;

#[derive(Debug)]
struct ResolverList {
    servers: Vec<IpAddr>,
    read_ns: u64,
}

#[derive(Debug)]
pub(super) struct Resolvers {
    /// The `dns.resolvers` setting, which applies to all networks.
    extra: Vec<IpNet>,
    lists: RecentMap<Network, ResolverList, NETWORK_CAPACITY>,
    budget: LookupBudget,
}

impl Resolvers {
    pub(super) fn new(extra: Vec<IpNet>) -> Self {
        Self {
            extra,
            lists: RecentMap::default(),
            budget: LookupBudget::default(),
        }
    }

    /// Returns whether `server` is one of the network's resolvers. `read` returns the servers in
    /// the network's `resolv.conf`, or `None` if it's no longer readable.
    pub(super) fn contains(
        &mut self,
        network: &Network,
        server: IpAddr,
        now_ns: u64,
        read: impl FnOnce() -> Option<Vec<IpAddr>>,
    ) -> bool {
        if self.extra.iter().any(|trusted| trusted.contains(&server)) {
            return true;
        }

        let cached = self.lists.get(network);
        let was_listed = cached.is_some_and(|list| list.servers.contains(&server));
        let ttl_ns = if was_listed {
            REREAD_INTERVAL_NS
        } else {
            UNLISTED_REREAD_INTERVAL_NS
        };
        let is_fresh = cached.is_some_and(|list| now_ns < list.read_ns + ttl_ns);
        if is_fresh || !self.budget.try_take(now_ns) {
            return was_listed;
        }

        let Some(servers) = read() else {
            return was_listed;
        };
        let is_listed = servers.contains(&server);
        let list = ResolverList {
            servers,
            read_ns: now_ns,
        };
        self.lists.insert(network.clone(), list);
        is_listed
    }
}
