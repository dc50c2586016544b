//! Tiercel capture files (`.tcap`), which hold kernel events and all the host data needed to replay
//! them elsewhere.
//!
//! ```text
//! file   = magic (8 bytes) version (u16) frame*
//! frame  = length (u32) checksum (u32, CRC-32 of the payload) payload (postcard)
//! ```
//! Integers are little-endian. The first frame is the host snapshot. Each event is followed by the
//! results of the host lookups that the enricher made for it.

mod error;
mod frame;
mod reader;
mod recorder;
#[cfg(test)]
mod tests;
mod writer;

pub use error::{Corruption, RecordingError};
pub use reader::{Recording, RecordingSource};
pub use recorder::{Recorder, Summary};
pub use writer::Writer;

const MAGIC: [u8; 8] = *b"TIERCEL\n";

/// The current format version.
const VERSION: u16 = 11;

/// The oldest supported version. Events in older versions are missing some trailing fields.
const VERSION_MIN: u16 = 4;

const HEADER_BYTES: u64 = (MAGIC.len() + size_of::<u16>()) as u64;
