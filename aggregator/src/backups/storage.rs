//! The backup directory. Each backup is a state file plus an optional history directory. Completed
//! backups are immutable, and unrelated files are ignored.

use std::fs::{self, DirBuilder};
use std::io::{self, Write as _};
use std::ops::RangeInclusive;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use tiercel_aggregator_config::BackupRetention;
use tiercel_disk::{
    AtomicFile, DiskError, Durability, rename_durably, sync_directory, write_atomically,
};
use tiercel_history::{ACTIVITY_DIRECTORY, CopySummary, History};
use tiercel_state::UnixMillis;
use uuid::Uuid;

/// The `strftime` format for backup filenames. The timestamp is in UTC.
const FILENAME_FORMAT: &str = "tiercel-%Y%m%dT%H%M%SZ.backup";

/// Name prefix for the history directory of a backup in progress. The member ID is appended,
/// because the previous leader may still be writing a backup to the same shared directory.
const PARTIAL_HISTORY_PREFIX: &str = "history.partial";

/// The file that records which cluster a history directory came from.
const CLUSTER_FILE: &str = "cluster";

/// Writes a backup of `state`. `seal` turns it into the file's contents, which this member may be
/// unable to decrypt, so the state is verified first. The file is read back before it is renamed
/// into place, so any file with a final name is complete.
pub(super) fn write(
    dir: &Path,
    at: UnixMillis,
    state: Vec<u8>,
    seal: impl FnOnce(Vec<u8>) -> anyhow::Result<Vec<u8>>,
) -> anyhow::Result<PathBuf> {
    fs::create_dir_all(dir).with_context(|| format!("failed to create {}", dir.display()))?;
    let path = dir.join(file_name(at)?);
    let write_error = |error: io::Error| {
        anyhow::Error::new(DiskError::from(error))
            .context(format!("failed to write {}", path.display()))
    };

    tiercel_raft::verify_backup(&path, &state).context("failed to verify backup")?;
    let backup = seal(state)?;

    let mut file = AtomicFile::create(&path, Durability::Synced).map_err(write_error)?;
    file.write_all(&backup).map_err(write_error)?;
    anyhow::ensure!(
        fs::read(file.temporary_path()).map_err(write_error)? == backup,
        "failed to verify backup: {} differs from what was written",
        path.display()
    );
    file.commit().map_err(write_error)?;
    Ok(path)
}

/// Returns the history directory that accompanies a backup file.
pub fn history_dir(backup: &Path) -> PathBuf {
    backup.with_extension("history")
}

/// Writes the history for the backup taken at `at`. The directory is seeded with hard links to the
/// previous backup's files, which leaves that backup intact and uses no extra space.
pub(super) fn write_history(
    backup_dir: &Path,
    at: UnixMillis,
    (cluster_id, member_id): (Uuid, u64),
    history: &History,
    progress: impl Fn(),
) -> anyhow::Result<CopySummary> {
    // A failed attempt may have left the directory behind.
    let partial = backup_dir.join(format!("{PARTIAL_HISTORY_PREFIX}-{member_id}"));
    drop(fs::remove_dir_all(&partial));
    fs::create_dir_all(backup_dir)
        .and_then(|()| DirBuilder::new().mode(0o700).create(&partial))
        .and_then(|()| {
            write_atomically(
                &partial.join(CLUSTER_FILE),
                cluster_id.as_bytes(),
                Durability::Synced,
            )
        })
        .with_context(|| format!("failed to create {}", partial.display()))?;

    // Some network filesystems don't support hard links. If linking fails, `back_up` copies the
    // alerts instead.
    if let Some(previous) = newest_history(backup_dir, cluster_id)
        && let Err(error) = link_files(&previous, &partial)
    {
        tracing::warn!(%error, "failed to hard-link the previous backup's alerts, copying them instead");
    }

    let summary = history.back_up(&partial, progress)?;
    let directory = history_dir(&backup_dir.join(file_name(at)?));
    sync_directory(&partial)
        .and_then(|()| rename_durably(&partial, &directory))
        .with_context(|| format!("failed to create {}", directory.display()))?;
    Ok(summary)
}

/// Returns the history directory of this cluster's newest backup. Skips backups of other clusters,
/// including the cluster that this one was restored from, because they may have different alerts at
/// the same log positions.
fn newest_history(backup_dir: &Path, cluster_id: Uuid) -> Option<PathBuf> {
    let backups = list_backups(backup_dir).ok()?;
    let mut directories = backups.iter().rev().map(|(_, path)| history_dir(path));
    directories.find(|directory| {
        fs::read(directory.join(CLUSTER_FILE)).is_ok_and(|id| id == cluster_id.as_bytes())
    })
}

fn link_files(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        if name == ACTIVITY_DIRECTORY {
            fs::create_dir(to.join(&name))?;
            link_files(&from.join(&name), &to.join(&name))?;
        } else if name != CLUSTER_FILE {
            fs::hard_link(from.join(&name), to.join(&name))?;
        }
    }
    Ok(())
}

/// Removes the history for a backup whose state file couldn't be written.
pub(super) fn discard_history(dir: &Path, at: UnixMillis) {
    if let Ok(name) = file_name(at) {
        drop(fs::remove_dir_all(history_dir(&dir.join(name))));
    }
}

/// Returns the newest backup's timestamp. Ignores backups dated after `now`, which were written
/// with a bad clock.
pub(super) fn newest_timestamp(dir: &Path, now: UnixMillis) -> Option<UnixMillis> {
    let times = list_backups(dir).ok()?.into_iter().map(|(at, _)| at);
    times.filter(|at| *at <= now).max()
}

/// Removes backups that exceed the retention policy, and returns how many. Considers only backups
/// within `period`, which must end at the current time.
pub(super) fn prune(
    dir: &Path,
    keep: BackupRetention,
    period: RangeInclusive<UnixMillis>,
) -> io::Result<usize> {
    let now = *period.end();
    let mut backups = list_backups(dir)?;
    backups.retain(|(at, _)| period.contains(at));
    // The newest backup is always kept.
    backups.pop();

    let expired_count = match keep {
        BackupRetention::Newest(count) => backups.len().saturating_sub(count.saturating_sub(1)),
        BackupRetention::MaxAge(age) => {
            backups.partition_point(|(at, _)| Duration::from_millis(now.since_ms(*at)) > age)
        }
    };
    for (_, path) in &backups[..expired_count] {
        fs::remove_file(path)?;
        if history_dir(path).exists() {
            fs::remove_dir_all(history_dir(path))?;
        }
    }
    Ok(expired_count)
}

/// Lists the backups and their timestamps, oldest first.
fn list_backups(dir: &Path) -> io::Result<Vec<(UnixMillis, PathBuf)>> {
    let mut backups = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        backups.extend(parse_timestamp(&path).map(|at| (at, path)));
    }
    backups.sort();
    Ok(backups)
}

fn file_name(at: UnixMillis) -> anyhow::Result<String> {
    let at = Timestamp::from_millisecond(at.0.try_into()?)?;
    Ok(at.strftime(FILENAME_FORMAT).to_string())
}

/// Parses the timestamp from a backup's filename. Returns `None` for other files.
fn parse_timestamp(path: &Path) -> Option<UnixMillis> {
    let name = path.file_name()?.to_str()?;
    let time = jiff::civil::DateTime::strptime(FILENAME_FORMAT, name).ok()?;
    let at = TimeZone::UTC.to_timestamp(time).ok()?.as_millisecond();
    Some(UnixMillis(at.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 24 * 3_600_000;

    fn dir_with_daily_backups(days: u64) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for day in 0..days {
            fs::write(
                dir.path()
                    .join(file_name(UnixMillis(day * DAY_MS)).unwrap()),
                "",
            )
            .unwrap();
        }
        fs::write(dir.path().join("notes.txt"), "").unwrap();
        dir
    }

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<_> = fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn only_old_backups_are_removed() {
        let dir = dir_with_daily_backups(4);
        assert_eq!(
            newest_timestamp(dir.path(), UnixMillis(9 * DAY_MS)),
            Some(UnixMillis(3 * DAY_MS))
        );
        assert_eq!(
            prune(
                dir.path(),
                BackupRetention::Newest(2),
                UnixMillis(0)..=UnixMillis(3 * DAY_MS)
            )
            .unwrap(),
            2
        );
        let expected = [
            "notes.txt",
            "tiercel-19700103T000000Z.backup",
            "tiercel-19700104T000000Z.backup",
        ];
        assert_eq!(names(dir.path()), expected);
    }

    #[test]
    fn newest_backup_is_always_kept() {
        let dir = dir_with_daily_backups(4);
        assert_eq!(
            prune(
                dir.path(),
                BackupRetention::MaxAge(Duration::from_hours(48)),
                UnixMillis(0)..=UnixMillis(4 * DAY_MS)
            )
            .unwrap(),
            2
        );
        assert_eq!(
            prune(
                dir.path(),
                BackupRetention::MaxAge(Duration::from_hours(48)),
                UnixMillis(0)..=UnixMillis(90 * DAY_MS)
            )
            .unwrap(),
            1
        );
        assert_eq!(
            names(dir.path()),
            ["notes.txt", "tiercel-19700104T000000Z.backup"]
        );
    }

    #[test]
    fn future_dated_backup_is_ignored() {
        let dir = dir_with_daily_backups(2);
        let future_backup = file_name(UnixMillis(400 * DAY_MS)).unwrap();
        fs::write(dir.path().join(future_backup), "").unwrap();

        let now = UnixMillis(DAY_MS);
        assert_eq!(newest_timestamp(dir.path(), now), Some(now));
        let removed = prune(dir.path(), BackupRetention::Newest(2), UnixMillis(0)..=now);
        assert_eq!(removed.unwrap(), 0);
    }

    #[test]
    fn invalid_backup_leaves_no_file() {
        let dir = tempfile::tempdir().unwrap();
        let error = write(dir.path(), UnixMillis(0), b"nonsense".to_vec(), Ok).unwrap_err();
        assert!(
            format!("{error:#}").starts_with("failed to verify backup: "),
            "{error:#}"
        );
        assert!(names(dir.path()).is_empty());
    }
}
