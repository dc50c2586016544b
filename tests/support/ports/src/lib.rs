//! Test-only helper that reserves loopback ports for servers that start later.
//!
//! Finding a free port isn't enough, because the kernel can assign it to an outgoing connection
//! before the server starts listening.
//!
//! This crate must not depend on other workspace crates.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::TcpSocket;

/// Reserves a loopback address for a server that sets `SO_REUSEADDR`, as all our servers do.
///
/// The port stays reserved until this process exits. Connections are refused until a server
/// listens.
///
/// # Errors
/// Fails if no port is free.
pub fn free_address() -> io::Result<SocketAddr> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
    let address = socket.local_addr()?;
    // A bound socket that never listens keeps the port reserved.
    std::mem::forget(socket);
    Ok(address)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn port_is_reserved_for_listeners() {
        let address = free_address().unwrap();
        // Try to take the port for an outgoing connection, as the kernel might.
        let outgoing = TcpSocket::new_v4().unwrap();
        assert_eq!(
            outgoing.bind(address).unwrap_err().kind(),
            io::ErrorKind::AddrInUse
        );
        assert_eq!(
            TcpStream::connect(address).unwrap_err().kind(),
            io::ErrorKind::ConnectionRefused
        );

        for _ in ["start", "restart"] {
            let listener = TcpListener::bind(address).unwrap();
            let _connection = TcpStream::connect(address).unwrap();
            drop(listener);
        }
    }
}
