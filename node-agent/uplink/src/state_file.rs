//! Tells `tiercel-agent join` whether the running agent is connected.
//!
//! The agent keeps the file locked, so that an earlier run's content is never believed. Unlike the
//! status server's port, the spool directory can't be taken over by an unprivileged user.

use std::fs::{File, TryLockError};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};
use tiercel_disk::PRIVATE_FILE_MODE;

const FILE_NAME: &str = "connection";

/// The result of a running agent's latest connection attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunningState {
    Connecting,
    Connected {
        /// The name in the agent's certificate.
        name: String,
    },
    Disconnected {
        reason: String,
    },
}

impl RunningState {
    /// Returns the state of the agent that uses this spool, or `None` if none is running.
    pub fn read(spool_directory: &Path) -> Option<Self> {
        let mut file = tiercel_disk::open(&spool_directory.join(FILE_NAME)).ok()?;
        if !matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
            return None;
        }

        // The file is empty before the first attempt, and while it's being rewritten.
        let mut content = Vec::new();
        file.read_to_end(&mut content).ok()?;
        Some(serde_json::from_slice(&content).unwrap_or(Self::Connecting))
    }
}

/// The agent's end of the file. Failures are only logged, because delivery doesn't depend on it.
#[derive(Debug)]
pub(super) struct StateFile(Option<File>);

impl StateFile {
    /// Creates the file. The caller must hold the spool's lock.
    pub(super) fn create(spool_directory: &Path) -> Self {
        let file = tiercel_disk::create(&spool_directory.join(FILE_NAME), PRIVATE_FILE_MODE);
        let locked = file.and_then(|file| file.lock().map(|()| file));
        Self(locked.inspect_err(log_failure).ok())
    }

    pub(super) fn write(&self, state: &RunningState) {
        if let Some(file) = &self.0
            && let Err(error) = overwrite(file, state)
        {
            log_failure(&error);
        }
    }
}

fn overwrite(file: &File, state: &RunningState) -> io::Result<()> {
    file.set_len(0)?;
    file.write_all_at(&serde_json::to_vec(state)?, 0)
}

fn log_failure(error: &io::Error) {
    tracing::warn!(%error, "failed to record the connection state for `tiercel-agent join`");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_running_agent_has_a_state() {
        let directory = tempfile::tempdir().unwrap();
        let read = || RunningState::read(directory.path());
        let connected = RunningState::Connected {
            name: "web-1".to_owned(),
        };
        assert_eq!(read(), None);

        let first_run = StateFile::create(directory.path());
        first_run.write(&connected);
        assert_eq!(read(), Some(connected));
        drop(first_run);
        assert_eq!(read(), None);

        let _second_run = StateFile::create(directory.path());
        assert_eq!(read(), Some(RunningState::Connecting));
    }
}
