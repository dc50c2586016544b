//! For tests only: reserves loopback ports for programs that are started later.
//!
//! A port that was just free is not sufficient: the kernel can assign it to an outgoing connection
//! before the program listens.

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
        // Requests this port for an outgoing connection, as the kernel would assign it.
        let outgoing = TcpSocket::new_v4().unwrap();
        assert_eq!(
            outgoing.bind(address).unwrap_err().kind(),
            io::ErrorKind::AddrInUse
        );
        assert_eq!(
            TcpStream::connect(address).unwrap_err().kind(),
            io::ErrorKind::ConnectionRefused
        );

        for _ in ["start", "start again"] {
            let listener = TcpListener::bind(address).unwrap();
            let _connection = TcpStream::connect(address).unwrap();
            drop(listener);
        }
    }
}
