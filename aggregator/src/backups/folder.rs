//! The backup directory. Other files in it are ignored.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use tiercel_aggregator_config::BackupRetention;
use tiercel_disk::DiskError;
use tiercel_history::{Contents, History};
use tiercel_state::UnixMillis;

/// Name of a backup file, with the time of the backup in UTC.
const NAME: &str = "tiercel-%Y%m%dT%H%M%SZ.backup";

/// Only the owner may read a backup: its alerts contain user names, file names and command lines.
const FILE_MODE: u32 = 0o600;

/// Writes a backup. The file gets its final name only after it was read back and verified, so every
/// file with this name is complete.
pub(super) fn write(folder: &Path, at: UnixMillis, backup: &[u8]) -> anyhow::Result<PathBuf> {
    fs::create_dir_all(folder).with_context(|| format!("failed to create {}", folder.display()))?;
    let path = folder.join(name(at)?);
    let partial = path.with_added_extension("partial");

    let written = write_durably(&partial, backup)
        .map_err(DiskError::from)
        .with_context(|| format!("failed to write {}", partial.display()))
        .and_then(|()| tiercel_raft::verify_backup(&partial).context("failed to verify backup"))
        .and_then(|_| {
            fs::rename(&partial, &path)
                .with_context(|| format!("failed to rename partial file to {}", path.display()))
        });
    if written.is_err() {
        // The removal only frees disk space, so its own error is not reported.
        drop(fs::remove_file(&partial));
    }
    written.map(|()| path)
}

/// Adds new alerts to the copy of the history in the backup directory.
pub(super) fn write_history(
    folder: &Path,
    history: &History,
    progress: impl Fn(),
) -> anyhow::Result<Contents> {
    let copy = folder.join(tiercel_history::DIRECTORY);
    let created = fs::create_dir_all(folder)
        .and_then(|()| DirBuilder::new().recursive(true).mode(0o700).create(&copy));
    created.with_context(|| format!("failed to create {}", copy.display()))?;
    Ok(history.back_up(folder, progress)?)
}

fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .create(true)
        .truncate(true)
        .write(true)
        .mode(FILE_MODE)
        .open(path)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()
}

/// Returns the time of the newest backup in the directory.
pub(super) fn newest(folder: &Path) -> Option<UnixMillis> {
    backups(folder).ok()?.into_iter().map(|(at, _)| at).max()
}

/// Removes backups that exceed the retention, and returns their number.
pub(super) fn tidy(folder: &Path, keep: BackupRetention, now: UnixMillis) -> io::Result<usize> {
    let mut backups = backups(folder)?;
    backups.sort();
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
    }
    Ok(old)
}

/// Lists the backups in the directory with their times, in no particular order.
fn backups(folder: &Path) -> io::Result<Vec<(UnixMillis, PathBuf)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        found.extend(made_at(&path).map(|at| (at, path)));
    }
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
        assert_eq!(newest(folder.path()), Some(UnixMillis(3 * DAY_MS)));
        assert_eq!(
            tidy(
                folder.path(),
                BackupRetention::Newest(2),
                UnixMillis(3 * DAY_MS)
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
                UnixMillis(4 * DAY_MS)
            )
            .unwrap(),
            2
        );
        assert_eq!(
            tidy(
                folder.path(),
                BackupRetention::For(Duration::from_hours(48)),
                UnixMillis(90 * DAY_MS)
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
