//! Simulated random numbers for all callers of the kernel's generator: hash maps, random
//! generators, runtimes.

use std::sync::atomic::{AtomicPtr, AtomicU64, Ordering};

use libc::{c_long, c_uint, c_void, size_t, ssize_t};

/// State of the generator; 0 without simulation.
static STATE: AtomicU64 = AtomicU64::new(0);

/// Increment of SplitMix64 (Steele, Lea, Flood: Fast Splittable Pseudorandom Number Generators).
const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

pub(super) fn begin(seed: u64) {
    STATE.store(mix(seed) | 1, Ordering::Relaxed);
}

fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

/// Returns random bytes.
///
/// # Safety
///
/// As in the C library: `buffer` has room for `length` bytes.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn getrandom(
    buffer: *mut c_void,
    length: size_t,
    flags: c_uint,
) -> ssize_t {
    if STATE.load(Ordering::Relaxed) == 0 {
        // SAFETY: this call has the same requirements as ours, which the caller fulfils.
        let result = unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) };
        return ssize_t::try_from(result).unwrap_or(-1);
    }

    if length == 0 {
        return 0;
    }
    // SAFETY: the buffer has this length, and bytes have no alignment.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) };
    for chunk in bytes.chunks_mut(8) {
        let number = mix(STATE.fetch_add(STEP, Ordering::Relaxed)).to_le_bytes();
        chunk.copy_from_slice(&number[..chunk.len()]);
    }
    ssize_t::try_from(length).expect("no buffer is larger than half of the address space")
}

/// Makes a system call. It is replaced because older random crates call `getrandom` through it.
///
/// # Safety
///
/// As in the C library.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn syscall(
    number: c_long,
    first: usize,
    second: usize,
    third: usize,
    fourth: usize,
    fifth: usize,
    sixth: usize,
) -> c_long {
    if number == libc::SYS_getrandom && STATE.load(Ordering::Relaxed) != 0 {
        // SAFETY: `first` is the buffer of that call and `second` its length.
        return unsafe { getrandom(first as *mut c_void, second, 0) } as c_long;
    }
    // SAFETY: `next` returns the function of the C library, which has the same calling convention.
    unsafe { next()(number, first, second, third, fourth, fifth, sixth) }
}

type Syscall = unsafe extern "C" fn(c_long, usize, usize, usize, usize, usize, usize) -> c_long;

/// Returns the function replaced by [`syscall`].
fn next() -> Syscall {
    static NEXT: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());
    let mut found = NEXT.load(Ordering::Relaxed);
    if found.is_null() {
        // SAFETY: the name is null-terminated.
        found = unsafe { libc::dlsym(libc::RTLD_NEXT, c"syscall".as_ptr()) };
        assert!(!found.is_null(), "the C library has a function `syscall`");
        NEXT.store(found, Ordering::Relaxed);
    }
    // SAFETY: this is its type, with the maximum number of arguments.
    unsafe { std::mem::transmute::<*mut c_void, Syscall>(found) }
}
