//! Detects rule file changes by polling their metadata.
//!
//! We don't use inotify because it watches inodes rather than paths. It would miss swapped
//! symlinks, writes through a hard link in another directory, mounts, and changes on network
//! filesystems.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::files::expanded_paths;
use crate::config::RulesConfig;

/// After this many consecutive checks have found a change, the next check reports it even if the
/// files haven't settled.
const UNSETTLED_CHECKS_MAX: u32 = 4;

/// The poll interval scales with the number of files, because a Sigma collection can have hundreds.
const INTERVAL_PER_FILE: Duration = Duration::from_millis(10);
const INTERVAL_MAX: Duration = Duration::from_secs(10);

/// Watches rule files and directories, which don't have to exist yet.
#[derive(Debug)]
pub struct RuleWatch {
    config: RulesConfig,
    versions: Vec<FileVersion>,
    /// Number of checks that found a change since the last report.
    unsettled_checks: u32,
    checked_at: Instant,
}

/// Metadata that changes whenever a file does. Uses ctime because, unlike mtime, programs can't set
/// it.
#[derive(Debug, PartialEq, Eq)]
struct FileVersion {
    path: PathBuf,
    device_and_inode: [u64; 2],
    bytes: u64,
    changed_at: [i64; 2],
}

impl RuleWatch {
    /// Minimum poll interval.
    pub const INTERVAL: Duration = Duration::from_millis(250);

    /// Starts watching from the files' current state.
    pub fn new(config: &RulesConfig) -> Self {
        Self {
            versions: versions(config),
            config: config.clone(),
            unsettled_checks: 0,
            checked_at: Instant::now(),
        }
    }

    /// Returns whether any files changed. Changes are debounced, because editors save in several
    /// steps.
    pub fn take_change(&mut self, now: Instant) -> bool {
        if now < self.checked_at + self.interval() {
            return false;
        }

        self.checked_at = now;
        let previous = std::mem::replace(&mut self.versions, versions(&self.config));
        if previous != self.versions && self.unsettled_checks < UNSETTLED_CHECKS_MAX {
            self.unsettled_checks += 1;
            return false;
        }
        std::mem::take(&mut self.unsettled_checks) > 0
    }

    /// Returns whether a change has been seen but not yet reported.
    pub fn is_settling(&self) -> bool {
        self.unsettled_checks > 0
    }

    /// Returns the poll interval, which drops to the minimum while a change is in progress.
    fn interval(&self) -> Duration {
        if self.is_settling() {
            return Self::INTERVAL;
        }
        let files = u32::try_from(self.versions.len()).unwrap_or(u32::MAX);
        INTERVAL_PER_FILE
            .saturating_mul(files)
            .clamp(Self::INTERVAL, INTERVAL_MAX)
    }
}

impl FileVersion {
    /// Returns `None` if the path is not a file.
    fn read(path: PathBuf) -> Option<Self> {
        let metadata = fs::metadata(&path).ok().filter(fs::Metadata::is_file)?;
        Some(Self {
            path,
            device_and_inode: [metadata.dev(), metadata.ino()],
            bytes: metadata.len(),
            changed_at: [metadata.ctime(), metadata.ctime_nsec()],
        })
    }
}

fn versions(config: &RulesConfig) -> Vec<FileVersion> {
    expanded_paths(config)
        .into_iter()
        .chain(config.settings_files.iter().cloned())
        .filter_map(FileVersion::read)
        .collect()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Runs `setup`, starts watching `rules`, and returns whether a change is reported after each
    /// command.
    fn poll_after_each(setup: &str, commands: &[&str]) -> Vec<bool> {
        let dir = tempfile::tempdir().unwrap();
        let run = |script| {
            assert!(
                Command::new("sh")
                    .args(["-ec", script])
                    .current_dir(&dir)
                    .status()
                    .unwrap()
                    .success()
            )
        };
        run("mkdir v1 v2; echo 1 >v1/a.yaml; echo 2 >v2/a.yaml");
        run(setup);
        let mut watch = RuleWatch::new(&RulesConfig {
            files: vec![dir.path().join("rules")],
            ..RulesConfig::default()
        });
        let mut reports = Vec::new();
        for command in commands {
            run(command);
            reports.push(watch.take_change(watch.checked_at + RuleWatch::INTERVAL));
        }
        reports
    }

    #[test]
    fn reports_every_kind_of_change_once() {
        for (setup, change) in [
            (
                "mkdir rules; ln -s ../v1/a.yaml rules",
                "echo more >>v1/a.yaml",
            ),
            ("ln -s v1 rules", "ln -sfn v2 rules"),
            // This is how Kubernetes updates a mounted ConfigMap.
            (
                "mkdir rules; ln -s ../v1 rules/..data; ln -s ..data/a.yaml rules",
                "ln -sfn ../v2 rules/..data",
            ),
            (
                "ln -s v1 current; ln -s current/a.yaml rules",
                "ln -sfn v2 current",
            ),
            ("mkdir rules; ln v1/a.yaml rules", "echo more >>v1/a.yaml"),
            // The content changes, but the size and the modification time stay the same.
            (
                "cp -p v1/a.yaml rules; sleep 0.02",
                "echo 3 >rules; touch -r v1/a.yaml rules",
            ),
            ("mv v1 rules", "mv rules old; mv v2 rules"),
            ("mv v1 rules", "rm rules/a.yaml"),
            (":", "mv v1 rules"),
        ] {
            // The second poll sees the change, and the third reports it once the files have
            // settled.
            assert_eq!(
                poll_after_each(setup, &[":", change, ":", ":"]),
                [false, false, true, false],
                "{setup}; {change}"
            );
        }
    }

    #[test]
    fn other_files_are_ignored() {
        assert_eq!(
            poll_after_each("mv v1 rules", &["touch rules/.a.yaml.swp", ":"]),
            [false, false]
        );
    }

    #[test]
    fn file_that_keeps_changing_is_reported() {
        assert_eq!(
            poll_after_each("touch rules", &["echo >>rules"; 5]),
            [false, false, false, false, true]
        );
    }

    #[test]
    fn many_files_are_checked_less_often() {
        let dir = tempfile::tempdir().unwrap();
        (0..100)
            .for_each(|number| fs::write(dir.path().join(format!("{number}.yml")), "").unwrap());
        let mut watch = RuleWatch::new(&RulesConfig {
            sigma_files: vec![dir.path().into()],
            ..RulesConfig::default()
        });
        fs::remove_file(dir.path().join("0.yml")).unwrap();
        let started = watch.checked_at;
        let reports = [250, 500, 1_000, 1_250]
            .map(|ms| watch.take_change(started + Duration::from_millis(ms)));
        assert_eq!(reports, [false, false, false, true]);
    }
}
