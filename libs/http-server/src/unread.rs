//! Charges clients for HTTP/2 body data that has left the socket but hasn't reached a handler.
//!
//! The h2 crate buffers a full flow control window per connection, whether or not the handler is
//! reading, and doesn't report how much it holds. To find out, this module follows the frame
//! headers in the bytes that h2 reads.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::ledger::{Account, Charge};

/// The size of the client connection preface, which precedes the first frame (RFC 9113, section
/// 3.4).
const PREFACE_BYTES: usize = 24;

/// A frame header starts with a three-byte payload length and the frame type (RFC 9113, section
/// 4.1).
const FRAME_HEADER_BYTES: usize = 9;
const DATA_FRAME: u8 = 0;

/// A shared handle to the charge for one connection's unread data. Data that is sent to a finished
/// request stays charged until the connection closes.
#[derive(Debug, Clone)]
pub(crate) struct UnreadData(Arc<Mutex<Charge>>);

impl UnreadData {
    pub(crate) fn new(account: Arc<Account>) -> Self {
        Self(Arc::new(Mutex::new(Charge::new(account, 0))))
    }

    /// Returns a function to call with everything that is read from the connection.
    pub(crate) fn meter(&self) -> impl FnMut(&[u8]) + use<> {
        let charge = self.0.clone();
        let mut frames = FrameScanner::new();
        move |bytes| charge.lock().add(frames.count_data(bytes))
    }

    /// Records that a handler has read `bytes` of body data.
    pub(crate) fn release(&self, bytes: usize) {
        self.0.lock().subtract(bytes);
    }
}

/// Tracks the frame boundaries in a client's byte stream.
struct FrameScanner {
    header: [u8; FRAME_HEADER_BYTES],
    header_received: usize,
    bytes_until_header: usize,
}

impl FrameScanner {
    fn new() -> Self {
        Self {
            header: [0; FRAME_HEADER_BYTES],
            header_received: 0,
            bytes_until_header: PREFACE_BYTES,
        }
    }

    /// Consumes `bytes` and returns the total length of the data frames that they announce.
    fn count_data(&mut self, mut bytes: &[u8]) -> usize {
        let mut data_bytes = 0;
        loop {
            let skipped = bytes.len().min(self.bytes_until_header);
            self.bytes_until_header -= skipped;
            let Some((byte, rest)) = bytes[skipped..].split_first() else {
                return data_bytes;
            };
            bytes = rest;

            self.header[self.header_received] = *byte;
            self.header_received += 1;
            if self.header_received == FRAME_HEADER_BYTES {
                let [high, middle, low, kind, ..] = self.header;
                self.header_received = 0;
                self.bytes_until_header = u32::from_be_bytes([0, high, middle, low]) as usize;
                if kind == DATA_FRAME {
                    data_bytes += self.bytes_until_header;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, length: u16) -> Vec<u8> {
        let [high, low] = length.to_be_bytes();
        let mut frame = vec![0, high, low, kind, 0, 0, 0, 0, 1];
        frame.resize(FRAME_HEADER_BYTES + usize::from(length), 0);
        frame
    }

    #[test]
    fn counts_only_data_frames_for_any_chunk_size() {
        let (settings, ping) = (4, 6);
        let stream = [
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
            frame(settings, 0),
            frame(DATA_FRAME, 300),
            frame(ping, 8),
            frame(DATA_FRAME, 5),
        ]
        .concat();

        for size in 1..=stream.len() {
            let mut frames = FrameScanner::new();
            let counts = stream.chunks(size).map(|chunk| frames.count_data(chunk));
            assert_eq!(counts.sum::<usize>(), 305, "{size}");
        }
    }
}
