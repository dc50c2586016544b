//! The kernel's view of all BPF objects that the agent holds, regardless of which module loaded
//! them.

use std::collections::BTreeSet;
use std::os::fd::{AsRawFd as _, BorrowedFd, RawFd};
use std::{fs, io};

use aya_obj::generated::{bpf_link_info, bpf_link_type, bpf_map_info, bpf_prog_info};

use crate::bpf_commands::object_info;

/// The IDs of the agent's programs, maps and links, and the total number of skipped program runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BpfObjects {
    pub programs: BTreeSet<u32>,
    pub maps: BTreeSet<u32>,
    pub links: BTreeSet<u32>,
    /// Programs attached through a link.
    pub attached_programs: BTreeSet<u32>,
    /// How many times the kernel skipped a program because it was already running on the same CPU.
    pub skipped_runs: u64,
}

impl BpfObjects {
    /// Lists the BPF objects behind the agent's file descriptors.
    pub fn read() -> io::Result<Self> {
        let mut objects = Self::default();
        let directory = fs::File::open("/proc/self/fd")?;
        for entry in fs::read_dir("/proc/self/fd")? {
            let name = entry?.file_name();
            // A file descriptor may be closed during iteration.
            let Ok(target) = rustix::fs::readlinkat(&directory, name.as_os_str(), Vec::new())
            else {
                continue;
            };
            // The name is `bpf-link` or `bpf_link`, depending on how the link was opened.
            let Some([_, kind @ ..]) = target.as_bytes().strip_prefix(b"anon_inode:bpf") else {
                continue;
            };
            let fd: RawFd = name.to_string_lossy().parse().map_err(io::Error::other)?;

            match objects.add(kind, fd) {
                Err(error) if is_stale_descriptor(&error) => {}
                result => result?,
            }
        }
        Ok(objects)
    }

    /// Adds an object by asking the kernel to describe it.
    fn add(&mut self, kind: &[u8], fd: RawFd) -> io::Result<()> {
        match kind {
            b"map" => {
                // SAFETY: the struct contains only integers.
                let map: bpf_map_info = unsafe { object_info(fd) }?;
                self.maps.insert(map.id);
            }
            b"prog" => {
                // SAFETY: the struct contains only integers.
                let program: bpf_prog_info = unsafe { object_info(fd) }?;
                self.programs.insert(program.id);
                self.skipped_runs += program.recursion_misses;
            }
            b"link" => {
                // SAFETY: the struct contains only integers.
                let link: bpf_link_info = unsafe { object_info(fd) }?;
                // SAFETY: the whole union is initialized.
                let cgroup_id = unsafe { link.__bindgen_anon_1.cgroup.cgroup_id };
                let is_detached =
                    link.type_ == bpf_link_type::BPF_LINK_TYPE_CGROUP as u32 && cgroup_id == 0;
                self.links.insert(link.id);
                if !is_detached {
                    self.attached_programs.insert(link.prog_id);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Returns whether a file descriptor was closed, or reused for something other than a BPF object.
fn is_stale_descriptor(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EBADFD | libc::EINVAL))
}

/// Returns how many times the kernel skipped `program`, or 0 if the kernel doesn't track this.
pub(super) fn skipped_runs(program: BorrowedFd<'_>) -> io::Result<u64> {
    // SAFETY: the struct contains only integers.
    let info: bpf_prog_info = unsafe { object_info(program.as_raw_fd()) }?;
    Ok(info.recursion_misses)
}

/// Returns the ID under which [`BpfObjects::links`] lists `link`.
pub(super) fn link_id(link: BorrowedFd<'_>) -> io::Result<u32> {
    // SAFETY: the struct contains only integers.
    let info: bpf_link_info = unsafe { object_info(link.as_raw_fd()) }?;
    Ok(info.id)
}
