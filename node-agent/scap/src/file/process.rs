//! Process lists of a `.scap` file.

use super::ScapError;
use super::cursor::Cursor;
use super::host::{ENTRY_BYTES_MIN, sized_entry};

/// Maximum number of bytes after `root` in files without the start time of the PID namespace.
const OLD_TAIL_BYTES: usize = 29;

/// A thread at the start of the capture.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessEntry {
    /// Thread ID.
    pub tid: i64,
    pub pid: i64,
    /// Process ID of the parent.
    pub ptid: i64,
    /// Session ID; -1 if it was not recorded.
    pub sid: i64,
    /// Process group ID in its PID namespace; -1 if it was not recorded.
    pub vpgid: i64,
    /// Process group ID; -1 if it was not recorded.
    pub pgid: i64,
    /// Thread ID in its PID namespace; -1 if it was not recorded.
    pub vtid: i64,
    /// Process ID in its PID namespace; -1 if it was not recorded.
    pub vpid: i64,
    /// Command name.
    pub comm: Vec<u8>,
    /// First argument.
    pub exe: Vec<u8>,
    /// Path of the executable.
    pub exe_path: Vec<u8>,
    /// Further arguments, separated by zero bytes.
    pub arguments: Vec<u8>,
    pub cwd: Vec<u8>,
    /// Environment variables, separated by zero bytes.
    pub environment: Vec<u8>,
    /// Cgroups as `subsystem=path`, separated by zero bytes.
    pub cgroups: Vec<u8>,
    pub root: Vec<u8>,
    /// Limit of open files.
    pub fd_limit: i64,
    /// Flags of the `clone` that created it, in Falco's encoding.
    pub flags: u32,
    /// Effective user ID.
    pub uid: u32,
    /// Effective group ID.
    pub gid: u32,
    /// Memory in KiB: size, resident, swapped.
    pub memory_kib: [u32; 3],
    /// Page faults: major, minor.
    pub page_faults: [u64; 2],
    /// Start time of the init process of its PID namespace.
    pub pid_namespace_started_ns: u64,
    /// Controlling terminal.
    pub tty: u32,
    /// Audit user ID.
    pub login_uid: u32,
    /// The user had write permission for the executable.
    pub exe_writable: bool,
    /// Capabilities: inheritable, permitted, effective.
    pub capabilities: [u64; 3],
    /// The executable was in the upper layer of an overlay.
    pub exe_upper_layer: bool,
    /// The executable was in a lower layer of an overlay.
    pub exe_lower_layer: bool,
    /// The executable was a memfd.
    pub exe_from_memfd: bool,
    /// Inode number, change time and modification time of the executable.
    pub exe_inode: [u64; 3],
}

/// Reads a process list with format version 1 to 9.
pub(super) fn processes(
    mut cursor: Cursor<'_>,
    version: u8,
) -> Result<Vec<ProcessEntry>, ScapError> {
    let mut found = Vec::new();
    while cursor.left() >= ENTRY_BYTES_MIN {
        if version >= 9 {
            let mut entry = sized_entry(&mut cursor)?;
            let mut process = process(&mut entry, version)?;
            tail(&mut entry, &mut process)?;
            found.push(process);
        } else {
            found.push(process(&mut cursor, version)?);
        }
    }
    Ok(found)
}

/// Reads the fields of format versions 1 to 8, in their order in the file. Fields that `version`
/// does not have get a default. So do the fields that were added later, which `tail` reads.
fn process(entry: &mut Cursor<'_>, version: u8) -> Result<ProcessEntry, ScapError> {
    let bytes = |entry: &mut Cursor<'_>| entry.counted().map(<[u8]>::to_vec);
    let since = |first: u8| version >= first;

    let tid = entry.i64()?;
    let pid = entry.i64()?;
    let ptid = entry.i64()?;
    let sid = if since(6) { entry.i64()? } else { -1 };
    let vpgid = if since(8) { entry.i64()? } else { -1 };

    let comm = bytes(entry)?;
    let exe = bytes(entry)?;
    let exe_path = if since(7) { bytes(entry)? } else { Vec::new() };
    let arguments = bytes(entry)?;
    let cwd = bytes(entry)?;

    let fd_limit = entry.i64()?;
    let flags = entry.u32()?;
    let uid = entry.u32()?;
    let gid = entry.u32()?;

    let mut memory_kib = [0; 3];
    let mut page_faults = [0; 2];
    if since(2) {
        memory_kib = [entry.u32()?, entry.u32()?, entry.u32()?];
        page_faults = [entry.u64()?, entry.u64()?];
    }

    let environment = if since(3) { bytes(entry)? } else { Vec::new() };
    let mut vtid = -1;
    let mut vpid = -1;
    let mut cgroups = Vec::new();
    if since(4) {
        vtid = entry.i64()?;
        vpid = entry.i64()?;
        cgroups = bytes(entry)?;
    }
    let root = if since(5) { bytes(entry)? } else { Vec::new() };

    Ok(ProcessEntry {
        tid,
        pid,
        ptid,
        sid,
        vpgid,
        pgid: -1,
        vtid,
        vpid,
        comm,
        exe,
        exe_path,
        arguments,
        cwd,
        environment,
        cgroups,
        root,
        fd_limit,
        flags,
        uid,
        gid,
        memory_kib,
        page_faults,
        pid_namespace_started_ns: 0,
        tty: 0,
        login_uid: u32::MAX,
        exe_writable: false,
        capabilities: [0; 3],
        exe_upper_layer: false,
        exe_lower_layer: false,
        exe_from_memfd: false,
        exe_inode: [0; 3],
    })
}

/// Reads the fields that were added after format version 8, as far as the entry contains them.
fn tail(entry: &mut Cursor<'_>, process: &mut ProcessEntry) -> Result<(), ScapError> {
    // The start time of the PID namespace and the terminal were inserted before the other fields,
    // so only the length of the entry tells whether they are present.
    if entry.left() > OLD_TAIL_BYTES {
        process.pid_namespace_started_ns = entry.u64()?;
        process.tty = entry.u32()?;
    }
    if entry.left() >= 4 {
        process.login_uid = entry.u32()?;
    }

    // A flag or a number after the end of the entry is false or 0.
    let flag = |entry: &mut Cursor<'_>| Ok(entry.left() >= 1 && entry.u8()? != 0);
    let number = |entry: &mut Cursor<'_>| {
        if entry.left() >= 8 {
            entry.u64()
        } else {
            Ok(0)
        }
    };

    // The capabilities are the inheritable, permitted and effective sets. `exe_inode` is the
    // inode's number, its change time and its modification time.
    process.exe_writable = flag(entry)?;
    process.capabilities = [number(entry)?, number(entry)?, number(entry)?];
    process.exe_upper_layer = flag(entry)?;
    process.exe_inode = [number(entry)?, number(entry)?, number(entry)?];
    process.exe_from_memfd = flag(entry)?;
    process.exe_lower_layer = flag(entry)?;
    if entry.left() >= 8 {
        process.pgid = entry.i64()?;
    }
    Ok(())
}
