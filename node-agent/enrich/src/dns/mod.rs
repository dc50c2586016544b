//! Maps IP addresses to hostnames by observing DNS responses.
//!
//! Many names can share an address, so a connection is labeled with the name that its own process
//! most recently resolved. Failing that, it gets a name resolved by another process in the same
//! [`Network`].
//!
//! Any process can query a server that it controls and get whatever answer it wants, so only
//! responses from configured resolvers are trusted.

mod resolvers;

use std::net::IpAddr;

use ipnet::IpNet;
use tiercel_alert::Text;
use tiercel_detection::event::{DnsMessage, Process, ProcessKey};

use super::host::Host;
use super::recent::RecentMap;
use resolvers::Resolvers;

/// The capacity of the per-process and per-network name tables. Each has room for at least this
/// many names and uses at most 6 MiB.
const NAME_CAPACITY: usize = 8_192;

/// How long an unused mapping is kept. Programs keep using addresses long past their TTL, but cloud
/// addresses are quickly reassigned.
const NAME_IDLE_TIMEOUT_NS: u64 = 6 * 3_600 * 1_000_000_000;

/// Capacity and time window for detecting repeated queries. A query is a repeat if another process
/// just queried the same name, as happens when a local resolver forwards it.
const QUERY_CAPACITY: usize = 1_024;
const REPEAT_WINDOW_NS: u64 = 10 * 1_000_000_000;

/// A group of processes that use the same resolvers and therefore share names.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Network {
    /// The full container ID. A container on the host network still has its own `resolv.conf` and
    /// must not be able to spoof names for the host.
    container: Option<Text>,
    /// The network namespace; `None` for the host's.
    namespace: Option<u32>,
}

impl Network {
    fn is_host(&self) -> bool {
        self.container.is_none() && self.namespace.is_none()
    }
}

#[derive(Debug, Clone)]
struct KnownName {
    name: Text,
    last_used_ns: u64,
}

/// DNS message counters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DnsCounts {
    pub queries: u64,
    /// Answers (DNS responses) from configured resolvers.
    pub answers: u64,
    /// Answers from other servers. These aren't cached.
    pub untrusted_answers: u64,
    /// Packets to or from port 53 that aren't a valid query or response.
    pub malformed: u64,
    /// Names evicted because a table was full.
    pub names_evicted: u64,
}

/// The process that sent or received a DNS message.
pub(super) struct DnsClient<'a> {
    pub(super) process: &'a Process,
    /// The socket's network namespace.
    pub(super) namespace: u32,
    /// The PIDs of this process and others that see the same `resolv.conf`.
    pub(super) pids: &'a [u32],
}

/// Address-to-name mappings observed in DNS responses.
#[derive(Debug)]
pub(super) struct ObservedNames {
    by_process: RecentMap<(ProcessKey, Option<u32>, IpAddr), KnownName, NAME_CAPACITY>,
    by_network: RecentMap<(Network, IpAddr), KnownName, NAME_CAPACITY>,
    /// For each recently queried name, the first process to query it and the time of that process's
    /// latest query.
    queries: RecentMap<Text, (ProcessKey, u64), QUERY_CAPACITY>,
    resolvers: Resolvers,
    host_namespace: u32,
    counts: DnsCounts,
}

impl ObservedNames {
    /// `extra_resolvers` are trusted in addition to the servers in each `resolv.conf`.
    pub(super) fn new(host_namespace: u32, extra_resolvers: Vec<IpNet>) -> Self {
        Self {
            by_process: RecentMap::default(),
            by_network: RecentMap::default(),
            queries: RecentMap::default(),
            resolvers: Resolvers::new(extra_resolvers),
            host_namespace,
            counts: DnsCounts::default(),
        }
    }

    /// Sets `is_server_configured` and `is_repeated` on a DNS message. If it's a response from a
    /// configured resolver, maps each of its addresses to the queried name.
    pub(super) fn observe(
        &mut self,
        message: &mut DnsMessage,
        client: &DnsClient<'_>,
        host: &mut dyn Host,
        now_ns: u64,
    ) {
        let network = self.network_for(client.process, client.namespace);
        // Ignore any private `resolv.conf` that a host process may have mounted.
        let pids = if network.is_host() { &[] } else { client.pids };
        message.is_server_configured =
            self.resolvers
                .contains(&network, message.server, now_ns, || host.resolvers(pids));

        if message.rcode.is_none() {
            self.counts.queries += 1;
            message.is_repeated = self.record_query(&message.name, client.process.key, now_ns);
            return;
        }
        if !message.is_server_configured {
            self.counts.untrusted_answers += 1;
            return;
        }

        self.counts.answers += 1;
        let known = KnownName {
            name: message.name.clone(),
            last_used_ns: now_ns,
        };
        for address in &message.addresses {
            let process_key = (client.process.key, network.namespace, *address);
            self.by_process.insert(process_key, known.clone());

            // Don't share names for loopback or unspecified addresses with other processes, because
            // filtering resolvers return these addresses for every blocked name.
            if !address.is_loopback() && !address.is_unspecified() {
                self.by_network
                    .insert((network.clone(), *address), known.clone());
            }
        }
    }

    /// Records a query and returns whether another process recently queried the same name.
    fn record_query(&mut self, name: &Text, process: ProcessKey, now_ns: u64) -> bool {
        let is_repeated = self.queries.get(name).is_some_and(|(first, queried_ns)| {
            *first != process && now_ns < queried_ns + REPEAT_WINDOW_NS
        });
        if !is_repeated {
            self.queries.insert(name.clone(), (process, now_ns));
        }
        is_repeated
    }

    /// Returns the hostname for an address that a process is connected to.
    pub(super) fn hostname(
        &mut self,
        process: &Process,
        address: IpAddr,
        now_ns: u64,
    ) -> Option<Text> {
        let network = self.network_for(process, process.net_namespace);
        let process_key = (process.key, network.namespace, address);
        let network_key = (network, address);

        let is_fresh = |known: &&KnownName| now_ns < known.last_used_ns + NAME_IDLE_TIMEOUT_NS;
        let touch = |known: &KnownName| KnownName {
            name: known.name.clone(),
            last_used_ns: now_ns,
        };

        if let Some(known) = self
            .by_process
            .get(&process_key)
            .filter(is_fresh)
            .map(touch)
        {
            self.by_process.insert(process_key, known.clone());
            return Some(known.name);
        }
        let known = self
            .by_network
            .get(&network_key)
            .filter(is_fresh)
            .map(touch)?;
        self.by_network.insert(network_key, known.clone());
        Some(known.name)
    }

    pub(super) fn count_malformed(&mut self) {
        self.counts.malformed += 1;
    }

    pub(super) fn counts(&self) -> DnsCounts {
        DnsCounts {
            names_evicted: self.by_process.evicted() + self.by_network.evicted(),
            ..self.counts
        }
    }

    /// Returns a process's network. `namespace` is 0 if unknown.
    fn network_for(&self, process: &Process, namespace: u32) -> Network {
        let container = process.container.as_ref();
        Network {
            container: container.map(|container| container.full_id.clone()),
            namespace: Some(namespace).filter(|id| *id != 0 && *id != self.host_namespace),
        }
    }
}
