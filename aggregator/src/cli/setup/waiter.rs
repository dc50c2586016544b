//! Interruptible waits with progress messages. Ctrl-C makes a wait fail instead of killing the
//! process, so that an interrupted setup can remove the keys and other files that it wrote.

use std::time::{Duration, Instant};

use anyhow::bail;
use tiercel_aggregator::app::runtime;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

const RETRY_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct Waiter {
    runtime: Runtime,
    interrupted: CancellationToken,
}

impl Waiter {
    /// Installs signal handlers, so that SIGINT, SIGTERM and SIGHUP interrupt the current or next
    /// wait instead of killing the process.
    pub(super) fn new() -> anyhow::Result<Self> {
        let runtime = runtime("setup", 1)?;
        let interrupted = CancellationToken::new();

        for kind in [
            SignalKind::interrupt(),
            SignalKind::terminate(),
            SignalKind::hangup(),
        ] {
            let _entered = runtime.enter();
            let mut signals = signal(kind)?;
            let interrupted = interrupted.clone();
            runtime.spawn(async move {
                signals.recv().await;
                interrupted.cancel();
            });
        }
        Ok(Self {
            runtime,
            interrupted,
        })
    }

    /// Runs a future to completion, unless interrupted.
    pub(super) fn block_on<T>(&self, future: impl Future<Output = T>) -> anyhow::Result<T> {
        match self
            .runtime
            .block_on(self.interrupted.run_until_cancelled(future))
        {
            Some(output) => Ok(output),
            None => bail!("interrupted"),
        }
    }

    /// Retries `attempt` until it succeeds. `Ok(Err(_))` is a transient failure, and `Err(_)` is
    /// fatal.
    pub(super) fn until<T>(
        &self,
        goal: &str,
        timeout: Duration,
        mut attempt: impl FnMut() -> anyhow::Result<anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        eprintln!("waiting until {goal}");

        let deadline = Instant::now() + timeout;
        loop {
            match attempt()? {
                Ok(result) => return Ok(result),
                Err(error) if Instant::now() >= deadline => {
                    bail!("timed out after {}s: {error:#}", timeout.as_secs());
                }
                Err(_) => self.block_on(async { tokio::time::sleep(RETRY_INTERVAL).await })?,
            }
        }
    }
}
