//! Waits for conditions instead of fixed times.

use std::process::{Child, Command, Output, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Context;

/// The shortest and the longest pause between two attempts.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Within those limits, a pause is this many times as long as the attempt before it. Many conditions
/// start a program or open a TLS connection, and would otherwise keep a core busy.
const PAUSE_FACTOR: u32 = 4;

/// Polls a condition until it returns a value. An expensive condition is polled less often, so the
/// value may be up to half a second late. `TIERCEL_TEST_SLOWDOWN` multiplies the limit, for emulated
/// machines.
///
/// # Errors
/// Fails after `limit`; the message names the condition.
pub fn wait_for<T>(
    what: &str,
    limit: Duration,
    condition: impl FnMut() -> Option<T>,
) -> anyhow::Result<T> {
    poll(what, limit, PAUSE_MAX, condition)
}

/// Like [`wait_for`], but always with the shortest pause. It is for callers that measure the time,
/// or that must act at the moment at which the condition holds.
///
/// # Errors
/// Fails after `limit`; the message names the condition.
pub fn watch_for<T>(
    what: &str,
    limit: Duration,
    condition: impl FnMut() -> Option<T>,
) -> anyhow::Result<T> {
    poll(what, limit, PAUSE_MIN, condition)
}

fn poll<T>(
    what: &str,
    limit: Duration,
    pause_max: Duration,
    mut condition: impl FnMut() -> Option<T>,
) -> anyhow::Result<T> {
    let slowdown = std::env::var("TIERCEL_TEST_SLOWDOWN")
        .ok()
        .and_then(|factor| factor.parse().ok());
    let limit = limit * slowdown.unwrap_or(1_u32);
    let deadline = Instant::now() + limit;

    loop {
        // Fail only after an attempt that began after the deadline. A slow attempt that began
        // earlier may end after the deadline, but report the state from when it began.
        let began_at = Instant::now();
        let is_last = began_at >= deadline;
        if let Some(value) = condition() {
            return Ok(value);
        }
        anyhow::ensure!(!is_last, "timeout after {limit:?} waiting for {what}");

        sleep((began_at.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, pause_max));
    }
}

/// Repeats an attempt until it succeeds.
///
/// # Errors
/// Fails after `limit`, with the error of the last attempt.
pub fn wait_for_success<T>(
    what: &str,
    limit: Duration,
    mut attempt: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let mut reason = String::new();
    let done = wait_for(what, limit, || {
        attempt()
            .map_err(|error| reason = format!("{error:#}"))
            .ok()
    });
    done.map_err(|error| anyhow::anyhow!("{error}: {reason}"))
}

/// Runs a command and kills it after `limit`.
///
/// # Errors
/// Fails if the command cannot be started or exceeds the limit.
pub fn run_bounded(command: &mut Command, limit: Duration) -> anyhow::Result<Output> {
    let shown = format!("{command:?}");
    let child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("failed to start {shown}"))?;
    collect(child, limit).with_context(|| format!("failed to run {shown}"))
}

fn collect(mut child: Child, limit: Duration) -> anyhow::Result<Output> {
    // The pipes are read only after the exit, so a command whose output fills a pipe would block.
    let exited = wait_for("exit", limit, || child.try_wait().transpose());
    match exited {
        Ok(status) => {
            status.context("failed to wait")?;
        }
        Err(error) => {
            child.kill().context("failed to kill")?;
            child.wait().context("failed to wait")?;
            return Err(error);
        }
    }
    child
        .wait_with_output()
        .context("failed to read its output")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempt_that_outlasts_the_limit_is_not_the_last() {
        let limit = Duration::from_millis(200);
        let mut answers = [None, Some("complete")].into_iter();
        let slow_attempt = || {
            sleep(limit);
            answers.next().flatten()
        };

        assert_eq!(wait_for("it", limit, slow_attempt).unwrap(), "complete");
        assert!(wait_for("nothing", Duration::ZERO, || None::<()>).is_err());
    }
}
