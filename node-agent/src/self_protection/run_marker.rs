//! Detects whether the previous run was killed, since the agent can't report its own SIGKILL.
//!
//! The run marker is a file in the state directory that is created at startup and removed on clean
//! shutdown. The first line holds the boot ID, and the second holds the resource limits and usage.
//! A periodic heartbeat rewrites the second line, so the file's mtime shows when the agent was last
//! running.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use tiercel_agent_host::internal_alert::{self, number};
use tiercel_alert::{Alert, InternalRule, Priority, Timestamp};
use tiercel_detection::OutputContext;
use tiercel_disk::{Access, PRIVATE_FILE_MODE, open_or_create};

use super::limits::LimitsSnapshot;
use super::tamper::TamperAttempt;

const FILE_NAME: &str = "running";

/// The second line is padded to this length, so that each heartbeat overwrites it completely.
const LIMITS_BYTES: usize = 200;

#[derive(Debug)]
pub(super) struct RunMarker {
    file: File,
    path: PathBuf,
    limits_offset: u64,
    limits: Option<LimitsSnapshot>,
}

/// An earlier run that didn't shut down cleanly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct UncleanShutdown {
    last_heartbeat: Timestamp,
    /// Whether the host has stayed up since that run.
    is_same_boot: bool,
    /// A description of the resource limit that the run probably exceeded.
    probable_cause: Option<String>,
}

impl RunMarker {
    /// Writes this run's marker. Also returns the details of an unclean shutdown if it finds a
    /// stale marker.
    ///
    /// # Errors
    /// If the directory isn't writable or is in use by another agent.
    pub(super) fn create(
        directory: &Path,
        boot_id: &str,
    ) -> io::Result<(Self, Option<UncleanShutdown>)> {
        tiercel_disk::create_public_directory(directory)?;
        let path = directory.join(FILE_NAME);
        let mut file = open_or_create(&path, Access::ReadWrite, PRIVATE_FILE_MODE)?;

        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::other("directory is in use by another agent"),
            TryLockError::Error(error) => error,
        })?;

        // The file is empty unless an earlier run left it behind.
        let mut previous = Vec::new();
        file.read_to_end(&mut previous)?;
        let previous = String::from_utf8_lossy(&previous);
        let (previous_boot_id, limits) = previous.split_once('\n').unwrap_or_default();
        let is_same_boot = previous_boot_id == boot_id;

        // Usage counters are only comparable within the same boot.
        let previous_limits = serde_json::from_str::<LimitsSnapshot>(limits)
            .ok()
            .filter(|_| is_same_boot);
        let last_heartbeat = modified_at(&file)?;
        let unclean = (!previous.is_empty()).then(|| UncleanShutdown {
            last_heartbeat,
            is_same_boot,
            probable_cause: previous_limits
                .and_then(|limits| limits.probable_cause(&LimitsSnapshot::read()?)),
        });

        if !is_same_boot {
            file.set_len(0)?;
            io::Seek::rewind(&mut file)?;
            writeln!(file, "{boot_id}")?;
            file.sync_all()?;
        }

        // Each heartbeat overwrites the line after the boot ID.
        let marker = Self {
            file,
            path,
            limits_offset: boot_id.len() as u64 + 1,
            limits: LimitsSnapshot::read(),
        };
        marker.heartbeat()?;
        Ok((marker, unclean))
    }

    /// Returns a number that identifies the state directory on this machine.
    pub(super) fn directory_id(&self) -> u64 {
        self.path
            .parent()
            .and_then(|directory| fs::metadata(directory).ok())
            .map_or(0, |metadata| metadata.ino())
    }

    /// Rereads the memory limit and OOM kill count for subsequent heartbeats.
    pub(super) fn refresh_limits(&mut self) {
        self.limits = LimitsSnapshot::read();
    }

    /// Records a heartbeat.
    pub(super) fn heartbeat(&self) -> io::Result<()> {
        let limits = self.limits.and_then(LimitsSnapshot::with_current_cpu);
        let limits = serde_json::to_string(&limits)?;
        self.file.write_all_at(
            format!("{limits:LIMITS_BYTES$}").as_bytes(),
            self.limits_offset,
        )
    }

    /// Removes the marker during a clean shutdown.
    pub(super) fn remove(self) -> io::Result<()> {
        fs::remove_file(&self.path)
    }
}

fn modified_at(file: &File) -> io::Result<Timestamp> {
    let modified = file.metadata()?.modified()?;
    let since_epoch = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(Timestamp(
        u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX),
    ))
}

impl UncleanShutdown {
    /// Builds the alert that reports how long the host went unmonitored. `last_signal` is the last
    /// signal that the earlier run received.
    pub(super) fn alert(
        &self,
        last_signal: Option<&TamperAttempt>,
        now: Timestamp,
        context: &OutputContext,
    ) -> Alert {
        let seconds = now
            .0
            .saturating_sub(self.last_heartbeat.0)
            .div_ceil(1_000_000_000);
        let mut fields = vec![
            number("interval_start_ns", self.last_heartbeat.0),
            number("interval_end_ns", now.0),
        ];

        let signal = last_signal.filter(|_| self.is_same_boot);
        let mut cause = match (signal, self.is_same_boot) {
            (Some(signal), _) => {
                fields.extend(signal.fields());
                format!("{}.", signal.describe())
            }
            (None, true) => "The agent was killed or crashed.".to_owned(),
            (None, false) => "The host rebooted.".to_owned(),
        };

        // If another process sent the signal, a resource limit wasn't the cause.
        if let Some(limit) = &self.probable_cause
            && signal.is_none_or(|signal| signal.action.is_signal_from_kernel())
        {
            cause = format!("{cause} The probable cause is {limit}.");
        }

        let rule = InternalRule::MonitoringGap;
        let message = format!(
            "{rule}. No events were captured for {seconds}s after an unclean shutdown. {cause}"
        );

        // It's critical if the agent went down while the host stayed up.
        let priority = if self.is_same_boot {
            Priority::Critical
        } else {
            Priority::Warning
        };
        internal_alert::alert(context, rule, priority, &message, fields, now)
    }
}

#[cfg(test)]
mod tests {
    use tiercel_golden::Output;

    use super::*;

    #[test]
    fn only_an_unclean_shutdown_leaves_the_marker() {
        let dir = tempfile::tempdir().unwrap();
        let (first, unclean) = RunMarker::create(dir.path(), "boot-1").unwrap();
        assert_eq!(unclean, None);
        assert!(
            RunMarker::create(dir.path(), "boot-1")
                .unwrap_err()
                .to_string()
                .contains("another agent")
        );
        first.remove().unwrap();

        let (second, unclean) = RunMarker::create(dir.path(), "boot-1").unwrap();
        assert_eq!(unclean, None);
        second.heartbeat().unwrap();
        drop(second);
        let (third, unclean) = RunMarker::create(dir.path(), "boot-1").unwrap();
        assert!(unclean.unwrap().is_same_boot);
        drop(third);
        let (_fourth, unclean) = RunMarker::create(dir.path(), "boot-2").unwrap();
        assert!(!unclean.unwrap().is_same_boot);
    }

    #[test]
    fn corrupt_marker_counts_as_unclean_shutdown_and_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE_NAME), b"\xff\xfe").unwrap();

        let (first, unclean) = RunMarker::create(dir.path(), "boot-1").unwrap();
        assert!(!unclean.unwrap().is_same_boot);
        drop(first);

        let (_second, unclean) = RunMarker::create(dir.path(), "boot-1").unwrap();
        assert!(unclean.unwrap().is_same_boot);
    }

    #[test]
    fn reads_golden_run_marker() {
        let write = |directory: &Path| {
            let (mut marker, _) = RunMarker::create(directory, "boot-1").unwrap();
            // Keep this machine's limits out of the sample.
            marker.limits = None;
            marker.heartbeat().unwrap();
        };

        tiercel_golden::check("run-marker", Output::Deterministic, write, |directory| {
            let (_, unclean) = RunMarker::create(directory, "boot-1").unwrap();
            assert!(unclean.unwrap().is_same_boot);
        });
    }
}
