//! Message framing between the agent and its helper processes. Each message has a four-byte length
//! prefix.

use std::io::{self, Read as _, Write as _};
use std::os::unix::net::UnixStream;

/// The maximum message size. Fits the largest `/etc/passwd` and `/etc/group` that the agent reads.
const MESSAGE_BYTES_MAX: u32 = 128 << 20;

pub fn send(mut socket: &UnixStream, message: &[u8]) -> io::Result<()> {
    let length = u32::try_from(message.len()).map_err(io::Error::other)?;
    socket.write_all(&[&length.to_ne_bytes(), message].concat())
}

pub fn receive(mut socket: &UnixStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    socket.read_exact(&mut length)?;
    let length = u32::from_ne_bytes(length);
    if length > MESSAGE_BYTES_MAX {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("message is too large: {length} bytes (limit is {MESSAGE_BYTES_MAX})"),
        ));
    }

    let mut message = vec![0; length as usize];
    socket.read_exact(&mut message).map(|()| message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_oversized_message() {
        let (mut sender, receiver) = UnixStream::pair().unwrap();
        let length = MESSAGE_BYTES_MAX + 1;
        sender.write_all(&length.to_ne_bytes()).unwrap();
        drop(sender);

        let error = receive(&receiver).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
