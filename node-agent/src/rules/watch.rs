//! Detects changes of rule files by comparing their metadata.
//!
//! inotify watches inodes and not paths. So it misses links that are replaced, writes through a
//! hard link in another directory, mounts, and changes on network file systems.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::files::with_contents;
use crate::config::RulesConfig;

/// After this many checks, a change is reported although the files are still changing.
const UNSETTLED_CHECKS_MAX: u32 = 4;

/// The time between checks grows by this much with each file, because a collection of Sigma rules
/// has hundreds of files.
const INTERVAL_PER_FILE: Duration = Duration::from_millis(10);
const INTERVAL_MAX: Duration = Duration::from_secs(10);

/// Watches files, and the rule files in directories. They need not exist.
#[derive(Debug)]
pub struct RuleWatch {
    config: RulesConfig,
    versions: Vec<Version>,
    /// Checks that have found a change since the last report.
    unsettled_checks: u32,
    checked_at: Instant,
}

/// The metadata that reveals every change of a file. It includes the change time (ctime), because
/// unlike the modification time, a program cannot set it.
#[derive(Debug, PartialEq, Eq)]
struct Version {
    path: PathBuf,
    device_and_inode: [u64; 2],
    bytes: u64,
    changed_at: [i64; 2],
}

impl RuleWatch {
    /// Shortest time between two checks.
    pub const INTERVAL: Duration = Duration::from_millis(250);

    /// Starts with the current state of the files.
    pub fn of(config: &RulesConfig) -> Self {
        Self {
            versions: versions(config),
            config: config.clone(),
            unsettled_checks: 0,
            checked_at: Instant::now(),
        }
    }

    /// Returns whether files have changed. A change is reported when it is over, because editors
    /// write in several steps.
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

    /// Returns the time between two checks, which is shortest while a change is in progress.
    fn interval(&self) -> Duration {
        if self.unsettled_checks > 0 {
            return Self::INTERVAL;
        }
        let files = u32::try_from(self.versions.len()).unwrap_or(u32::MAX);
        INTERVAL_PER_FILE
            .saturating_mul(files)
            .clamp(Self::INTERVAL, INTERVAL_MAX)
    }
}

impl Version {
    /// Returns `None` if the path is not a file.
    fn read(path: PathBuf) -> Option<Self> {
        let file = fs::metadata(&path).ok().filter(fs::Metadata::is_file)?;
        Some(Self {
            path,
            device_and_inode: [file.dev(), file.ino()],
            bytes: file.len(),
            changed_at: [file.ctime(), file.ctime_nsec()],
        })
    }
}

fn versions(config: &RulesConfig) -> Vec<Version> {
    with_contents(config)
        .into_iter()
        .chain(config.settings_files.iter().cloned())
        .filter_map(Version::read)
        .collect()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Watches `rules` after the first shell command, and returns whether a change is reported
    /// after each further one.
    fn reports(setup: &str, commands: &[&str]) -> Vec<bool> {
        let folder = tempfile::tempdir().unwrap();
        let run = |script| {
            assert!(
                Command::new("sh")
                    .args(["-ec", script])
                    .current_dir(&folder)
                    .status()
                    .unwrap()
                    .success()
            )
        };
        run("mkdir v1 v2; echo 1 >v1/a.yaml; echo 2 >v2/a.yaml");
        run(setup);
        let mut watch = RuleWatch::of(&RulesConfig {
            files: vec![folder.path().join("rules")],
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
    fn each_way_to_change_a_file_is_reported_once() {
        // `v1/a.yaml` and `v2/a.yaml` exist. Each case has shell commands that create the watched
        // path `rules`, and commands that change what it contains. `:` is the command that does
        // nothing.
        for (setup, change) in [
            (
                "mkdir rules; ln -s ../v1/a.yaml rules",
                "echo more >>v1/a.yaml",
            ),
            ("ln -s v1 rules", "ln -sfn v2 rules"),
            // Kubernetes updates a mounted ConfigMap in this way.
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
            // `reports` runs the setup and then each of the four commands, and returns whether the
            // check after that command reports a change. The second check sees the change, and the
            // third reports it, because the files have then stopped changing.
            assert_eq!(
                reports(setup, &[":", change, ":", ":"]),
                [false, false, true, false],
                "{setup}; {change}"
            );
        }
    }

    #[test]
    fn other_files_are_ignored() {
        assert_eq!(
            reports("mv v1 rules", &["touch rules/.a.yaml.swp", ":"]),
            [false, false]
        );
    }

    #[test]
    fn file_that_keeps_changing_is_reported() {
        assert_eq!(
            reports("touch rules", &["echo >>rules"; 5]),
            [false, false, false, false, true]
        );
    }

    #[test]
    fn many_files_are_checked_less_often() {
        let folder = tempfile::tempdir().unwrap();
        (0..100)
            .for_each(|number| fs::write(folder.path().join(format!("{number}.yml")), "").unwrap());
        let mut watch = RuleWatch::of(&RulesConfig {
            sigma_files: vec![folder.path().into()],
            ..RulesConfig::default()
        });
        fs::remove_file(folder.path().join("0.yml")).unwrap();
        let started = watch.checked_at;
        let reports = [250, 500, 1_000, 1_250]
            .map(|ms| watch.take_change(started + Duration::from_millis(ms)));
        assert_eq!(reports, [false, false, false, true]);
    }
}
