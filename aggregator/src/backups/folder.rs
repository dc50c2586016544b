//! The backup directory. A backup is a file with the state, and optionally a directory with the alerts.
//! A completed backup is never changed. Other files in the directory are ignored.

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
use tiercel_history::{ACTIVITY_DIRECTORY, Contents, History};
use tiercel_state::UnixMillis;
use uuid::Uuid;

/// Name of a backup file, with the time of the backup in UTC.
const NAME: &str = "tiercel-%Y%m%dT%H%M%SZ.backup";

/// The directory with the alerts of a backup that is being written. The ID of the node follows, because
/// the previous leader may still be writing to a shared folder.
const PARTIAL_HISTORY: &str = "history.partial";

/// The file in a directory of alerts that has the ID of their cluster.
const CLUSTER_FILE: &str = "cluster";

/// Writes a backup. The file gets its final name only after it was read back and verified, so every
/// file with this name is complete.
pub(super) fn write(folder: &Path, at: UnixMillis, backup: &[u8]) -> anyhow::Result<PathBuf> {
    fs::create_dir_all(folder).with_context(|| format!("failed to create {}", folder.display()))?;
    let path = folder.join(name(at)?);
    let failed = |error: io::Error| {
        anyhow::Error::new(DiskError::from(error))
            .context(format!("failed to write {}", path.display()))
    };

    let mut file = AtomicFile::create(&path, Durability::Synced).map_err(failed)?;
    file.write_all(backup).map_err(failed)?;
    tiercel_raft::verify_backup(file.temporary_path()).context("failed to verify backup")?;
    file.commit().map_err(failed)?;
    Ok(path)
}

/// Returns the directory with the alerts of a backup file.
pub fn history_of(backup: &Path) -> PathBuf {
    backup.with_extension("history")
}

/// Writes the alerts for the backup of this time. Its directory begins with hard links to the files
/// of the previous backup, which therefore stays as it is and costs no further space.
pub(super) fn write_history(
    folder: &Path,
    at: UnixMillis,
    (cluster, node): (Uuid, u64),
    history: &History,
    progress: impl Fn(),
) -> anyhow::Result<Contents> {
    // An attempt that failed may have left the directory behind.
    let partial = folder.join(format!("{PARTIAL_HISTORY}-{node}"));
    drop(fs::remove_dir_all(&partial));
    fs::create_dir_all(folder)
        .and_then(|()| DirBuilder::new().mode(0o700).create(&partial))
        .and_then(|()| {
            write_atomically(
                &partial.join(CLUSTER_FILE),
                cluster.as_bytes(),
                Durability::Synced,
            )
        })
        .with_context(|| format!("failed to create {}", partial.display()))?;

    // Without hard links, as on some network file systems, all alerts are copied.
    if let Some(previous) = newest_history(folder, cluster)
        && let Err(error) = link_files(&previous, &partial)
    {
        tracing::warn!(%error, "failed to link the alerts of the previous backup, copying them");
    }

    let contents = history.back_up(&partial, progress)?;
    let directory = history_of(&folder.join(name(at)?));
    sync_directory(&partial)
        .and_then(|()| rename_durably(&partial, &directory))
        .with_context(|| format!("failed to create {}", directory.display()))?;
    Ok(contents)
}

/// Returns the directory with the alerts of the newest backup of this cluster. Backups of other
/// clusters are skipped, even those of the cluster that this one was restored from: they may have
/// other alerts at the same positions of the history.
fn newest_history(folder: &Path, cluster: Uuid) -> Option<PathBuf> {
    let backups = backups(folder).ok()?;
    let mut directories = backups.iter().rev().map(|(_, path)| history_of(path));
    directories.find(|directory| {
        fs::read(directory.join(CLUSTER_FILE)).is_ok_and(|id| id == cluster.as_bytes())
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

/// Removes the alerts for the backup of this time, whose file could not be written.
pub(super) fn discard_history(folder: &Path, at: UnixMillis) {
    if let Ok(name) = name(at) {
        drop(fs::remove_dir_all(history_of(&folder.join(name))));
    }
}

/// Returns the time of the newest backup in the directory. Backups from after `now` are from a wrong
/// clock, and do not count.
pub(super) fn newest(folder: &Path, now: UnixMillis) -> Option<UnixMillis> {
    let times = backups(folder).ok()?.into_iter().map(|(at, _)| at);
    times.filter(|at| *at <= now).max()
}

/// Removes backups that exceed the retention, and returns their number. Only backups in the period
/// `counted` are counted and removed; its end is the present time.
pub(super) fn tidy(
    folder: &Path,
    keep: BackupRetention,
    counted: RangeInclusive<UnixMillis>,
) -> io::Result<usize> {
    let now = *counted.end();
    let mut backups = backups(folder)?;
    backups.retain(|(at, _)| counted.contains(at));
    // The newest backup is always kept.
    backups.pop();

    let old = match keep {
        BackupRetention::Newest(count) => backups.len().saturating_sub(count.saturating_sub(1)),
        BackupRetention::For(age) => {
            backups.partition_point(|(at, _)| Duration::from_millis(now.since_ms(*at)) > age)
        }
    };
    for (_, path) in &backups[..old] {
        fs::remove_file(path)?;
        if history_of(path).exists() {
            fs::remove_dir_all(history_of(path))?;
        }
    }
    Ok(old)
}

/// Lists the backups in the directory with their times, the oldest first.
fn backups(folder: &Path) -> io::Result<Vec<(UnixMillis, PathBuf)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        found.extend(made_at(&path).map(|at| (at, path)));
    }
    found.sort();
    Ok(found)
}

fn name(at: UnixMillis) -> anyhow::Result<String> {
    let at = Timestamp::from_millisecond(at.0.try_into()?)?;
    Ok(at.strftime(NAME).to_string())
}

/// Parses the time of a backup from its file name. Returns `None` for other files.
fn made_at(path: &Path) -> Option<UnixMillis> {
    let name = path.file_name()?.to_str()?;
    let time = jiff::civil::DateTime::strptime(NAME, name).ok()?;
    let at = TimeZone::UTC.to_timestamp(time).ok()?.as_millisecond();
    Some(UnixMillis(at.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 24 * 3_600_000;

    fn folder_of(days: u64) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        for day in 0..days {
            fs::write(
                folder.path().join(name(UnixMillis(day * DAY_MS)).unwrap()),
                "",
            )
            .unwrap();
        }
        fs::write(folder.path().join("notes.txt"), "").unwrap();
        folder
    }

    fn names(folder: &Path) -> Vec<String> {
        let mut names: Vec<_> = fs::read_dir(folder)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn only_old_backups_are_removed() {
        let folder = folder_of(4);
        assert_eq!(
            newest(folder.path(), UnixMillis(9 * DAY_MS)),
            Some(UnixMillis(3 * DAY_MS))
        );
        assert_eq!(
            tidy(
                folder.path(),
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
        assert_eq!(names(folder.path()), expected);
    }

    #[test]
    fn newest_backup_is_always_kept() {
        let folder = folder_of(4);
        assert_eq!(
            tidy(
                folder.path(),
                BackupRetention::For(Duration::from_hours(48)),
                UnixMillis(0)..=UnixMillis(4 * DAY_MS)
            )
            .unwrap(),
            2
        );
        assert_eq!(
            tidy(
                folder.path(),
                BackupRetention::For(Duration::from_hours(48)),
                UnixMillis(0)..=UnixMillis(90 * DAY_MS)
            )
            .unwrap(),
            1
        );
        assert_eq!(
            names(folder.path()),
            ["notes.txt", "tiercel-19700104T000000Z.backup"]
        );
    }

    #[test]
    fn backup_from_a_wrong_clock_neither_delays_nor_replaces_others() {
        let folder = folder_of(2);
        let from_the_future = name(UnixMillis(400 * DAY_MS)).unwrap();
        fs::write(folder.path().join(from_the_future), "").unwrap();

        let now = UnixMillis(DAY_MS);
        assert_eq!(newest(folder.path(), now), Some(now));
        let removed = tidy(
            folder.path(),
            BackupRetention::Newest(2),
            UnixMillis(0)..=now,
        );
        assert_eq!(removed.unwrap(), 0);
    }

    #[test]
    fn invalid_backup_leaves_no_file() {
        let folder = tempfile::tempdir().unwrap();
        let error = write(folder.path(), UnixMillis(0), b"nonsense").unwrap_err();
        assert!(
            format!("{error:#}").starts_with("failed to verify backup: "),
            "{error:#}"
        );
        assert!(names(folder.path()).is_empty());
    }
}
