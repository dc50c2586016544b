//! Messages between the agent and its helper processes. Each message is its length in four bytes,
//! followed by its content.

use std::io::{self, Read as _, Write as _};
use std::os::unix::net::UnixStream;

/// Limit of the size of a message. It leaves room for the largest `/etc/passwd` and `/etc/group`
/// that are read.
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
            format!("a message has {length} bytes, expected at most {MESSAGE_BYTES_MAX}"),
        ));
    }

    let mut message = vec![0; length as usize];
    socket.read_exact(&mut message).map(|()| message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_above_the_limit_is_an_error_and_is_not_truncated() {
        let (mut sender, receiver) = UnixStream::pair().unwrap();
        let length = MESSAGE_BYTES_MAX + 1;
        sender.write_all(&length.to_ne_bytes()).unwrap();
        drop(sender);

        let error = receive(&receiver).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
