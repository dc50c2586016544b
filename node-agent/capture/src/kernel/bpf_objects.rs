//! The kernel's view of all BPF objects that the agent holds, regardless of which module loaded
//! them.

use std::collections::BTreeSet;
use std::os::fd::{AsRawFd as _, BorrowedFd, RawFd};
use std::str::FromStr;
use std::{fs, io};

use aya_obj::generated::{bpf_link_info, bpf_link_type, bpf_map_info, bpf_prog_info};

use crate::bpf_commands::object_info;

/// The `fdinfo` key for a program's skipped run count.
const SKIPPED_RUNS_KEY: &str = "recursion_misses";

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

            // `fdinfo` is much slower, but it works for every link type.
            if objects.query(kind, fd).is_err()
                && let Ok(text) = fs::read_to_string(format!("/proc/self/fdinfo/{fd}"))
            {
                objects.add(&text);
            }
        }
        Ok(objects)
    }

    /// Adds an object by asking the kernel to describe it.
    fn query(&mut self, kind: &[u8], fd: RawFd) -> io::Result<()> {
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
            _ => return Err(io::ErrorKind::Unsupported.into()),
        }
        Ok(())
    }

    /// Adds the object described by an `fdinfo` file. A link's `fdinfo` also contains the attached
    /// program's ID.
    fn add(&mut self, text: &str) {
        let id = |key| fdinfo_number(text, key);
        if let Some(link) = id("link_id") {
            self.links.insert(link);
            // A cgroup link still exists after another process detaches it.
            let is_detached = fdinfo_number(text, "cgroup_id") == Some(0_u64);
            self.attached_programs
                .extend(id("prog_id").filter(|_| !is_detached));
        } else if let Some(map) = id("map_id") {
            self.maps.insert(map);
        } else {
            self.programs.extend(id("prog_id"));
            self.skipped_runs += fdinfo_number(text, SKIPPED_RUNS_KEY).unwrap_or(0);
        }
    }
}

/// Returns how many times the kernel skipped `program`, or 0 if the kernel doesn't track this.
pub(super) fn skipped_runs(program: BorrowedFd<'_>) -> u64 {
    // SAFETY: the struct contains only integers.
    let info = unsafe { object_info::<bpf_prog_info>(program.as_raw_fd()) };
    info.map_or(0, |info| info.recursion_misses)
}

/// Returns the ID under which [`BpfObjects::links`] lists `link`.
pub(super) fn link_id(link: BorrowedFd<'_>) -> io::Result<u32> {
    let text = fs::read_to_string(format!("/proc/self/fdinfo/{}", link.as_raw_fd()))?;
    fdinfo_number(&text, "link_id").ok_or_else(|| io::Error::other("not a BPF link"))
}

/// Parses the `key: number` line in an `fdinfo` file.
fn fdinfo_number<N: FromStr>(text: &str, key: &str) -> Option<N> {
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(key)?.strip_prefix(':'))?;
    value.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fdinfo_identifies_programs_maps_and_links() {
        let mut objects = BpfObjects::default();
        objects
            .add("pos:\t0\nlink_type:\traw_tracepoint\nlink_id:\t7\nprog_tag:\taa\nprog_id:\t3\ntp_name:\tsys_exit\n");
        objects.add(
            "pos:\t0\nprog_type:\t26\nprog_jited:\t1\nprog_tag:\t0011223344556677\nprog_id:\t3\n",
        );
        objects.add(
            "pos:\t0\nprog_type:\t26\nprog_jited:\t1\nprog_tag:\t0011223344556677\nprog_id:\t4\nrecursion_misses:\t2\n",
        );
        objects.add("pos:\t0\nmap_type:\t2\nmap_id:\t12\nfrozen:\t0\n");
        let expected = BpfObjects {
            programs: BTreeSet::from([3, 4]),
            maps: BTreeSet::from([12]),
            links: BTreeSet::from([7]),
            attached_programs: BTreeSet::from([3]),
            skipped_runs: 2,
        };
        assert_eq!(objects, expected);
    }
}
