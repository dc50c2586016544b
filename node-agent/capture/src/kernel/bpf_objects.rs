//! All BPF objects that the agent holds, as the kernel lists them, whichever module loaded them.

use std::collections::BTreeSet;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::str::FromStr;
use std::{fs, io};

/// The key in the `fdinfo` of a program for the number of its skipped runs.
const SKIPPED_RUNS: &str = "recursion_misses";

/// IDs of programs, maps and links.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BpfObjects {
    pub programs: BTreeSet<u32>,
    pub maps: BTreeSet<u32>,
    pub links: BTreeSet<u32>,
    /// Programs that a link attaches.
    pub attached: BTreeSet<u32>,
    /// Times that the kernel did not run a program, because it was already running on the same CPU.
    pub skipped_runs: u64,
}

impl BpfObjects {
    /// Reads the BPF objects behind the file descriptors of the agent.
    pub fn read() -> io::Result<Self> {
        let mut objects = Self::default();
        for entry in fs::read_dir("/proc/self/fd")? {
            let entry = entry?;
            // File descriptors can be closed while they are listed.
            let Ok(target) = fs::read_link(entry.path()) else {
                continue;
            };
            if !target.to_string_lossy().starts_with("anon_inode:bpf") {
                continue;
            }

            let info_path = format!("/proc/self/fdinfo/{}", entry.file_name().to_string_lossy());
            if let Ok(text) = fs::read_to_string(info_path) {
                objects.add(&text);
            }
        }
        Ok(objects)
    }

    /// Adds one object, given the text of its `fdinfo` file. The `fdinfo` of a link also contains
    /// the ID of the attached program.
    fn add(&mut self, text: &str) {
        let id = |key| fdinfo_number(text, key);
        if let Some(link) = id("link_id") {
            self.links.insert(link);
            // The link to a cgroup remains after another process has detached it.
            let is_detached = fdinfo_number(text, "cgroup_id") == Some(0_u64);
            self.attached.extend(id("prog_id").filter(|_| !is_detached));
        } else if let Some(map) = id("map_id") {
            self.maps.insert(map);
        } else {
            self.programs.extend(id("prog_id"));
            self.skipped_runs += fdinfo_number(text, SKIPPED_RUNS).unwrap_or(0);
        }
    }
}

/// Returns how often the kernel has skipped a program; 0 on kernels that do not count that.
pub(super) fn skipped_runs(program: BorrowedFd<'_>) -> u64 {
    let text = fs::read_to_string(format!("/proc/self/fdinfo/{}", program.as_raw_fd()));
    fdinfo_number(&text.unwrap_or_default(), SKIPPED_RUNS).unwrap_or(0)
}

/// Returns the number in the line `key: number` of an `fdinfo` file.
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
            attached: BTreeSet::from([3]),
            skipped_runs: 2,
        };
        assert_eq!(objects, expected);
    }
}
