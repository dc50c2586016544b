//! The program output, which pipes alerts to a command's stdin. It uses either one process per
//! alert or a single long-lived process.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::worker::{Failure, LineWriter};
use crate::config::ProgramOutput;

/// Runs the command through a shell, as Falco does.
pub(super) struct Program {
    command: String,
    timeout: Duration,
    keep_alive: bool,
    /// The long-lived process, if `keep_alive` is set.
    running: Option<RunningProgram>,
}

impl Program {
    pub(super) fn new(output: &ProgramOutput) -> Self {
        let ProgramOutput {
            command,
            timeout,
            keep_alive,
            format: _,
        } = output.clone();
        Self {
            command,
            timeout,
            keep_alive,
            running: None,
        }
    }

    /// Starts a process for one line and waits until it exits.
    async fn run_once(&self, line: &str) -> Result<(), Failure> {
        let mut running = self.start()?;
        let run = timeout(self.timeout, async {
            running.write(line).await?;
            running.close().await
        });
        match run.await {
            Err(_) => Err(Failure::Permanent(anyhow!(
                "program did not exit within {:?} and was killed",
                self.timeout
            ))),
            Ok(Err(error)) => Err(Failure::Permanent(error.context("failed to run program"))),
            Ok(Ok(())) => Ok(()),
        }
    }

    /// Writes one line to the long-lived process. If the process exited or stopped reading, the
    /// next attempt restarts it.
    async fn write_to_running(&mut self, line: &str) -> Result<(), Failure> {
        let mut running = match self.running.take() {
            Some(running) => running,
            None => self.start()?,
        };
        match timeout(self.timeout, running.write(line)).await {
            Err(_) => Err(retryable(anyhow!(
                "program did not read its input within {:?} and was killed",
                self.timeout
            ))),
            Ok(Err(error)) => Err(retryable(error.context("failed to write to program"))),
            Ok(Ok(())) => {
                self.running = Some(running);
                Ok(())
            }
        }
    }

    fn start(&self) -> Result<RunningProgram, Failure> {
        let child = Command::new("sh")
            .arg("-c")
            .arg(&self.command)
            .stdin(Stdio::piped())
            .process_group(0)
            .spawn()
            .context("failed to start program")
            .map_err(retryable)?;
        Ok(RunningProgram { child })
    }
}

fn retryable(error: anyhow::Error) -> Failure {
    Failure::Retryable {
        error,
        delay: Duration::ZERO,
    }
}

impl LineWriter for Program {
    async fn deliver(&mut self, line: &str) -> Result<(), Failure> {
        if self.keep_alive {
            self.write_to_running(line).await
        } else {
            self.run_once(line).await
        }
    }

    async fn finish(&mut self) {
        if let Some(mut running) = self.running.take()
            && !matches!(timeout(self.timeout, running.close()).await, Ok(Ok(())))
        {
            tracing::warn!(
                command = self.command,
                "output program failed or did not exit in time"
            );
        }
    }
}

/// A child process that is killed on drop.
struct RunningProgram {
    child: Child,
}

impl RunningProgram {
    async fn write(&mut self, line: &str) -> anyhow::Result<()> {
        let input = self
            .child
            .stdin
            .as_mut()
            .ok_or(io::ErrorKind::BrokenPipe)
            .map_err(io::Error::from)?;
        input.write_all(format!("{line}\n").as_bytes()).await?;
        Ok(input.flush().await?)
    }

    /// Closes stdin and waits for the process to exit.
    async fn close(&mut self) -> anyhow::Result<()> {
        drop(self.child.stdin.take());
        let status = self.child.wait().await?;
        if status.success() {
            Ok(())
        } else {
            Err(anyhow!("process did not exit successfully ({status})"))
        }
    }
}

impl Drop for RunningProgram {
    /// Kills the whole process group, because the shell may have spawned other processes. This is a
    /// no-op if the child was already reaped.
    fn drop(&mut self) {
        if let Some(id) = self.child.id().and_then(|id| i32::try_from(id).ok()) {
            // The group may have just exited.
            _ = killpg(Pid::from_raw(id), Signal::SIGKILL);
        }
    }
}
