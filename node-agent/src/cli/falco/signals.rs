//! Signals that stop or restart a run.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::signal::unix::{SignalKind, signal};

/// The signals that were received.
#[derive(Debug, Clone, Default)]
pub(super) struct Signals {
    stop: Arc<AtomicBool>,
    restart: Arc<AtomicBool>,
}

impl Signals {
    /// Starts a thread that handles SIGINT, SIGTERM, SIGHUP and SIGUSR1.
    pub(super) fn start() -> anyhow::Result<Self> {
        let signals = Self::default();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let entered = runtime.enter();
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let mut hang_up = signal(SignalKind::hangup())?;
        tiercel_agent::shutdown::ignore_rotation_signal()?;
        drop(entered);
        let received = signals.clone();
        let handle = async move {
            loop {
                let flag = tokio::select! {
                    _ = interrupt.recv() => &received.stop,
                    _ = terminate.recv() => &received.stop,
                    _ = hang_up.recv() => &received.restart,
                };
                flag.store(true, Ordering::Release);
            }
        };
        std::thread::Builder::new().name("signals".to_owned()).spawn(move || runtime.block_on(handle))?;
        Ok(signals)
    }

    /// Returns whether the process must stop.
    pub(super) fn must_stop(&self) -> bool {
        self.stop.load(Ordering::Acquire)
    }

    /// Returns whether a restart was requested since the last call.
    pub(super) fn take_restart(&self) -> bool {
        self.restart.swap(false, Ordering::AcqRel)
    }
}
