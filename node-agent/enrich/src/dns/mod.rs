//! The names of addresses, from the DNS answers that processes have received.
//!
//! Many names share an address. So a connection gets the name that its own process has asked for
//! last, and only otherwise a name from another process in the same [`Network`].
//!
//! Any process can ask a server of its own, which answers whatever the process wants. So only the
//! answers of the configured resolvers give an address a name.

mod resolvers;

use std::net::IpAddr;

use ipnet::IpNet;
use tiercel_alert::Text;
use tiercel_detection::event::{DnsMessage, Process, ProcessKey};

use super::host::Host;
use super::recent::RecentMap;
use resolvers::Resolvers;

/// Each of the two tables keeps at least this many names, and needs at most 6 MiB.
const NAMES_KEPT: usize = 8_192;

/// How long a name stays with an address that no process uses. Programs keep using addresses long
/// after their TTL, but in a cloud an address soon belongs to somebody else.
const UNUSED_NAME_KEPT_NS: u64 = 6 * 3_600 * 1_000_000_000;

/// How many of the latest queries are kept, and the time within which another process's query for
/// the same name counts as a repetition, as when a local resolver forwards the query.
const QUERIES_KEPT: usize = 1_024;
const REPEATED_WITHIN_NS: u64 = 10 * 1_000_000_000;

/// The processes that share their resolvers, and so their names.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Network {
    /// The full ID of the container. A container in the network namespace of the host has its own
    /// `resolv.conf`, with which it must not forge names for the host.
    container: Option<Text>,
    /// The network namespace; `None` for that of the host.
    namespace: Option<u32>,
}

impl Network {
    fn is_of_host(&self) -> bool {
        self.container.is_none() && self.namespace.is_none()
    }
}

#[derive(Debug, Clone)]
struct KnownName {
    name: Text,
    used_ns: u64,
}

/// Counters of DNS messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DnsCounts {
    pub queries: u64,
    /// Answers of configured resolvers.
    pub answers: u64,
    /// Answers of other servers, which name no address.
    pub untrusted_answers: u64,
    /// Packets to or from port 53 that contain no query or answer.
    pub malformed: u64,
    /// Names that were forgotten because a table was full.
    pub names_evicted: u64,
}

/// The process that has sent or received a DNS message.
pub(super) struct DnsClient<'a> {
    pub(super) process: &'a Process,
    /// The network namespace of the socket.
    pub(super) namespace: u32,
    /// Processes that see the same `resolv.conf`, including the process itself.
    pub(super) pids: &'a [u32],
}

/// The names that DNS has returned for addresses.
#[derive(Debug)]
pub(super) struct ObservedNames {
    by_process: RecentMap<(ProcessKey, Option<u32>, IpAddr), KnownName, NAMES_KEPT>,
    by_network: RecentMap<(Network, IpAddr), KnownName, NAMES_KEPT>,
    /// The first process that has recently asked for each name, and when it has last done so.
    queries: RecentMap<Text, (ProcessKey, u64), QUERIES_KEPT>,
    resolvers: Resolvers,
    host_namespace: u32,
    counts: DnsCounts,
}

impl ObservedNames {
    /// `further_resolvers` are trusted in addition to the servers in each `resolv.conf`.
    pub(super) fn new(host_namespace: u32, further_resolvers: Vec<IpNet>) -> Self {
        Self {
            by_process: RecentMap::default(),
            by_network: RecentMap::default(),
            queries: RecentMap::default(),
            resolvers: Resolvers::new(further_resolvers),
            host_namespace,
            counts: DnsCounts::default(),
        }
    }

    /// Sets `is_server_configured` and `is_repeated` in a DNS message. If the message is an answer
    /// of a configured resolver, stores its name for each of its addresses.
    pub(super) fn observe(
        &mut self,
        message: &mut DnsMessage,
        client: &DnsClient<'_>,
        host: &mut dyn Host,
        now_ns: u64,
    ) {
        let network = self.network_of(client.process, client.namespace);
        // A process of the host can mount another `resolv.conf` for itself, which does not count.
        let pids = if network.is_of_host() {
            &[]
        } else {
            client.pids
        };
        message.is_server_configured =
            self.resolvers
                .contains(&network, message.server, now_ns, || host.resolvers(pids));

        if message.rcode.is_none() {
            self.counts.queries += 1;
            message.is_repeated = self.note_query(&message.name, client.process.key, now_ns);
            return;
        }
        if !message.is_server_configured {
            self.counts.untrusted_answers += 1;
            return;
        }

        self.counts.answers += 1;
        let known = KnownName {
            name: message.name.clone(),
            used_ns: now_ns,
        };
        for address in &message.addresses {
            let own_key = (client.process.key, network.namespace, *address);
            self.by_process.insert(own_key, known.clone());

            // Filtering resolvers answer with these addresses for any blocked name.
            if !address.is_loopback() && !address.is_unspecified() {
                self.by_network
                    .insert((network.clone(), *address), known.clone());
            }
        }
    }

    /// Stores a query, and returns whether another process has just asked for the same name.
    fn note_query(&mut self, name: &Text, process: ProcessKey, now_ns: u64) -> bool {
        let is_repeated = self.queries.get(name).is_some_and(|(first, asked_ns)| {
            *first != process && now_ns < asked_ns + REPEATED_WITHIN_NS
        });
        if !is_repeated {
            self.queries.insert(name.clone(), (process, now_ns));
        }
        is_repeated
    }

    /// Returns the name of an address to which a process has a connection.
    pub(super) fn name_of(
        &mut self,
        process: &Process,
        address: IpAddr,
        now_ns: u64,
    ) -> Option<Text> {
        let network = self.network_of(process, process.net_namespace);
        let own_key = (process.key, network.namespace, address);
        let network_key = (network, address);

        let is_fresh = |known: &&KnownName| now_ns < known.used_ns + UNUSED_NAME_KEPT_NS;
        let renewed = |known: &KnownName| KnownName {
            name: known.name.clone(),
            used_ns: now_ns,
        };

        if let Some(known) = self.by_process.get(&own_key).filter(is_fresh).map(renewed) {
            self.by_process.insert(own_key, known.clone());
            return Some(known.name);
        }
        let known = self
            .by_network
            .get(&network_key)
            .filter(is_fresh)
            .map(renewed)?;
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

    /// Returns the network of a process that uses this network namespace, which is 0 if unknown.
    fn network_of(&self, process: &Process, namespace: u32) -> Network {
        let container = process.container.as_ref();
        Network {
            container: container.map(|container| container.full_id.clone()),
            namespace: Some(namespace).filter(|id| *id != 0 && *id != self.host_namespace),
        }
    }
}
