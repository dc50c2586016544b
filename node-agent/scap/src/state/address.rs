//! Decodes socket addresses in event parameters.

use std::net::{Ipv4Addr, Ipv6Addr};

use tiercel_detection::event::Endpoint;

const FAMILY_UNIX: u8 = 1;
const FAMILY_IPV4: u8 = 2;
const FAMILY_IPV6: u8 = 10;

/// A socket address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Address {
    /// IP address and port.
    Ip(Endpoint),
    /// Path of a Unix socket.
    Unix(String),
}

/// Both endpoints of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Tuple {
    /// An IP connection.
    Ip {
        /// First endpoint in the event.
        source: Endpoint,
        /// Second endpoint.
        destination: Endpoint,
        /// Whether it is an IPv6 connection.
        v6: bool,
    },
    /// A Unix socket connection.
    Unix {
        /// Kernel address of this socket.
        source: u64,
        /// Kernel address of the peer.
        destination: u64,
        path: String,
    },
}

/// Decodes a socket address.
pub(super) fn address(bytes: &[u8]) -> Option<Address> {
    let (family, rest) = bytes.split_first()?;
    match *family {
        FAMILY_UNIX => Some(Address::Unix(decode_path(rest))),
        FAMILY_IPV4 => endpoint4(rest).map(|(endpoint, _)| Address::Ip(endpoint)),
        FAMILY_IPV6 => endpoint6(rest).map(|(endpoint, _)| Address::Ip(unmapped(endpoint))),
        _ => None,
    }
}

/// Decodes an endpoint and returns the remaining bytes.
type DecodeEndpoint = fn(&[u8]) -> Option<(Endpoint, &[u8])>;

/// Decodes a tuple parameter.
pub(super) fn tuple(bytes: &[u8]) -> Option<Tuple> {
    let (family, rest) = bytes.split_first()?;
    match *family {
        FAMILY_UNIX => {
            let (source, rest) = rest.split_first_chunk()?;
            let (destination, path) = rest.split_first_chunk()?;
            Some(Tuple::Unix {
                source: u64::from_le_bytes(*source),
                destination: u64::from_le_bytes(*destination),
                path: decode_path(path),
            })
        }
        FAMILY_IPV4 => ip_tuple(rest, endpoint4, false),
        FAMILY_IPV6 => ip_tuple(rest, endpoint6, true),
        _ => None,
    }
}

/// Decodes the two endpoints of an IP connection.
fn ip_tuple(bytes: &[u8], decode: DecodeEndpoint, v6: bool) -> Option<Tuple> {
    let (source, rest) = decode(bytes)?;
    let (destination, _) = decode(rest)?;

    // As in Falco, an IPv6 connection is treated as IPv4 only if both addresses are IPv4-mapped.
    let is_ipv4 = |endpoint: Endpoint| endpoint.address.to_canonical().is_ipv4();
    Some(if is_ipv4(source) && is_ipv4(destination) {
        Tuple::Ip {
            source: unmapped(source),
            destination: unmapped(destination),
            v6: false,
        }
    } else {
        Tuple::Ip {
            source,
            destination,
            v6,
        }
    })
}

fn endpoint4(bytes: &[u8]) -> Option<(Endpoint, &[u8])> {
    let (address, rest) = bytes.split_first_chunk::<4>()?;
    let (port, rest) = rest.split_first_chunk()?;
    Some((
        Endpoint {
            address: Ipv4Addr::from(*address).into(),
            port: u16::from_le_bytes(*port),
        },
        rest,
    ))
}

fn endpoint6(bytes: &[u8]) -> Option<(Endpoint, &[u8])> {
    let (address, rest) = bytes.split_first_chunk::<16>()?;
    let (port, rest) = rest.split_first_chunk()?;
    Some((
        Endpoint {
            address: Ipv6Addr::from(*address).into(),
            port: u16::from_le_bytes(*port),
        },
        rest,
    ))
}

/// Converts an IPv4-mapped address to IPv4.
pub(super) fn unmapped(endpoint: Endpoint) -> Endpoint {
    Endpoint {
        address: endpoint.address.to_canonical(),
        ..endpoint
    }
}

fn decode_path(bytes: &[u8]) -> String {
    let end = bytes
        .iter()
        .position(|byte| *byte == 0)
        .unwrap_or(bytes.len());
    String::from_utf8_lossy(&bytes[..end]).into_owned()
}

/// Formats a connection as `source->destination`.
pub(super) fn format_endpoints(source: Endpoint, destination: Endpoint) -> String {
    format!("{source}->{destination}")
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Ip(endpoint) => write!(f, "{endpoint}"),
            Self::Unix(path) => f.write_str(path),
        }
    }
}

impl std::fmt::Display for Tuple {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Ip {
                source,
                destination,
                ..
            } => f.write_str(&format_endpoints(*source, *destination)),
            Self::Unix {
                source,
                destination,
                path,
            } => write!(f, "{source:x}->{destination:x} {path}"),
        }
    }
}
