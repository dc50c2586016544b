//! Panic handling for the agent and the aggregator.
//!
//! After [`abort_by_default`], a panic aborts the process, because a dead actor or a half-applied
//! state must not look healthy. The exception is work inside [`contain`], where a panic fails only
//! the item being handled. Use it around work that handles one untrusted item and changes no shared
//! state, such as serving a request, parsing a file or rendering an alert.
//!
//! This crate must not depend on other workspace crates.

use std::cell::Cell;
use std::fmt::{Debug, Display};
use std::future::poll_fn;
use std::panic::{self, AssertUnwindSafe};
use std::pin::pin;
use std::task::Poll;

use parking_lot::Mutex;
use tracing::error;

thread_local! {
    static IS_CONTAINED: Cell<bool> = const { Cell::new(false) };
    /// Passes the source location from the panic hook to [`contain`].
    static LOCATION: Cell<Option<String>> = const { Cell::new(None) };
}

static CONTAINED: Mutex<ContainedPanics> = Mutex::new(ContainedPanics {
    count: 0,
    latest: None,
});

/// A contained panic. It omits the panic message, which may quote a secret from the input.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("internal error (panic at {location})")]
pub struct Panicked {
    location: String,
}

/// The panics that this process has contained since the last [`take_contained`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ContainedPanics {
    pub count: u64,
    pub latest: Option<Panicked>,
}

/// Makes every panic outside [`contain`] abort the process.
pub fn abort_by_default() {
    let default_hook = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        if IS_CONTAINED.get() {
            return LOCATION.set(panic.location().map(ToString::to_string));
        }

        error!(%panic, "aborting after a panic");
        default_hook(panic);
        std::process::abort();
    }));
}

/// Runs `work`. Threads and tasks that it spawns need their own boundary.
///
/// # Errors
///
/// Fails if `work` panics. The panic is counted, and logged with `item`, which must not contain
/// secrets.
pub fn contain<T>(item: impl Display, work: impl FnOnce() -> T) -> Result<T, Panicked> {
    let was_contained = IS_CONTAINED.replace(true);
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    IS_CONTAINED.set(was_contained);

    result.map_err(|_| record(&item))
}

/// Like [`contain`], for a future.
pub async fn contain_future<F: Future>(
    item: impl Display,
    future: F,
) -> Result<F::Output, Panicked> {
    let mut future = pin!(future);
    let contained =
        poll_fn(
            move |context| match contain(&item, || future.as_mut().poll(context)) {
                Ok(poll) => poll.map(Ok),
                Err(panicked) => Poll::Ready(Err(panicked)),
            },
        );
    contained.await
}

/// Returns the contained panics, for the process's health monitor to report.
pub fn take_contained() -> ContainedPanics {
    std::mem::take(&mut CONTAINED.lock())
}

#[cold]
fn record(item: &dyn Display) -> Panicked {
    let location = LOCATION.take();
    let location = location.unwrap_or_else(|| "an unknown location".to_owned());
    error!(item = item.to_string(), location, "contained a panic");

    let panicked = Panicked { location };
    let mut contained = CONTAINED.lock();
    contained.count += 1;
    contained.latest = Some(panicked.clone());
    panicked
}

/// Marks a place where tests can plant a crash. Does nothing without the `planted` feature.
#[cfg(not(feature = "planted"))]
#[inline(always)]
pub fn plant(_site: &str, _input: &impl Debug) {}

/// Panics if `input` contains `panic-in-SITE`, and overflows the stack if it contains
/// `overflow-in-SITE`. Does nothing unless `TIERCEL_PLANTED_CRASHES` is set.
#[cfg(feature = "planted")]
#[track_caller]
pub fn plant(site: &str, input: &impl Debug) {
    use std::hint::black_box;
    use std::sync::LazyLock;

    static IS_ENABLED: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("TIERCEL_PLANTED_CRASHES").is_some());

    fn overflow_stack() {
        let frame = black_box([0_u8; 4096]);
        if black_box(true) {
            overflow_stack();
        }
        black_box(frame);
    }

    if *IS_ENABLED {
        let input = format!("{input:?}");
        assert!(!input.contains(&format!("panic-in-{site}")), "planted");
        if input.contains(&format!("overflow-in-{site}")) {
            overflow_stack();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn panic_fails_only_the_innermost_item() {
        let outer = contain("batch", || {
            let inner = contain("alert", || panic!("bug"));
            (inner.is_err(), IS_CONTAINED.get())
        });

        assert_eq!(outer, Ok((true, true)));
        assert!(!IS_CONTAINED.get());
        assert_eq!([take_contained().count, take_contained().count], [1, 0]);
    }

    #[test]
    fn pending_future_does_not_protect_other_tasks_on_its_thread() {
        let future = pin!(contain_future("request", std::future::pending::<()>()));

        let poll = future.poll(&mut Context::from_waker(Waker::noop()));

        assert!(poll.is_pending());
        assert!(!IS_CONTAINED.get());
    }
}
