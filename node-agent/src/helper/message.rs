//! Messages between the agent and its helper processes. Each message is its length in four bytes,
//! followed by its content.

use std::io::{self, Read as _, Write as _};
use std::os::unix::net::UnixStream;

/// Limit of the size of a message. It leaves room for the largest `/etc/passwd` and `/etc/group`
/// that are read.
const MESSAGE_BYTES_MAX: u32 = 128 << 20;

pub(super) fn send(mut socket: &UnixStream, message: &[u8]) -> io::Result<()> {
    let length = u32::try_from(message.len()).map_err(io::Error::other)?;
    socket.write_all(&[&length.to_ne_bytes(), message].concat())
}

pub(super) fn receive(mut socket: &UnixStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    socket.read_exact(&mut length)?;
    let mut message = vec![0; u32::from_ne_bytes(length).min(MESSAGE_BYTES_MAX) as usize];
    socket.read_exact(&mut message).map(|()| message)
}
