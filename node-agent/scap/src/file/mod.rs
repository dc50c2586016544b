//! Decodes the `.scap` capture format used by Falco and sysdig: host state, followed by events.
//!
//! Files may be truncated, corrupt or malicious, so every length is validated before use. Errors
//! about malformed data include its offset.

mod block;
mod conversion;
mod converter;
mod cursor;
mod descriptor;
mod error;
mod event;
mod host;
mod process;
mod reader;
pub mod tables;
#[cfg(test)]
mod tests;
mod values;

pub use descriptor::{DescriptorEntry, DescriptorTarget, L4};
pub use error::ScapError;
pub use event::{CapturedEvent, Metadata};
pub use host::{GroupEntry, Interface, MachineInfo, UserEntry};
pub use process::ProcessEntry;
pub use reader::Reader;
pub use values::Values;
