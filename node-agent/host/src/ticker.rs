//! One clock for all of the agent's periodic jobs.
//!
//! A Tokio timer longer than 64 ms wakes its thread two or three times, once for each level of the
//! timer wheel. The ticker wakes each thread once, and wakes all threads together, so the CPU can
//! sleep for the rest of the second.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

static SECONDS: AtomicU64 = AtomicU64::new(0);
static SUBSCRIBERS: Mutex<Vec<Subscriber>> = Mutex::new(Vec::new());

struct Subscriber {
    period_seconds: u64,
    ticks: Weak<Notify>,
}

/// Returns a handle that is notified once per `period`, which must be a whole number of seconds.
/// The first period may be shorter, and missed ticks are merged into one.
///
/// The first call starts a thread, so it must come after the agent has dropped its privileges.
pub fn every(period: Duration) -> Arc<Notify> {
    static START: Once = Once::new();

    assert!(period.as_secs() > 0 && period.subsec_nanos() == 0);
    START.call_once(|| {
        let thread = std::thread::Builder::new().name("ticker".to_owned());
        thread.spawn(run).expect("failed to start the ticker");
    });

    let ticks = Arc::new(Notify::new());
    SUBSCRIBERS.lock().push(Subscriber {
        period_seconds: period.as_secs(),
        ticks: Arc::downgrade(&ticks),
    });
    ticks
}

/// Returns the number of ticks so far, for threads that may be too busy to wait for one.
pub fn seconds() -> u64 {
    SECONDS.load(Ordering::Relaxed)
}

fn run() {
    loop {
        std::thread::sleep(Duration::from_secs(1));
        let seconds = SECONDS.fetch_add(1, Ordering::Relaxed) + 1;

        SUBSCRIBERS.lock().retain(|subscriber| {
            let Some(ticks) = subscriber.ticks.upgrade() else {
                return false;
            };
            if seconds.is_multiple_of(subscriber.period_seconds) {
                ticks.notify_one();
            }
            true
        });
    }
}
