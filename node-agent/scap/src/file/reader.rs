//! Reads a `.scap` file: the state of the host first, then the events.

use std::io::BufRead;
use std::path::Path;
use std::sync::Arc;

use super::block::{Block, Blocks, is_capture};
use super::converter::Converter;
use super::cursor::Cursor;
use super::descriptor::descriptors;
use super::event::{self, Layout};
use super::host::{accounts, interfaces, machine};
use super::process::processes;
use super::{
    CapturedEvent, DescriptorEntry, GroupEntry, Interface, MachineEntry, ProcessEntry, ScapError,
    UserEntry,
};

const SECTION: u32 = 0x0a0d_0d0a;
const SECTION_MAGIC: u32 = 0x1a2b_3c4d;
/// Magic number of a file with the other byte order.
const SECTION_MAGIC_SWAPPED: u32 = SECTION_MAGIC.swap_bytes();
const MAJOR_VERSION_MAX: u16 = 1;

/// State of the host at the start of a capture.
#[derive(Debug, Clone, Default)]
pub struct Metadata {
    /// The host.
    pub machine: MachineEntry,
    /// Threads.
    pub processes: Vec<ProcessEntry>,
    /// File descriptors by thread ID.
    pub descriptors: Vec<(i64, Vec<DescriptorEntry>)>,
    pub users: Vec<UserEntry>,
    pub groups: Vec<GroupEntry>,
    /// Network interfaces.
    pub interfaces: Vec<Interface>,
}

/// What a block contains. `sized` says whether each entry of a list starts with its length.
enum Content {
    Section,
    Machine,
    /// A process list, with the version of its format.
    Processes(u8),
    Descriptors {
        sized: bool,
    },
    Interfaces {
        sized: bool,
    },
    Accounts {
        sized: bool,
    },
    Events(Layout),
    Unknown,
}

/// An open `.scap` file.
#[derive(Debug)]
pub struct Reader {
    blocks: Blocks,
    converter: Converter,
    /// The host's state at the start of a further capture in the same file. It is kept here until
    /// it is attached to that capture's first event.
    new_capture: Option<Arc<Metadata>>,
}

impl Reader {
    /// Opens a file and reads the state of the host.
    pub fn open(path: &Path) -> Result<(Self, Metadata), ScapError> {
        Self::start(Blocks::open(path)?)
    }

    /// Returns whether a file starts like a `.scap` file.
    pub fn is_capture(path: &Path) -> Result<bool, ScapError> {
        is_capture(path)
    }

    /// Reads from any input.
    pub fn from_input(input: impl BufRead + Send + 'static) -> Result<(Self, Metadata), ScapError> {
        Self::start(Blocks::new(input)?)
    }

    fn start(mut blocks: Blocks) -> Result<(Self, Metadata), ScapError> {
        let first = blocks.next()?.ok_or(ScapError::Malformed {
            offset: 0,
            what: "the file is empty",
        })?;
        section(&first)?;
        let metadata = metadata(&mut blocks)?;
        let reader = Self {
            blocks,
            converter: Converter::default(),
            new_capture: None,
        };
        Ok((reader, metadata))
    }

    /// Starts another capture in the same file, which replaces all previous state.
    fn start_next_capture(&mut self) -> Result<(), ScapError> {
        let metadata = metadata(&mut self.blocks)?;
        self.new_capture = Some(Arc::new(metadata));
        self.converter = Converter::default();
        Ok(())
    }

    /// Returns the next event in its current form; `None` at the end of the file.
    pub fn next_event(&mut self) -> Result<Option<CapturedEvent>, ScapError> {
        let mut event = CapturedEvent::default();
        Ok(self.read_event(&mut event)?.then_some(event))
    }

    /// Replaces `event` by the next one, and reuses its memory. Returns false at the end of the
    /// file.
    pub fn read_event(&mut self, event: &mut CapturedEvent) -> Result<bool, ScapError> {
        while let Some(block) = self.blocks.next()? {
            let layout = match content(block.kind) {
                Content::Events(layout) => layout,
                // A section header among the events begins another capture in the same file.
                Content::Section => {
                    section(&block)?;
                    self.start_next_capture()?;
                    continue;
                }
                Content::Machine
                | Content::Processes(_)
                | Content::Descriptors { .. }
                | Content::Interfaces { .. }
                | Content::Accounts { .. }
                | Content::Unknown => {
                    let what = "unexpected block between events";
                    return Err(ScapError::Malformed {
                        offset: block.offset,
                        what,
                    });
                }
            };

            // Events of an unknown type are skipped, and so are those that the converter only keeps
            // as a part of a later event.
            if event::read(&block, layout, event)? && self.converter.convert(event) {
                event.new_capture = self.new_capture.take();
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Reads the state of the host, up to the first event block.
fn metadata(blocks: &mut Blocks) -> Result<Metadata, ScapError> {
    let mut metadata = Metadata::default();
    while !matches!(blocks.next_kind()?.map(content), Some(Content::Events(_)))
        && let Some(block) = blocks.next()?
    {
        metadata.add(&block)?;
    }
    Ok(metadata)
}

impl Metadata {
    fn add(&mut self, block: &Block<'_>) -> Result<(), ScapError> {
        let cursor = Cursor::new(block.body, block.offset);
        match content(block.kind) {
            Content::Section => section(block)?,
            Content::Machine => self.machine = machine(cursor)?,
            Content::Processes(version) => self.processes.extend(processes(cursor, version)?),
            Content::Descriptors { sized } => self.descriptors.push(descriptors(cursor, sized)?),
            Content::Interfaces { sized } => self.interfaces.extend(interfaces(cursor, sized)?),
            Content::Accounts { sized } => {
                accounts(cursor, sized, &mut self.users, &mut self.groups)?
            }
            // Block types that were added later are skipped before the first event.
            Content::Events(_) | Content::Unknown => {}
        }
        Ok(())
    }
}

/// Checks the section block, with which each capture starts.
fn section(block: &Block<'_>) -> Result<(), ScapError> {
    let mut cursor = Cursor::new(block.body, block.offset);
    let malformed = |what| {
        Err(ScapError::Malformed {
            offset: block.offset,
            what,
        })
    };
    match cursor.u32() {
        Ok(SECTION_MAGIC) if block.kind == SECTION => {}
        Ok(SECTION_MAGIC_SWAPPED) if block.kind == SECTION => {
            return malformed("the file was written on a host with another byte order");
        }
        _ => return malformed("not a .scap file"),
    }
    if cursor.u16()? > MAJOR_VERSION_MAX {
        return Err(cursor.malformed("the format version is not supported"));
    }
    Ok(())
}

/// Returns what a block of this type contains. The numbers are those of the file format, and types
/// above 0x80000000 are from early versions. `sized` means that each entry starts with its length.
fn content(kind: u32) -> Content {
    let layout = |has_parameter_count, has_flags, allows_large_payload| {
        Content::Events(Layout {
            has_parameter_count,
            has_flags,
            allows_large_payload,
        })
    };
    match kind {
        SECTION => Content::Section,
        0x201 | 0x8002_abcd => Content::Machine,
        // The number is the version of the format of the process list.
        0x202 | 0x8000_abcd => Content::Processes(1),
        0x207 | 0x8013_abcd => Content::Processes(2),
        0x209 | 0x8014_abcd => Content::Processes(3),
        0x210 => Content::Processes(4),
        0x211 => Content::Processes(5),
        0x212 => Content::Processes(6),
        0x213 => Content::Processes(7),
        0x214 => Content::Processes(8),
        0x215 => Content::Processes(9),
        0x203 | 0x8001_abcd => Content::Descriptors { sized: false },
        0x218 => Content::Descriptors { sized: true },
        0x205 | 0x8011_abcd => Content::Interfaces { sized: false },
        0x219 => Content::Interfaces { sized: true },
        0x206 | 0x8012_abcd => Content::Accounts { sized: false },
        0x220 => Content::Accounts { sized: true },
        // The arguments say whether an event has a count of parameters, flags, and 32-bit lengths.
        0x204 | 0x8010_abcd => layout(false, false, false),
        0x208 => layout(false, true, false),
        0x216 => layout(true, false, false),
        0x217 => layout(true, true, false),
        0x221 => layout(true, false, true),
        0x222 => layout(true, true, true),
        _ => Content::Unknown,
    }
}
