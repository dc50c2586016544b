//! Private and reserved networks.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const PRIVATE_NETWORKS: [Network; 9] = [
    Network::v4([10, 0], 8),
    // Carrier-grade NAT, which mesh VPNs and some pod networks also use.
    Network::v4([100, 64], 10),
    Network::v4([127, 0], 8),
    Network::v4([169, 254], 16),
    Network::v4([172, 16], 12),
    Network::v4([192, 168], 16),
    Network::new(IpAddr::V6(Ipv6Addr::LOCALHOST), 128),
    Network::v6(0xfc00, 7),
    Network::v6(0xfe80, 10),
];

/// Other networks that must not appear on the internet.
const RESERVED_NETWORKS: [Network; 5] = [
    Network::v4([0, 0], 8),
    Network::v4([198, 18], 15),
    Network::v4([224, 0], 3),
    Network::v6(0, 80),
    Network::v6(0xfc00, 6),
];

/// An IP network.
#[derive(Debug, Clone, Copy)]
pub struct Network {
    address: IpAddr,
    prefix_length: u8,
}

/// Returns whether `address` belongs to the host itself or to a private network.
pub fn is_private_address(address: IpAddr) -> bool {
    let address = address.to_canonical();
    address.is_unspecified() || Network::new(address, u8::MAX).overlaps_any(&PRIVATE_NETWORKS)
}

impl Network {
    pub const fn new(address: IpAddr, prefix_length: u8) -> Self {
        Self {
            address,
            prefix_length,
        }
    }

    const fn v4([first, second]: [u8; 2], prefix_length: u8) -> Self {
        let address = Ipv4Addr::new(first, second, 0, 0);
        Self::new(IpAddr::V4(address), prefix_length)
    }

    const fn v6(first: u16, prefix_length: u8) -> Self {
        let address = Ipv6Addr::new(first, 0, 0, 0, 0, 0, 0, 0);
        Self::new(IpAddr::V6(address), prefix_length)
    }

    /// Returns whether none of the network's addresses are private or reserved.
    pub fn is_public(self) -> bool {
        !self.overlaps_any(&PRIVATE_NETWORKS) && !self.overlaps_any(&RESERVED_NETWORKS)
    }

    fn overlaps_any(self, others: &[Self]) -> bool {
        others.iter().any(|other| {
            let common_bits = match (self.address, other.address) {
                (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
                (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
                _ => return false,
            };
            common_bits >= self.prefix_length.min(other.prefix_length).into()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mapped_and_unspecified_addresses_are_classified() {
        let is_private = |text: &str| is_private_address(text.parse().unwrap());
        for address in ["::ffff:100.64.0.1", "0.0.0.0", "::", "::1"] {
            assert!(is_private(address), "{address}");
        }
        for address in ["::ffff:203.0.113.1", "198.18.0.1", "::2"] {
            assert!(!is_private(address), "{address}");
        }
    }
}
