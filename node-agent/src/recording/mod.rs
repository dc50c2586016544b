//! Capture files of Tiercel (`.tcap`): kernel events, with all host data that is needed to replay
//! them on another host.
//!
//! ```text
//! file   = magic (8 bytes) version (u16) frame*
//! frame  = length (u32) checksum (u32, CRC-32 of the payload) payload (postcard)
//! ```
//! Numbers are little-endian. The first frame is the snapshot of the host. Each event is followed
//! by the answers of the host to the lookups that the enricher made for that event.

mod error;
mod frame;
mod reader;
mod recorder;
#[cfg(test)]
mod tests;
mod writer;

pub use error::{Damage, RecordingError};
pub use reader::{Recording, RecordingSource};
pub use recorder::{Recorder, Summary};
pub use writer::Writer;

const MAGIC: [u8; 8] = *b"TIERCEL\n";

/// Version of the format.
const VERSION: u16 = 8;

/// The oldest version that can be read. In older versions, events lack some fields at their end.
const VERSION_MIN: u16 = 4;

const HEADER_BYTES: u64 = (MAGIC.len() + size_of::<u16>()) as u64;
