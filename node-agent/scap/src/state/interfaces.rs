//! The captured host's network interfaces, used to recognize local socket addresses and to fill in
//! missing ones.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use tiercel_detection::event::Endpoint;

use crate::file::Metadata;

const IPV6_PREFIX_BYTES: usize = 8;

/// The address and netmask of each interface.
#[derive(Debug)]
pub(super) struct Interfaces(Vec<(IpAddr, Ipv4Addr)>);

impl Interfaces {
    /// Collects the capture's interface addresses, plus the loopback addresses.
    pub(super) fn new(metadata: &Metadata) -> Self {
        let captured = metadata
            .interfaces
            .iter()
            .map(|interface| (interface.address, interface.netmask));
        let loopback = [
            IpAddr::from(Ipv4Addr::LOCALHOST),
            Ipv6Addr::LOCALHOST.into(),
        ];
        Self(
            captured
                .chain(loopback.map(|address| (address, Ipv4Addr::BROADCAST)))
                .collect(),
        )
    }

    /// Returns whether an address belongs to the host. For IPv6, only the network prefix is
    /// compared.
    pub(super) fn contains(&self, address: IpAddr) -> bool {
        let exact = Ipv4Addr::BROADCAST;
        self.0
            .iter()
            .any(|(local, _)| same_network(*local, address, exact))
    }

    /// Replaces an unspecified endpoint address with the host address nearest to the other
    /// endpoint.
    pub(super) fn fill_unspecified(
        &self,
        source: Endpoint,
        destination: Endpoint,
    ) -> (Endpoint, Endpoint) {
        let (incomplete, other) = match (
            source.address.is_unspecified(),
            destination.address.is_unspecified(),
        ) {
            (true, _) => (source, destination),
            (false, true) => (destination, source),
            (false, false) => return (source, destination),
        };

        // A socket cannot be connected to itself.
        let address = self.nearest(other.address);
        if address == other.address && source.port == destination.port {
            return (source, destination);
        }

        let completed = Endpoint {
            address,
            ..incomplete
        };
        if source.address.is_unspecified() {
            (completed, destination)
        } else {
            (source, completed)
        }
    }

    /// Returns the host address nearest to `other`. Prefers an exact match, then an address on the
    /// same network, then the first non-loopback address.
    fn nearest(&self, other: IpAddr) -> IpAddr {
        let same_family = || {
            self.0
                .iter()
                .filter(|(local, _)| local.is_ipv4() == other.is_ipv4())
        };
        let exact = same_family().find(|(local, _)| *local == other);
        let on_link = exact
            .or_else(|| same_family().find(|(local, mask)| same_network(*local, other, *mask)));
        let found = on_link.or_else(|| same_family().find(|(local, _)| !local.is_loopback()));

        let unspecified = if other.is_ipv4() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        found.map_or(unspecified, |(local, _)| *local)
    }
}

fn same_network(a: IpAddr, b: IpAddr, mask: Ipv4Addr) -> bool {
    match (a, b) {
        (IpAddr::V4(a), IpAddr::V4(b)) => a & mask == b & mask,
        (IpAddr::V6(a), IpAddr::V6(b)) => {
            a.octets()[..IPV6_PREFIX_BYTES] == b.octets()[..IPV6_PREFIX_BYTES]
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::Interface;

    fn endpoint(text: &str) -> Endpoint {
        let address: std::net::SocketAddr = text.parse().unwrap();
        Endpoint {
            address: address.ip(),
            port: address.port(),
        }
    }

    #[test]
    fn unspecified_address_uses_nearest_interface() {
        let interface = |address: &str, mask: [u8; 4]| Interface {
            name: "any".into(),
            address: address.parse().unwrap(),
            netmask: mask.into(),
        };
        let interfaces = vec![
            interface("127.0.0.1", [255, 0, 0, 0]),
            interface("10.0.2.15", [255, 255, 255, 0]),
            interface("172.17.0.1", [255, 255, 0, 0]),
            interface("2001:db8::5", [0; 4]),
        ];
        let interfaces = Interfaces::new(&Metadata {
            interfaces,
            ..Metadata::default()
        });

        for (source, destination, expected) in [
            ("0.0.0.0:5", "127.0.0.1:53", "127.0.0.1:5->127.0.0.1:53"),
            ("0.0.0.0:5", "127.0.0.53:53", "127.0.0.1:5->127.0.0.53:53"),
            ("0.0.0.0:5", "172.17.9.9:53", "172.17.0.1:5->172.17.9.9:53"),
            ("0.0.0.0:5", "8.8.8.8:53", "10.0.2.15:5->8.8.8.8:53"),
            ("8.8.8.8:53", "0.0.0.0:5", "8.8.8.8:53->10.0.2.15:5"),
            ("0.0.0.0:5", "10.0.2.15:5", "0.0.0.0:5->10.0.2.15:5"),
            ("1.1.1.1:5", "8.8.8.8:53", "1.1.1.1:5->8.8.8.8:53"),
            (
                "[::]:5",
                "[2001:db8::9]:53",
                "2001:db8::5:5->2001:db8::9:53",
            ),
        ] {
            let (source, destination) =
                interfaces.fill_unspecified(endpoint(source), endpoint(destination));
            assert_eq!(
                super::super::address::format_endpoints(source, destination),
                expected
            );
        }
    }
}
