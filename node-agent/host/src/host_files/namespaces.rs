//! Reads process namespaces from `/proc`.

use std::path::Path;

use super::host_proc;

/// Indexes into the array returned by [`namespaces`]. Kernel events use the same order.
pub const PID_NAMESPACE: usize = 0;
pub const MOUNT_NAMESPACE: usize = 1;
pub const NET_NAMESPACE: usize = 2;
pub const USER_NAMESPACE: usize = 3;

/// `PROC_USER_INIT_INO` from `linux/proc_ns.h`. A process can leave the host's user namespace but
/// can never reenter it.
pub const HOST_USER_NAMESPACE: u32 = 0xEFFF_FFFD;

/// Returns the inode numbers of a process's PID, mount, network and user namespaces, with 0 for any
/// that can't be read.
pub fn namespaces(pid: u32) -> [u32; 4] {
    ["pid", "mnt", "net", "user"].map(|name| namespace(pid, name))
}

pub fn mount_namespace(pid: u32) -> u32 {
    namespace(pid, "mnt")
}

fn namespace(pid: u32, name: &str) -> u32 {
    let link = host_proc().join(format!("{pid}/ns/{name}"));
    let target = std::fs::read_link(link).unwrap_or_default();
    parse_inode(&target).unwrap_or(0)
}

/// Returns the host's namespaces, as read from init. The agent can't read init's namespaces if init
/// has more capabilities. In that case, it falls back to kthreadd, which is in the same namespaces.
pub fn host_namespaces() -> [u32; 4] {
    const INIT_AND_KTHREADD: [u32; 2] = [1, 2];
    INIT_AND_KTHREADD
        .into_iter()
        .map(namespaces)
        .find(|inodes| inodes[PID_NAMESPACE] != 0)
        .unwrap_or_default()
}

/// Parses a link such as `pid:[4026531836]`.
fn parse_inode(link: &Path) -> Option<u32> {
    let (_, rest) = link.to_str()?.split_once(":[")?;
    rest.strip_suffix(']')?.parse().ok()
}
