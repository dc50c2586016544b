//! Simulated clocks, and an `epoll_wait` that advances them when the runtime is idle.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use libc::{c_int, c_long, clockid_t, epoll_event, time_t, timespec};

/// The simulated monotonic time in nanoseconds, or 0 when no simulation is active.
static MONOTONIC_NS: AtomicU64 = AtomicU64::new(0);
/// The wall clock's offset from the monotonic clock.
static WALL_OFFSET_NS: AtomicU64 = AtomicU64::new(0);
/// An additional wall clock offset in nanoseconds, set by [`set_ahead`].
static EXTRA_WALL_OFFSET_NS: AtomicU64 = AtomicU64::new(0);

/// The monotonic clock's initial value: one day after boot.
const INITIAL_UPTIME_NS: u64 = 86_400_000_000_000;

pub(super) fn init(unix_time: Duration) {
    WALL_OFFSET_NS.store(nanos(unix_time) - INITIAL_UPTIME_NS, Ordering::Relaxed);
    MONOTONIC_NS.store(INITIAL_UPTIME_NS, Ordering::Relaxed);
}

pub(super) fn set_ahead(offset: Duration) {
    EXTRA_WALL_OFFSET_NS.store(nanos(offset), Ordering::Relaxed);
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).expect("tests do not last for centuries")
}

/// Reads a clock.
///
/// # Safety
///
/// `time` must be a valid pointer.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    let now = MONOTONIC_NS.load(Ordering::Relaxed);
    let simulated = match clock {
        _ if now == 0 => None,
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => Some(
            now + WALL_OFFSET_NS.load(Ordering::Relaxed)
                + EXTRA_WALL_OFFSET_NS.load(Ordering::Relaxed),
        ),
        libc::CLOCK_MONOTONIC
        | libc::CLOCK_MONOTONIC_RAW
        | libc::CLOCK_MONOTONIC_COARSE
        | libc::CLOCK_BOOTTIME => Some(now),
        _ => None,
    };

    let Some(nanos) = simulated else {
        // SAFETY: the syscall has the same requirements as this function, which the caller upholds.
        let result = unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) };
        return c_int::try_from(result).unwrap_or(-1);
    };

    let seconds = time_t::try_from(nanos / 1_000_000_000).expect("Unix time fits in time_t");
    let subsec_nanos =
        c_long::try_from(nanos % 1_000_000_000).expect("subsecond nanoseconds fit in c_long");
    // SAFETY: `time` is a valid pointer.
    unsafe {
        time.write(timespec {
            tv_sec: seconds,
            tv_nsec: subsec_nanos,
        })
    };
    0
}

/// Waits for events. In a simulation, advances the clock instead of blocking.
///
/// # Safety
///
/// `events` must have room for `events_max` entries.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn epoll_wait(
    epoll: c_int,
    events: *mut epoll_event,
    events_max: c_int,
    timeout_ms: c_int,
) -> c_int {
    // SAFETY: the call has the same requirements as this function, which the caller upholds.
    let wait = |timeout_ms| unsafe { wait_in_kernel(epoll, events, events_max, timeout_ms) };

    if MONOTONIC_NS.load(Ordering::Relaxed) == 0 {
        return wait(timeout_ms);
    }

    // Return pending events first, such as a wakeup that the thread sent to itself.
    let ready = wait(0);
    if ready != 0 || timeout_ms == 0 {
        return ready;
    }

    // Nothing else can happen before the timeout expires, so advance the clock by the full timeout.
    assert!(
        timeout_ms > 0,
        "simulation deadlock: all tasks are waiting and no timer is set"
    );
    MONOTONIC_NS.fetch_add(
        u64::from(timeout_ms.unsigned_abs()) * 1_000_000,
        Ordering::Relaxed,
    );
    0
}

/// Waits for events in real time.
///
/// # Safety
///
/// `events` must have room for `events_max` entries.
unsafe fn wait_in_kernel(
    epoll: c_int,
    events: *mut epoll_event,
    events_max: c_int,
    timeout_ms: c_int,
) -> c_int {
    let no_mask = std::ptr::null::<libc::sigset_t>();
    // SAFETY: the caller guarantees that `events` is large enough. The mask size is ignored when
    // the mask is null.
    let result = unsafe {
        libc::syscall(
            libc::SYS_epoll_pwait,
            epoll,
            events,
            events_max,
            timeout_ms,
            no_mask,
            8_usize,
        )
    };
    c_int::try_from(result).unwrap_or(-1)
}
