//! Tunes the agent's memory usage.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, setrlimit};
use procfs::process::{MMPermissions, MMapPath, Process};
use procfs::{Current as _, Meminfo};

/// The maximum size of a BPF ring buffer record. Records are built in a per-CPU map, and this is
/// the kernel's limit for per-CPU map values.
const RECORD_BYTES_MAX: usize = 32 * 1024;

/// Pins the allocator's thresholds to reduce peak memory usage at startup.
///
/// By default, glibc uses `mmap` for large allocations, but switches to the heap after the first
/// one is freed. That matters because aya parses the kernel's BTF twice: on the second pass, every
/// vector reallocation would leave a hole in the heap, 5 to 12 MB in total.
///
/// `M_TRIM_THRESHOLD` must stay low. `malloc_trim` doesn't shrink the end of a thread's arena, so
/// each arena could keep that much free memory forever.
pub fn configure_allocator() {
    #[cfg(target_env = "gnu")]
    // SAFETY: This only sets a threshold, and disables the dynamic adjustment of all thresholds.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 2 << 20);
    }
}

/// Returns free memory to the operating system. Loading rules and BTF temporarily needs about 10
/// MB, which the allocator would otherwise keep.
pub fn trim_heap() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` may be called at any time; it releases only unused pages.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Calls [`trim_heap`] at the given interval. Otherwise, every thread's arena would stay as large as
/// the largest journal search or burst of events that it has handled.
pub async fn trim_heap_every(interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        trim_heap();
    }
}

/// Drops the agent's code and constants from resident memory, since most are only used at startup.
/// Pages that are needed again are faulted back in from the page cache.
///
/// This is a no-op in debug builds, where it would remove breakpoints.
pub fn release_startup_code() {
    if !cfg!(debug_assertions) {
        let constants = constant_ranges().unwrap_or_default();
        release_pages(|line| {
            let range = parse_range(line.split_once(' ')?.0)?;
            executable_range(line).or_else(|| constants.contains(&range).then_some(range))
        });
    }
}

/// Returns the executable's read-only mappings that are identical to the file. They hold constants,
/// including the BPF objects, and the relocation table. Relocated data is also read-only, but
/// dropping it would undo the relocations.
fn constant_ranges() -> Option<Vec<Range<usize>>> {
    let process = Process::myself().ok()?;
    let executable = MMapPath::Path(process.exe().ok()?);

    let mut ranges = Vec::new();
    for mapping in process.smaps().ok()? {
        let is_zero = |key: &str| mapping.extension.map.get(key) == Some(&0);
        if mapping.pathname == executable
            && mapping.perms == MMPermissions::READ | MMPermissions::PRIVATE
            && is_zero("Anonymous")
            && is_zero("Swap")
        {
            let (start, end) = mapping.address;
            ranges.push(usize::try_from(start).ok()?..usize::try_from(end).ok()?);
        }
    }
    Some(ranges)
}

/// Returns the address range of a `/proc/self/maps` line if it's a file-backed executable mapping.
fn executable_range(line: &str) -> Option<Range<usize>> {
    let (range, rest) = line.split_once(" r-xp ")?;
    if rest.contains('/') {
        parse_range(range)
    } else {
        None
    }
}

/// Lifts the locked memory limit, which BPF maps count against on Linux 5.10 and earlier.
pub fn raise_locked_memory_limit() {
    if let Err(error) = setrlimit(Resource::RLIMIT_MEMLOCK, RLIM_INFINITY, RLIM_INFINITY) {
        tracing::debug!(%error, "failed to raise the locked memory limit (RLIMIT_MEMLOCK)");
    }
}

/// Locks memory if it could be swapped out, because the TLS library leaves copies of keys on the
/// heap and on stacks.
///
/// Skipped if there's no swap, because locked memory can't be returned to the OS once freed. Also
/// skipped if `RLIMIT_MEMLOCK` is finite, because allocations would fail at the limit.
pub fn prevent_swapping() {
    if Meminfo::current().is_ok_and(|memory| memory.swap_total == 0) || cgroup_forbids_swapping() {
        return;
    }
    if !getrlimit(Resource::RLIMIT_MEMLOCK).is_ok_and(|(limit, _)| limit == RLIM_INFINITY) {
        return tracing::info!("not locking memory because RLIMIT_MEMLOCK is not unlimited");
    }
    // SAFETY: `mlockall` doesn't modify memory contents.
    let result =
        unsafe { libc::mlockall(libc::MCL_CURRENT | libc::MCL_FUTURE | libc::MCL_ONFAULT) };
    if let Err(error) = Errno::result(result) {
        tracing::warn!(%error, "failed to lock memory; TLS keys may be written to swap");
    }
}

/// Returns whether the agent's cgroup or an ancestor has a swap limit of 0. Both the agent's
/// systemd unit and Kubernetes set this limit.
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

/// Reduces the reported RSS by unmapping most of each BPF ring buffer's second copy.
///
/// The kernel maps a ring buffer twice, back to back, so that records that wrap around are
/// contiguous. Both copies count toward the RSS.
///
/// Must be called before the ring buffers are handed to the capture thread, which could drop them
/// concurrently.
pub fn unmap_ring_copies() {
    let Ok(page_bytes) = usize::try_from(procfs::page_size()) else {
        return;
    };
    release_pages(|line| unused_range(line, page_bytes));
}

/// Releases the pages that `select` returns for each line of `/proc/self/maps`.
fn release_pages(select: impl Fn(&str) -> Option<Range<usize>>) {
    let mappings = fs::read_to_string("/proc/self/maps").unwrap_or_default();
    for pages in mappings.lines().filter_map(select) {
        // SAFETY: The mapping remains valid. Its pages are either unmodified file contents or
        // never read.
        unsafe {
            libc::madvise(
                pages.start as *mut libc::c_void,
                pages.len(),
                libc::MADV_DONTNEED,
            )
        };
    }
}

fn parse_range(text: &str) -> Option<Range<usize>> {
    let (start, end) = text.split_once('-')?;
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}

/// If a `/proc/self/maps` line describes a ring buffer, returns the range that is never read. The
/// mapping consists of one page for the producer position, followed by two copies of the data.
fn unused_range(line: &str, page_bytes: usize) -> Option<Range<usize>> {
    let mapping = line.strip_suffix("anon_inode:bpf-map")?;
    let (range, _) = mapping.split_once(&format!(" r--s {page_bytes:08x} "))?;
    let mapping = parse_range(range)?;

    // A record that wraps around reaches at most this far into the second copy.
    let overhang = RECORD_BYTES_MAX.max(page_bytes);
    let data = mapping.start + page_bytes..mapping.end;
    let unused = data.start + data.len() / 2 + overhang..data.end;
    (data.len().is_power_of_two() && !unused.is_empty()).then_some(unused)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_env = "gnu")]
    #[tokio::test]
    async fn memory_freed_by_other_threads_is_returned() {
        // Small enough to come from the thread's arena.
        const BLOCK_BYTES: usize = 64 << 10;

        fn is_resident(address: usize) -> bool {
            let page_bytes = usize::try_from(procfs::page_size()).unwrap();
            let page = (address - address % page_bytes) as *mut libc::c_void;
            let mut flags = 0;
            // SAFETY: The kernel writes one byte per page, and doesn't access the page itself.
            unsafe { libc::mincore(page, 1, &raw mut flags) == 0 && flags & 1 == 1 }
        }

        configure_allocator();
        tokio::spawn(trim_heap_every(Duration::from_millis(1)));

        // The block that stays allocated leaves a hole below it, and the end of the arena above it.
        let (addresses, _kept) = std::thread::spawn(|| {
            let mut blocks: [_; 256] = std::array::from_fn(|_| vec![1_u8; BLOCK_BYTES]);
            let middle = |block: &Vec<u8>| block.as_ptr().addr() + BLOCK_BYTES / 2;
            let addresses = blocks.each_ref().map(middle);
            assert!(addresses.iter().copied().all(is_resident));
            (addresses, std::mem::take(&mut blocks[128]))
        })
        .join()
        .unwrap();

        let resident = || addresses.iter().filter(|&&at| is_resident(at)).count();
        let trimmed = tokio::time::timeout(Duration::from_secs(10), async {
            while resident() > 32 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });
        assert!(trimmed.await.is_ok(), "{} blocks are resident", resident());
    }

    #[test]
    fn constants_exclude_relocated_data() {
        static POINTER: &str = "constant";

        let ranges = constant_ranges().unwrap();
        let is_constant = |address: usize| ranges.iter().any(|range| range.contains(&address));
        assert!(!is_constant((&raw const POINTER).addr()));
        // On arm64, the linker may put constants in the same mapping as the code.
        if cfg!(target_arch = "x86_64") {
            assert!(is_constant(POINTER.as_ptr().addr()));
        }
    }

    #[test]
    fn only_the_second_copy_of_a_ring_buffer_is_unused() {
        let unused =
            |mapping, name| unused_range(&format!("{mapping} 00:0f 1049     {name}"), 4096);
        assert_eq!(
            unused("100000-301000 r--s 00001000", "anon_inode:bpf-map"),
            Some(0x20_9000..0x30_1000)
        );
        assert_eq!(
            unused("100000-101000 rw-s 00000000", "anon_inode:bpf-map"),
            None
        );
        assert_eq!(
            unused(
                "100000-301000 r--s 00001000",
                "/usr/lib/locale/locale-archive"
            ),
            None
        );
        let with_large_pages = unused_range(
            "100000-310000 r--s 00010000 00:0f 1049 anon_inode:bpf-map",
            0x1_0000,
        );
        assert_eq!(with_large_pages, Some(0x22_0000..0x31_0000));
    }
}
