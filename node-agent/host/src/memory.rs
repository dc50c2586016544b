//! Memory management of the agent.

use std::fs;
use std::ops::Range;
use std::path::Path;

use nix::errno::Errno;
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, setrlimit};
use procfs::process::Process;
use procfs::{Current as _, Meminfo};

/// The largest record in a ring buffer. A record is built in a per-CPU map, whose values the kernel
/// limits to this size.
const RECORD_BYTES_MAX: usize = 32 * 1024;

/// Sets fixed thresholds for the allocator, to lower the peak of the memory during the start.
///
/// By default, glibc serves large blocks from the heap as soon as one large block has been freed.
/// aya parses the BTF of the kernel twice. The second time, each growth of its vectors would then
/// leave a hole in the heap, 5 to 12 MB in all.
pub fn configure_allocator() {
    #[cfg(target_env = "gnu")]
    // SAFETY: the calls only set thresholds. Setting either one ends their automatic adjustment.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 2 << 20);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 32 << 20);
    }
}

/// Returns free memory to the operating system. Loading rules and BTF temporarily needs about 10
/// MB, which the allocator would otherwise keep.
pub fn release_free() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` may be called at any time; it releases only unused pages.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Removes the code of the agent from the resident memory, because most of it runs only during the
/// start. The code stays in the page cache, from which the kernel maps what is used again.
///
/// Does nothing in debug builds, where it would remove breakpoints.
pub fn release_startup_code() {
    if !cfg!(debug_assertions) {
        unmap(executable_part);
    }
}

/// Returns the addresses of a line of /proc/self/maps, if the line maps the code of a file.
fn executable_part(line: &str) -> Option<Range<usize>> {
    let (range, rest) = line.split_once(" r-xp ")?;
    if rest.contains('/') {
        addresses(range)
    } else {
        None
    }
}

/// Removes the limit of locked memory. Up to kernel 5.10, BPF maps count against this limit.
pub fn raise_locked_memory_limit() {
    if let Err(error) = setrlimit(Resource::RLIMIT_MEMLOCK, RLIM_INFINITY, RLIM_INFINITY) {
        tracing::debug!(%error, "failed to raise the limit of locked memory (RLIMIT_MEMLOCK)");
    }
}

/// Locks the memory if it could be swapped, because the TLS library leaves copies of keys on the
/// heap and on stacks.
///
/// Without swap space the memory is not locked, because locked memory that is free cannot be
/// returned. Nor is it locked under `RLIMIT_MEMLOCK`, because allocations would fail at the limit.
pub fn prevent_swapping() {
    if Meminfo::current().is_ok_and(|memory| memory.swap_total == 0) || cgroup_forbids_swapping() {
        return;
    }
    if !getrlimit(Resource::RLIMIT_MEMLOCK).is_ok_and(|(limit, _)| limit == RLIM_INFINITY) {
        return tracing::info!("memory is not locked, because RLIMIT_MEMLOCK is limited");
    }
    // SAFETY: the call does not change the content of memory.
    let result =
        unsafe { libc::mlockall(libc::MCL_CURRENT | libc::MCL_FUTURE | libc::MCL_ONFAULT) };
    if let Err(error) = Errno::result(result) {
        tracing::warn!(%error, "failed to lock the memory, TLS keys can be written to swap space");
    }
}

/// Returns whether the cgroup of the agent or one of its ancestors has a swap limit of 0, as the
/// systemd unit and Kubernetes set it.
fn cgroup_forbids_swapping() -> bool {
    let Ok(cgroups) = Process::myself().and_then(|agent| agent.cgroups()) else {
        return false;
    };
    let forbids = |path: &Path| {
        fs::read(format!("/sys/fs/cgroup{}/memory.swap.max", path.display()))
            .is_ok_and(|limit| limit == b"0\n")
    };
    cgroups
        .0
        .iter()
        .filter(|cgroup| cgroup.hierarchy == 0)
        .any(|cgroup| Path::new(&cgroup.pathname).ancestors().any(forbids))
}

/// Lowers the reported resident memory by unmapping most of the second copy of each ring buffer.
/// The kernel maps a ring buffer twice in a row, so that a record that wraps around can be read in
/// one piece, and counts both copies. Must be called before capture moves to another thread, which
/// could drop the ring buffers meanwhile.
pub fn unmap_ring_copies() {
    let Ok(page_bytes) = usize::try_from(procfs::page_size()) else {
        return;
    };
    unmap(|line| unused_part(line, page_bytes));
}

/// Removes the pages that `select` returns for the lines of /proc/self/maps.
fn unmap(select: impl Fn(&str) -> Option<Range<usize>>) {
    let mappings = fs::read_to_string("/proc/self/maps").unwrap_or_default();
    for pages in mappings.lines().filter_map(select) {
        // SAFETY: the mapping remains. Its pages are unmodified code of a file, or never read.
        unsafe {
            libc::madvise(
                pages.start as *mut libc::c_void,
                pages.len(),
                libc::MADV_DONTNEED,
            )
        };
    }
}

fn addresses(text: &str) -> Option<Range<usize>> {
    let (start, end) = text.split_once('-')?;
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}

/// If a line of /proc/self/maps describes a ring buffer, returns the part that is never read. Such
/// a mapping consists of one page with the position of the writer, and two copies of the data.
fn unused_part(line: &str, page_bytes: usize) -> Option<Range<usize>> {
    let mapping = line.strip_suffix("anon_inode:bpf-map")?;
    let (range, _) = mapping.split_once(&format!(" r--s {page_bytes:08x} "))?;
    let mapping = addresses(range)?;

    // A record that wraps around reaches at most this far into the second copy.
    let overhang = RECORD_BYTES_MAX.max(page_bytes);
    let data = mapping.start + page_bytes..mapping.end;
    let unused = data.start + data.len() / 2 + overhang..data.end;
    (data.len().is_power_of_two() && !unused.is_empty()).then_some(unused)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_second_copy_of_a_ring_buffer_is_unused() {
        let of = |mapping, name| unused_part(&format!("{mapping} 00:0f 1049     {name}"), 4096);
        assert_eq!(
            of("100000-301000 r--s 00001000", "anon_inode:bpf-map"),
            Some(0x20_9000..0x30_1000)
        );
        assert_eq!(
            of("100000-101000 rw-s 00000000", "anon_inode:bpf-map"),
            None
        );
        assert_eq!(
            of(
                "100000-301000 r--s 00001000",
                "/usr/lib/locale/locale-archive"
            ),
            None
        );
        let with_large_pages = unused_part(
            "100000-310000 r--s 00010000 00:0f 1049 anon_inode:bpf-map",
            0x1_0000,
        );
        assert_eq!(with_large_pages, Some(0x22_0000..0x31_0000));
    }
}
