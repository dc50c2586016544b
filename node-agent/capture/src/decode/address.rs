//! Decodes the socket addresses in records.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use tiercel_ebpf::abi;

use super::text::{empty, lossy, until_nul};
use crate::kernel_event::{Address, Text};

pub(super) fn v4(bytes: [u8; 16]) -> IpAddr {
    Ipv4Addr::new(bytes[0], bytes[1], bytes[2], bytes[3]).into()
}

pub(super) fn v6(bytes: [u8; 16]) -> IpAddr {
    Ipv6Addr::from(bytes).to_canonical()
}

/// Returns an IP socket endpoint, or `None` if both the address and the port are unset.
pub(super) fn endpoint(ip: IpAddr, port: u16) -> Option<Address> {
    (port != 0 || !ip.is_unspecified()).then_some(Address::Ip(ip, port))
}

/// Decodes a `struct sockaddr`; `None` if it is incomplete.
pub(super) fn socket_address(bytes: &[u8]) -> Option<Address> {
    let (family, rest) = bytes.split_first_chunk::<2>()?;
    decode_as(u16::from_ne_bytes(*family), rest)
}

/// Decodes the destination of a send. On IPv4 datagram sockets and raw IP sockets, the kernel treats
/// `AF_UNSPEC` as the socket's own family.
pub(super) fn destination(bytes: &[u8], socket: &abi::SocketObject) -> Option<Address> {
    let accepts_unspecified = matches!(
        (i32::from(socket.family), i32::from(socket.kind)),
        (libc::AF_INET, libc::SOCK_DGRAM | libc::SOCK_RAW) | (libc::AF_INET6, libc::SOCK_RAW)
    );
    match bytes {
        [0, 0, rest @ ..] if accepts_unspecified => decode_as(socket.family, rest),
        _ => socket_address(bytes),
    }
}

/// Decodes the bytes that follow the family in a `struct sockaddr`.
fn decode_as(family: u16, rest: &[u8]) -> Option<Address> {
    // In both IPv4 and IPv6, the port immediately follows the family.
    let port = || rest.first_chunk::<2>().copied().map(u16::from_be_bytes);

    Some(match i32::from(family) {
        libc::AF_INET => {
            let ip = Ipv4Addr::from(*rest.get(2..)?.first_chunk::<4>()?);
            Address::Ip(ip.into(), port()?)
        }
        libc::AF_INET6 => {
            // The port (2 bytes) and the flow info (4 bytes) precede the address.
            let ip = Ipv6Addr::from(*rest.get(6..)?.first_chunk::<16>()?);
            Address::Ip(ip.to_canonical(), port()?)
        }
        libc::AF_UNIX => Address::Unix(unix_name(rest)),
        _ => Address::Other(family),
    })
}

/// Decodes a NUL-terminated path or an abstract name. Abstract names get an `@` prefix.
fn unix_name(bytes: &[u8]) -> Text {
    match bytes.split_first() {
        None => empty(),
        Some((0, [])) => empty(),
        Some((0, name)) => {
            format!("@{}", String::from_utf8_lossy(name).trim_end_matches('\0')).into()
        }
        Some(_) => lossy(until_nul(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_each_address_family() {
        #[track_caller]
        fn check(bytes: &[u8], expected: Option<Address>) {
            assert_eq!(socket_address(bytes), expected);
        }

        // `AF_INET` (2), port 8080 (0x1f90), address.
        check(
            b"\x02\0\x1f\x90\x7f\0\0\x01",
            Some(Address::Ip(Ipv4Addr::LOCALHOST.into(), 8080)),
        );

        // `AF_INET6` (10), port 80 (0x50), four bytes of flow info, address. The IPv4-mapped
        // address `::ffff:10.0.0.1` decodes as IPv4.
        let mapped = [
            &b"\x0a\0\x00\x50\0\0\0\0"[..],
            &[0; 10],
            &[0xff, 0xff, 10, 0, 0, 1],
        ]
        .concat();
        check(
            &mapped,
            Some(Address::Ip(Ipv4Addr::new(10, 0, 0, 1).into(), 80)),
        );

        // `AF_UNIX` (1). Paths are NUL-terminated, and abstract names start with a NUL.
        check(
            b"\x01\0/run/a.sock\0junk",
            Some(Address::Unix("/run/a.sock".into())),
        );
        check(b"\x01\0\0name", Some(Address::Unix("@name".into())));
        check(b"\x01\0", Some(Address::Unix("".into())));

        // Other families keep only the family number.
        check(b"\x10\0whatever", Some(Address::Other(16)));

        // Truncated addresses are rejected.
        check(b"\x02\0\x1f", None);
        check(b"\x02", None);
    }
}
