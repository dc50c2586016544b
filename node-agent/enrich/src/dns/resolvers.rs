//! The configured resolvers of the host and of each container.

use std::net::IpAddr;

use ipnet::IpNet;

use super::Network;
use crate::lookup::LookupBudget;
use crate::recent::RecentMap;

/// The number of networks whose resolvers are cached. A node has fewer containers than this.
const NETWORKS_KEPT: usize = 1_024;

/// When `resolv.conf` is read again, so that a server that was removed from it loses its trust.
const REREAD_NS: u64 = 60_000_000_000;

/// When `resolv.conf` is read again if a process uses a server that was not in it. DHCP or a VPN
/// may have just added that server.
const REREAD_FOR_NEW_SERVER_NS: u64 = 1_000_000_000;

#[derive(Debug)]
struct ResolverList {
    servers: Vec<IpAddr>,
    read_ns: u64,
}

#[derive(Debug)]
pub(super) struct Resolvers {
    /// The setting `dns.resolvers`, which applies to all networks.
    further: Vec<IpNet>,
    lists: RecentMap<Network, ResolverList, NETWORKS_KEPT>,
    budget: LookupBudget,
}

impl Resolvers {
    pub(super) fn new(further: Vec<IpNet>) -> Self {
        Self {
            further,
            lists: RecentMap::default(),
            budget: LookupBudget::default(),
        }
    }

    /// Returns whether a server is a resolver of this network. `read` returns the servers in the
    /// network's `resolv.conf`, or `None` if it cannot be read any more.
    pub(super) fn contains(
        &mut self,
        network: &Network,
        server: IpAddr,
        now_ns: u64,
        read: impl FnOnce() -> Option<Vec<IpAddr>>,
    ) -> bool {
        if self.further.iter().any(|trusted| trusted.contains(&server)) {
            return true;
        }

        let known = self.lists.get(network);
        let was_listed = known.is_some_and(|list| list.servers.contains(&server));
        let valid_ns = if was_listed {
            REREAD_NS
        } else {
            REREAD_FOR_NEW_SERVER_NS
        };
        let is_valid = known.is_some_and(|list| now_ns < list.read_ns + valid_ns);
        if is_valid || !self.budget.try_take(now_ns) {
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
