//! Helpers for polling a condition instead of sleeping for a fixed time, and for running a command
//! with a timeout.

use std::process::{Child, Command, Output, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Context;

/// Bounds on the delay between attempts.
const DELAY_MIN: Duration = Duration::from_millis(20);
const DELAY_MAX: Duration = Duration::from_millis(500);

/// The delay between attempts, as a multiple of the previous attempt's duration. Many conditions
/// spawn a process or open a TLS connection, so polling them at a short fixed interval would keep a
/// core busy.
const DELAY_FACTOR: u32 = 4;

/// Polls a condition until it returns a value. Expensive conditions are polled less often, so the
/// result can be up to half a second late. On emulated machines, set `TIERCEL_TEST_SLOWDOWN` to
/// multiply the timeout.
///
/// # Errors
/// Fails after `timeout`, with a message that includes `what`.
pub fn wait_for<T>(
    what: &str,
    timeout: Duration,
    condition: impl FnMut() -> Option<T>,
) -> anyhow::Result<T> {
    poll(what, timeout, DELAY_MAX, condition)
}

/// Like [`wait_for`], but always polls at the shortest interval. Use this to measure latency, or to
/// act as soon as the condition holds.
///
/// # Errors
/// Fails after `timeout`, with a message that includes `what`.
pub fn watch_for<T>(
    what: &str,
    timeout: Duration,
    condition: impl FnMut() -> Option<T>,
) -> anyhow::Result<T> {
    poll(what, timeout, DELAY_MIN, condition)
}

fn poll<T>(
    what: &str,
    timeout: Duration,
    delay_max: Duration,
    mut condition: impl FnMut() -> Option<T>,
) -> anyhow::Result<T> {
    let slowdown = std::env::var("TIERCEL_TEST_SLOWDOWN")
        .ok()
        .and_then(|factor| factor.parse().ok());
    let timeout = timeout * slowdown.unwrap_or(1_u32);
    let deadline = Instant::now() + timeout;

    loop {
        // Only give up after an attempt that started past the deadline. A slow attempt that started
        // earlier may finish late but return stale state.
        let started_at = Instant::now();
        let is_last = started_at >= deadline;
        if let Some(value) = condition() {
            return Ok(value);
        }
        anyhow::ensure!(!is_last, "timed out after {timeout:?} waiting for {what}");

        sleep((started_at.elapsed() * DELAY_FACTOR).clamp(DELAY_MIN, delay_max));
    }
}

/// Retries `attempt` until it succeeds.
///
/// # Errors
/// Fails after `timeout`, with the last attempt's error.
pub fn wait_for_success<T>(
    what: &str,
    timeout: Duration,
    mut attempt: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let mut last_error = String::new();
    let result = wait_for(what, timeout, || {
        attempt()
            .map_err(|error| last_error = format!("{error:#}"))
            .ok()
    });
    result.map_err(|error| anyhow::anyhow!("{error}: {last_error}"))
}

/// Runs a command, killing it if it's still running after `timeout`.
///
/// # Errors
/// Fails if the command cannot be started or times out.
pub fn run_with_timeout(command: &mut Command, timeout: Duration) -> anyhow::Result<Output> {
    let command_line = format!("{command:?}");
    let child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("failed to start {command_line}"))?;
    wait_with_timeout(child, timeout).with_context(|| format!("failed to run {command_line}"))
}

fn wait_with_timeout(mut child: Child, timeout: Duration) -> anyhow::Result<Output> {
    // The pipes aren't read until the process exits, so a command that fills a pipe will block.
    let exited = wait_for("exit", timeout, || child.try_wait().transpose());
    match exited {
        Ok(status) => {
            status.context("failed to wait for the process")?;
        }
        Err(error) => {
            child.kill().context("failed to kill the process")?;
            child.wait().context("failed to wait for the process")?;
            return Err(error);
        }
    }
    child
        .wait_with_output()
        .context("failed to read the command's output")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_when_slow_attempt_overruns_deadline() {
        let timeout = Duration::from_millis(200);
        let mut results = [None, Some("complete")].into_iter();
        let slow_attempt = || {
            sleep(timeout);
            results.next().flatten()
        };

        assert_eq!(
            wait_for("a slow condition", timeout, slow_attempt).unwrap(),
            "complete"
        );
        assert!(wait_for("nothing", Duration::ZERO, || None::<()>).is_err());
    }
}
