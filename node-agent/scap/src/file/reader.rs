//! Reads a `.scap` file: the host state first, then the events.

use std::io::BufRead;
use std::path::Path;
use std::sync::Arc;

use super::block::{Block, Blocks, is_capture};
use super::converter::Converter;
use super::cursor::Cursor;
use super::descriptor::read_descriptors;
use super::event::{self, Layout};
use super::host::{read_accounts, read_interfaces, read_machine};
use super::process::read_processes;
use super::{CapturedEvent, Metadata, ScapError};

const SECTION_BLOCK_TYPE: u32 = 0x0a0d_0d0a;
const SECTION_MAGIC: u32 = 0x1a2b_3c4d;
/// The magic number in a file with the opposite byte order.
const SECTION_MAGIC_SWAPPED: u32 = SECTION_MAGIC.swap_bytes();
const MAJOR_VERSION_MAX: u16 = 1;

/// A decoded block type.
enum BlockType {
    Section,
    Machine,
    /// A process list and its format version.
    Processes(u8),
    Descriptors {
        length_prefixed: bool,
    },
    Interfaces {
        length_prefixed: bool,
    },
    Accounts {
        length_prefixed: bool,
    },
    Events(Layout),
    Unknown,
}

/// An open `.scap` file.
#[derive(Debug)]
pub struct Reader {
    blocks: Blocks,
    converter: Converter,
    /// The host state for the next capture in the file, held until it can be attached to that
    /// capture's first event.
    new_capture: Option<Arc<Metadata>>,
}

impl Reader {
    /// Opens a file and reads the initial host state.
    pub fn open(path: &Path) -> Result<(Self, Metadata), ScapError> {
        Self::start(Blocks::open(path)?)
    }

    /// Returns whether a file looks like a `.scap` file, based on its magic number.
    pub fn is_capture(path: &Path) -> Result<bool, ScapError> {
        is_capture(path)
    }

    /// Like [`Self::open`], but reads from any buffered reader.
    pub fn from_input(input: impl BufRead + Send + 'static) -> Result<(Self, Metadata), ScapError> {
        Self::start(Blocks::new(input)?)
    }

    fn start(mut blocks: Blocks) -> Result<(Self, Metadata), ScapError> {
        let first = blocks.next()?.ok_or(ScapError::Malformed {
            offset: 0,
            reason: "the file is empty",
        })?;
        validate_section(&first)?;
        let metadata = read_metadata(&mut blocks)?;
        let reader = Self {
            blocks,
            converter: Converter::default(),
            new_capture: None,
        };
        Ok((reader, metadata))
    }

    /// Starts another capture in the same file. Its host state replaces all previous state.
    fn start_next_capture(&mut self) -> Result<(), ScapError> {
        let metadata = read_metadata(&mut self.blocks)?;
        self.new_capture = Some(Arc::new(metadata));
        self.converter = Converter::default();
        Ok(())
    }

    /// Returns the next event in the current format, or `None` at the end of the file.
    pub fn next_event(&mut self) -> Result<Option<CapturedEvent>, ScapError> {
        let mut event = CapturedEvent::default();
        Ok(self.read_event(&mut event)?.then_some(event))
    }

    /// Reads the next event into `event`, reusing its buffers. Returns `false` at the end of the
    /// file.
    pub fn read_event(&mut self, event: &mut CapturedEvent) -> Result<bool, ScapError> {
        while let Some(block) = self.blocks.next()? {
            let layout = match block_type(block.kind) {
                BlockType::Events(layout) => layout,
                // A section header between events starts a new capture in the same file.
                BlockType::Section => {
                    validate_section(&block)?;
                    self.start_next_capture()?;
                    continue;
                }
                BlockType::Machine
                | BlockType::Processes(_)
                | BlockType::Descriptors { .. }
                | BlockType::Interfaces { .. }
                | BlockType::Accounts { .. }
                | BlockType::Unknown => {
                    let reason = "unexpected block between events";
                    return Err(ScapError::Malformed {
                        offset: block.offset,
                        reason,
                    });
                }
            };

            // Skip events that have an unknown or obsolete type, or that the converter will merge
            // into a later event.
            if event::read(&block, layout, event)? && self.converter.convert(event) {
                event.new_capture = self.new_capture.take();
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Reads the host state, stopping at the first event block.
fn read_metadata(blocks: &mut Blocks) -> Result<Metadata, ScapError> {
    let mut metadata = Metadata::default();
    while !matches!(
        blocks.peek_kind()?.map(block_type),
        Some(BlockType::Events(_))
    ) && let Some(block) = blocks.next()?
    {
        metadata.add(&block)?;
    }
    Ok(metadata)
}

impl Metadata {
    fn add(&mut self, block: &Block<'_>) -> Result<(), ScapError> {
        let cursor = Cursor::new(block.body, block.offset);
        match block_type(block.kind) {
            BlockType::Section => validate_section(block)?,
            BlockType::Machine => self.machine = read_machine(cursor)?,
            BlockType::Processes(version) => {
                self.processes.extend(read_processes(cursor, version)?)
            }
            BlockType::Descriptors { length_prefixed } => self
                .descriptors
                .push(read_descriptors(cursor, length_prefixed)?),
            BlockType::Interfaces { length_prefixed } => self
                .interfaces
                .extend(read_interfaces(cursor, length_prefixed)?),
            BlockType::Accounts { length_prefixed } => {
                read_accounts(cursor, length_prefixed, &mut self.users, &mut self.groups)?
            }
            // Before the first event, ignore block types from newer versions.
            BlockType::Events(_) | BlockType::Unknown => {}
        }
        Ok(())
    }
}

/// Validates the section header block that starts each capture.
fn validate_section(block: &Block<'_>) -> Result<(), ScapError> {
    let mut cursor = Cursor::new(block.body, block.offset);
    let malformed = |reason| {
        Err(ScapError::Malformed {
            offset: block.offset,
            reason,
        })
    };
    match cursor.u32() {
        Ok(SECTION_MAGIC) if block.kind == SECTION_BLOCK_TYPE => {}
        Ok(SECTION_MAGIC_SWAPPED) if block.kind == SECTION_BLOCK_TYPE => {
            return malformed("the file was written on a host with a different byte order");
        }
        _ => return malformed("not a .scap file"),
    }
    if cursor.u16()? > MAJOR_VERSION_MAX {
        return Err(cursor.malformed("unsupported format version"));
    }
    Ok(())
}

/// Decodes a block type code. Codes above 0x80000000 come from early versions of the format.
fn block_type(kind: u32) -> BlockType {
    let layout = |has_parameter_count, has_flags, allows_large_payload| {
        BlockType::Events(Layout {
            has_parameter_count,
            has_flags,
            allows_large_payload,
        })
    };
    match kind {
        SECTION_BLOCK_TYPE => BlockType::Section,
        0x201 | 0x8002_abcd => BlockType::Machine,
        0x202 | 0x8000_abcd => BlockType::Processes(1),
        0x207 | 0x8013_abcd => BlockType::Processes(2),
        0x209 | 0x8014_abcd => BlockType::Processes(3),
        0x210 => BlockType::Processes(4),
        0x211 => BlockType::Processes(5),
        0x212 => BlockType::Processes(6),
        0x213 => BlockType::Processes(7),
        0x214 => BlockType::Processes(8),
        0x215 => BlockType::Processes(9),
        0x203 | 0x8001_abcd => BlockType::Descriptors {
            length_prefixed: false,
        },
        0x218 => BlockType::Descriptors {
            length_prefixed: true,
        },
        0x205 | 0x8011_abcd => BlockType::Interfaces {
            length_prefixed: false,
        },
        0x219 => BlockType::Interfaces {
            length_prefixed: true,
        },
        0x206 | 0x8012_abcd => BlockType::Accounts {
            length_prefixed: false,
        },
        0x220 => BlockType::Accounts {
            length_prefixed: true,
        },
        0x204 | 0x8010_abcd => layout(false, false, false),
        0x208 => layout(false, true, false),
        0x216 => layout(true, false, false),
        0x217 => layout(true, true, false),
        0x221 => layout(true, false, true),
        0x222 => layout(true, true, true),
        _ => BlockType::Unknown,
    }
}
