//! The node's IP addresses, which the cluster uses to trace a login back to its source node.
//!
//! They are read from `/proc/1/net`, which describes the host network even when the agent runs in a
//! pod, and doesn't require a netlink socket.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant};

use tiercel_agent_host::host_files::host_proc;

/// The maximum number of addresses per IP version. Most nodes have one or two.
const ADDRESSES_MAX: usize = 8;

/// How long addresses are cached. They rarely change, and the routing tables that they are read
/// from can be large on a router.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
const TABLE_BYTES_MAX: u64 = 1 << 20;

/// Identifies interfaces for local containers and VMs, whose addresses are often the same across
/// nodes.
const INTERNAL_INTERFACE_PREFIXES: [&str; 11] = [
    "br-", "cali", "cilium_", "cni", "docker", "flannel", "kube-", "lxc", "podman", "veth", "virbr",
];

/// A cache of the node's addresses.
#[derive(Debug, Default)]
pub(super) struct NodeAddresses {
    addresses: Vec<String>,
    read_at: Option<Instant>,
}

/// A directly connected network.
#[derive(Debug)]
struct Subnet<'a> {
    interface: &'a str,
    network: u32,
    mask: u32,
}

impl NodeAddresses {
    /// Returns the addresses. The order is stable, because the cluster stores every heartbeat that
    /// differs from the last.
    pub(super) fn get(&mut self, now: Instant) -> Vec<String> {
        let is_fresh = self
            .read_at
            .is_some_and(|read_at| now.duration_since(read_at) < REFRESH_INTERVAL);
        if !is_fresh {
            let ipv4 = ipv4_addresses(&read_table("fib_trie"), &read_table("route"));
            let ipv6 = ipv6_addresses(&read_table("if_inet6"));
            self.addresses = ipv4.iter().chain(&ipv6).map(IpAddr::to_string).collect();
            self.read_at = Some(now);
        }
        self.addresses.clone()
    }
}

/// Reads up to [`TABLE_BYTES_MAX`] bytes of a file in `/proc/1/net`. On error, returns whatever was
/// read so far.
fn read_table(name: &str) -> String {
    let path = host_proc().join("1/net").join(name);
    let mut text = String::new();
    let result =
        File::open(&path).and_then(|file| file.take(TABLE_BYTES_MAX).read_to_string(&mut text));
    if let Err(error) = result {
        tracing::debug!(%error, path = %path.display(), "failed to read node addresses");
    }
    text
}

fn ipv4_addresses(trie: &str, routes: &str) -> Vec<IpAddr> {
    let subnets: Vec<Subnet<'_>> = routes.lines().filter_map(parse_subnet).collect();

    // The trie doesn't list interfaces, so infer each address's interface from its subnet.
    let mut addresses = Vec::new();
    let mut without_subnet = Vec::new();
    for address in local_addresses(trie) {
        let subnet = subnets
            .iter()
            .filter(|subnet| address.to_bits() & subnet.mask == subnet.network)
            .max_by_key(|subnet| subnet.mask);
        match subnet {
            Some(subnet) if is_internal(subnet.interface) => {}
            Some(_) => addresses.push(address.into()),
            None => without_subnet.push(address.into()),
        }
    }

    // Some clouds assign a node a single address with no subnet, so keep addresses without a subnet
    // if there are only a few. If there are many, they are Kubernetes service IPs, which kube-proxy
    // adds to every node.
    if without_subnet.len() <= ADDRESSES_MAX / 2 {
        addresses.append(&mut without_subnet);
    }
    addresses.truncate(ADDRESSES_MAX);
    addresses
}

/// Extracts the node's addresses from `fib_trie`, where each is followed by a `/32 host LOCAL`
/// line.
fn local_addresses(trie: &str) -> BTreeSet<Ipv4Addr> {
    let mut addresses = BTreeSet::new();
    let mut leaf: Option<Ipv4Addr> = None;
    for line in trie.lines().map(str::trim) {
        if let Some(address) = line.strip_prefix("|-- ") {
            leaf = address.parse().ok();
        } else if line == "/32 host LOCAL" {
            addresses.extend(leaf);
        }
    }

    addresses.retain(|address| !address.is_loopback() && !address.is_link_local());
    addresses
}

/// Parses a line from `/proc/1/net/route`. Returns `None` for default routes and routes with a
/// gateway.
fn parse_subnet(line: &str) -> Option<Subnet<'_>> {
    let columns: Vec<&str> = line.split_whitespace().collect();
    let [interface, network, gateway, _, _, _, _, mask, ..] = columns[..] else {
        return None;
    };

    let subnet = Subnet {
        interface,
        network: parse_route_address(network)?,
        mask: parse_route_address(mask)?,
    };
    (parse_route_address(gateway)? == 0 && subnet.mask != 0).then_some(subnet)
}

/// Parses an address from the routing table, where it is hexadecimal in network byte order.
fn parse_route_address(text: &str) -> Option<u32> {
    u32::from_str_radix(text, 16).ok().map(u32::from_be)
}

fn ipv6_addresses(table: &str) -> Vec<IpAddr> {
    const GLOBAL_SCOPE: &str = "00";

    let mut addresses = BTreeSet::new();
    for line in table.lines() {
        let columns: Vec<&str> = line.split_whitespace().collect();
        if let [address, _, _, GLOBAL_SCOPE, _, interface] = columns[..]
            && !is_internal(interface)
            && let Ok(bits) = u128::from_str_radix(address, 16)
        {
            addresses.insert(IpAddr::from(Ipv6Addr::from_bits(bits)));
        }
    }
    addresses.into_iter().take(ADDRESSES_MAX).collect()
}

fn is_internal(interface: &str) -> bool {
    INTERNAL_INTERFACE_PREFIXES
        .iter()
        .any(|prefix| interface.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The node is in 10.0.0.0/24, and Docker has 172.17.0.0/16.
    const ROUTES: &str = "\
        Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT
        eth0 00000000 0100000A 0003 0 0 0 00000000 0 0 0
        eth0 0000000A 00000000 0001 0 0 0 00FFFFFF 0 0 0
        docker0 000011AC 00000000 0001 0 0 0 0000FFFF 0 0 0";

    #[track_caller]
    fn check_ipv4(local: &str, expected: &[&str]) {
        let mut trie = "Main:\n  |-- 10.0.0.255\n    /32 link BROADCAST\n".to_owned();
        for address in local.split(' ') {
            trie += &format!("  |-- {address}\n    /32 host LOCAL\n");
        }

        let actual = ipv4_addresses(&trie, ROUTES);
        assert_eq!(
            Vec::from_iter(actual.iter().map(IpAddr::to_string)),
            expected
        );
    }

    #[test]
    fn omits_addresses_shared_with_other_nodes() {
        check_ipv4("127.0.0.1 169.254.20.10 172.17.0.1 10.0.0.5", &["10.0.0.5"]);
        check_ipv4("192.0.2.7 10.0.0.5 10.0.0.5", &["10.0.0.5", "192.0.2.7"]);
        check_ipv4(
            "10.96.0.1 10.96.0.2 10.96.0.3 10.96.0.4 10.96.0.5 10.0.0.5",
            &["10.0.0.5"],
        );
    }

    #[test]
    fn reports_only_global_ipv6_addresses_on_real_interfaces() {
        let table = "\
            00000000000000000000000000000001 01 80 10 80 lo
            fe800000000000000000000000000005 02 40 20 80 eth0
            20010db8000000000000000000000005 02 40 00 80 eth0
            fd000000000000000000000000000001 03 40 00 80 docker0";

        let expected: IpAddr = "2001:db8::5".parse().unwrap();
        assert_eq!(ipv6_addresses(table), [expected]);
    }
}
