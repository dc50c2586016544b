//! Process lists in `.scap` files. A process list has one entry per thread.

use super::ScapError;
use super::cursor::Cursor;
use super::host::{ENTRY_BYTES_MIN, read_prefixed_entry};

/// The maximum size of an entry's tail (everything after the `root` field) in older files, which
/// don't store the PID namespace start time.
const OLD_TAIL_BYTES_MAX: usize = 29;

/// A thread at the start of the capture.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessEntry {
    /// Thread ID.
    pub tid: i64,
    pub pid: i64,
    /// Parent process ID.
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
    /// The value of `argv[0]`.
    pub exe: Vec<u8>,
    /// Executable path.
    pub exe_path: Vec<u8>,
    /// Arguments after `argv[0]`, NUL-separated.
    pub arguments: Vec<u8>,
    pub cwd: Vec<u8>,
    /// Environment variables, NUL-separated.
    pub environment: Vec<u8>,
    /// Cgroups as `subsystem=path`, NUL-separated.
    pub cgroups: Vec<u8>,
    pub root: Vec<u8>,
    /// Open file limit.
    pub fd_limit: i64,
    /// The thread's `clone` flags, in Falco's encoding.
    pub flags: u32,
    /// Effective user ID.
    pub uid: u32,
    /// Effective group ID.
    pub gid: u32,
    /// Memory in KiB: virtual, resident, swapped.
    pub memory_kib: [u32; 3],
    /// Page faults: major, minor.
    pub page_faults: [u64; 2],
    /// Start time of the PID namespace's init process.
    pub pid_namespace_started_ns: u64,
    /// Controlling terminal.
    pub tty: u32,
    /// Audit user ID.
    pub login_uid: u32,
    /// Whether the user had write permission for the executable.
    pub exe_writable: bool,
    /// Capabilities: inheritable, permitted, effective.
    pub capabilities: [u64; 3],
    /// Whether the executable was in the upper layer of an overlay filesystem.
    pub exe_upper_layer: bool,
    /// Whether the executable was in a lower layer of an overlay filesystem.
    pub exe_lower_layer: bool,
    /// Whether the executable was a memfd.
    pub exe_from_memfd: bool,
    /// The executable's inode number, ctime and mtime.
    pub exe_inode: [u64; 3],
}

/// Reads a process list. Supports format versions 1 through 9.
pub(super) fn read_processes(
    mut cursor: Cursor<'_>,
    version: u8,
) -> Result<Vec<ProcessEntry>, ScapError> {
    let mut entries = Vec::new();
    while cursor.remaining() >= ENTRY_BYTES_MIN {
        if version >= 9 {
            let mut entry = read_prefixed_entry(&mut cursor)?;
            let mut process = read_process(&mut entry, version)?;
            read_tail(&mut entry, &mut process)?;
            entries.push(process);
        } else {
            entries.push(read_process(&mut cursor, version)?);
        }
    }
    Ok(entries)
}

/// Reads the fields defined by format versions 1 through 8. Fields missing from `version` get
/// defaults, as do the newer fields that `read_tail` fills in.
fn read_process(entry: &mut Cursor<'_>, version: u8) -> Result<ProcessEntry, ScapError> {
    let bytes = |entry: &mut Cursor<'_>| entry.read_length_prefixed().map(<[u8]>::to_vec);
    let since_version = |first: u8| version >= first;

    let tid = entry.i64()?;
    let pid = entry.i64()?;
    let ptid = entry.i64()?;
    let sid = if since_version(6) { entry.i64()? } else { -1 };
    let vpgid = if since_version(8) { entry.i64()? } else { -1 };

    let comm = bytes(entry)?;
    let exe = bytes(entry)?;
    let exe_path = if since_version(7) {
        bytes(entry)?
    } else {
        Vec::new()
    };
    let arguments = bytes(entry)?;
    let cwd = bytes(entry)?;

    let fd_limit = entry.i64()?;
    let flags = entry.u32()?;
    let uid = entry.u32()?;
    let gid = entry.u32()?;

    let mut memory_kib = [0; 3];
    let mut page_faults = [0; 2];
    if since_version(2) {
        memory_kib = [entry.u32()?, entry.u32()?, entry.u32()?];
        page_faults = [entry.u64()?, entry.u64()?];
    }

    let environment = if since_version(3) {
        bytes(entry)?
    } else {
        Vec::new()
    };
    let mut vtid = -1;
    let mut vpid = -1;
    let mut cgroups = Vec::new();
    if since_version(4) {
        vtid = entry.i64()?;
        vpid = entry.i64()?;
        cgroups = bytes(entry)?;
    }
    let root = if since_version(5) {
        bytes(entry)?
    } else {
        Vec::new()
    };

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

/// Reads the fields added after format version 8, if they're present.
fn read_tail(entry: &mut Cursor<'_>, process: &mut ProcessEntry) -> Result<(), ScapError> {
    // A later release inserted the PID namespace start time and TTY ahead of the other tail fields,
    // without changing the format version. Only the entry's length shows whether they're present.
    if entry.remaining() > OLD_TAIL_BYTES_MAX {
        process.pid_namespace_started_ns = entry.u64()?;
        process.tty = entry.u32()?;
    }
    if entry.remaining() >= 4 {
        process.login_uid = entry.u32()?;
    }

    // Fields past the end of the entry default to `false` or 0.
    let flag = |entry: &mut Cursor<'_>| Ok(entry.remaining() >= 1 && entry.u8()? != 0);
    let number = |entry: &mut Cursor<'_>| {
        if entry.remaining() >= 8 {
            entry.u64()
        } else {
            Ok(0)
        }
    };

    process.exe_writable = flag(entry)?;
    process.capabilities = [number(entry)?, number(entry)?, number(entry)?];
    process.exe_upper_layer = flag(entry)?;
    process.exe_inode = [number(entry)?, number(entry)?, number(entry)?];
    process.exe_from_memfd = flag(entry)?;
    process.exe_lower_layer = flag(entry)?;
    if entry.remaining() >= 8 {
        process.pgid = entry.i64()?;
    }
    Ok(())
}
