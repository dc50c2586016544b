//! Deterministic randomness for everything that uses the kernel's RNG, such as hash maps, userspace
//! RNGs and async runtimes.

use std::sync::atomic::{AtomicPtr, AtomicU64, Ordering};

use libc::{c_long, c_uint, c_void, size_t, ssize_t};

/// The generator state, or 0 when no simulation is active.
static STATE: AtomicU64 = AtomicU64::new(0);

/// The SplitMix64 increment (Steele, Lea, Flood: Fast Splittable Pseudorandom Number Generators).
const INCREMENT: u64 = 0x9e37_79b9_7f4a_7c15;

pub(super) fn init(seed: u64) {
    STATE.store(mix(seed) | 1, Ordering::Relaxed);
}

fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

/// Fills `buffer` with random bytes.
///
/// # Safety
///
/// `buffer` must be valid for writes of `length` bytes.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn getrandom(
    buffer: *mut c_void,
    length: size_t,
    flags: c_uint,
) -> ssize_t {
    if STATE.load(Ordering::Relaxed) == 0 {
        // SAFETY: the syscall has the same requirements as this function, which the caller upholds.
        let result = unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) };
        return ssize_t::try_from(result).unwrap_or(-1);
    }

    if length == 0 {
        return 0;
    }
    // SAFETY: the buffer is `length` bytes long, and `u8` has no alignment requirement.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) };
    for chunk in bytes.chunks_mut(8) {
        let number = mix(STATE.fetch_add(INCREMENT, Ordering::Relaxed)).to_le_bytes();
        chunk.copy_from_slice(&number[..chunk.len()]);
    }
    ssize_t::try_from(length).expect("no buffer is larger than half of the address space")
}

/// Makes a raw syscall. Overridden because older RNG crates call `getrandom` this way.
///
/// # Safety
///
/// Same requirements as the libc function.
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
        // SAFETY: for `getrandom`, `first` is the buffer and `second` is its length.
        return unsafe { getrandom(first as *mut c_void, second, 0) } as c_long;
    }
    // SAFETY: this forwards to libc's implementation, which has the same calling convention.
    unsafe { libc_syscall()(number, first, second, third, fourth, fifth, sixth) }
}

type Syscall = unsafe extern "C" fn(c_long, usize, usize, usize, usize, usize, usize) -> c_long;

/// Returns libc's implementation of [`syscall`].
fn libc_syscall() -> Syscall {
    static NEXT: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());
    let mut symbol = NEXT.load(Ordering::Relaxed);
    if symbol.is_null() {
        // SAFETY: the name is null-terminated.
        symbol = unsafe { libc::dlsym(libc::RTLD_NEXT, c"syscall".as_ptr()) };
        assert!(!symbol.is_null(), "libc should export `syscall`");
        NEXT.store(symbol, Ordering::Relaxed);
    }
    // SAFETY: `Syscall` matches the function's signature with the maximum number of arguments.
    unsafe { std::mem::transmute::<*mut c_void, Syscall>(symbol) }
}
