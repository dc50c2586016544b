//! Writes a backup when one is due and this member is the designated writer, and reports backup
//! health.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use humantime::format_duration;
use tiercel_aggregator_config::BackupSchedule;
use tiercel_health::{Components, LOSS_WARNING_DURATION, State};
use tiercel_history::{CopySummary, History};
use tiercel_raft::{BackupFailure, BackupRecord, Cluster, wall_clock};
use tiercel_state::{TimeJump, UnixMillis};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use uuid::Uuid;

use super::storage;

/// How often to check whether a backup is due. Long enough for a newly started member to receive
/// its peers' backup times before the first check.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Delay after a failed backup. Short enough for the `backups` health component to recover within a
/// minute of the cause being fixed.
const RETRY_DELAY: Duration = Duration::from_secs(40);

/// Number of backup intervals after which a backup is overdue. Matches the alerts in
/// `deploy/prometheus`.
const MISSED_INTERVALS_MAX: u32 = 2;

/// A backup that makes no progress for this long is considered stuck, for example on a dead mount.
const PROGRESS_TIMEOUT: Duration = Duration::from_mins(5);

const COMPONENT: &str = "backups";

/// Writes scheduled backups until `stop` is canceled. Must be called inside a tokio runtime.
pub fn start(
    cluster: Cluster,
    history: Arc<History>,
    schedule: BackupSchedule,
    stop: CancellationToken,
) {
    tokio::spawn(async move {
        let record = BackupRecord {
            interval_ms: u64::try_from(schedule.interval.as_millis()).unwrap_or(u64::MAX),
            succeeded_at: storage::newest_timestamp(
                &schedule.directory,
                cluster.now().max(wall_clock()),
            ),
            failure: None,
        };
        let mut scheduler = BackupScheduler {
            cluster,
            history,
            schedule,
            record,
        };

        loop {
            scheduler.report(scheduler.cluster.now());
            tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL) => {}
                () = stop.cancelled() => return,
            }
            if scheduler.is_backup_writer() && scheduler.is_due(scheduler.cluster.now()) {
                scheduler.write().await;
            }
        }
    });
}

struct BackupScheduler {
    cluster: Cluster,
    history: Arc<History>,
    schedule: BackupSchedule,
    record: BackupRecord,
}

impl BackupScheduler {
    /// Updates the `backups` health component and shares this member's [`BackupRecord`] with its
    /// peers.
    fn report(&self, now: UnixMillis) {
        let local_backup_at = self.record.succeeded_at.filter(|at| is_plausible(*at, now));
        let last = self.last_backup(now).max(local_backup_at);
        let age = last.map(|last| Duration::from_secs(now.since_ms(last) / 1000));

        // Ignore a failure if any member has written a backup since.
        let failure = self
            .record
            .failure
            .as_ref()
            .filter(|failure| Some(failure.at) > last);
        let (state, reason) = match (failure, overdue_warning(age, self.schedule.interval)) {
            (Some(failure), _) => (State::Failed, failure.reason.clone()),
            (None, Some(reason)) if self.is_backup_writer() => (State::Degraded, reason),
            (None, _) => (State::Ok, String::new()),
        };

        self.cluster.components().set(COMPONENT, state, &reason);
        self.cluster
            .components()
            .record_progress(COMPONENT, PROGRESS_TIMEOUT);
        self.cluster.set_backup_record(self.record.clone());
    }

    /// Returns the time of the newest backup that any member has written.
    fn last_backup(&self, now: UnixMillis) -> Option<UnixMillis> {
        self.cluster
            .backup_records()
            .values()
            .filter_map(|record| record.succeeded_at)
            .filter(|at| is_plausible(*at, now))
            .max()
    }

    /// Whether this member writes the backups. The leader is preferred, because it has the latest
    /// state. If the leader has no backup schedule, the lowest-numbered member that has one takes
    /// over.
    fn is_backup_writer(&self) -> bool {
        let records = self.cluster.backup_records();
        let local_id = self.cluster.member_id();
        match self.cluster.status().leader {
            Some(leader) if records.contains_key(&leader) => leader == local_id,
            Some(_) => records.keys().next() == Some(&local_id),
            None => false,
        }
    }

    fn is_due(&self, now: UnixMillis) -> bool {
        let has_passed = |since: Option<UnixMillis>, delay: Duration| {
            since.is_none_or(|since| Duration::from_millis(now.since_ms(since)) >= delay)
        };
        let failed_at = self.record.failure.as_ref().map(|failure| failure.at);
        has_passed(self.last_backup(now), self.schedule.interval)
            && has_passed(failed_at, RETRY_DELAY)
    }

    async fn write(&mut self) {
        let at = self.cluster.now();
        match self.try_write(at).await {
            Ok(()) => {
                self.record.succeeded_at = Some(at);
                self.record.failure = None;
            }
            Err(error) => {
                error!(error = format!("{error:#}"), "scheduled backup failed");
                self.record.failure = Some(BackupFailure {
                    at,
                    reason: format!("{error:#}"),
                });
            }
        }
    }

    async fn try_write(&self, at: UnixMillis) -> anyhow::Result<()> {
        self.cluster.catch_up().await?;
        let backup = self.cluster.backup().await?;

        let history = self.history.clone();
        let components = self.cluster.components().clone();
        let schedule = self.schedule.clone();
        let cluster_id = self.cluster.status().cluster_id.unwrap_or_default();
        let writer = (cluster_id, self.cluster.member_id());

        // For a day after a clock jump or a restore, don't prune the backups that were written
        // before it.
        let jump = self.cluster.read(|state| state.time_jump(at));
        let prune_from = jump.map_or(UnixMillis(0), TimeJump::at);

        let work = move || {
            // Copy the history before writing the backup file. After a restart, an existing backup
            // file counts as a success, so it must not exist without the history.
            if schedule.include_history {
                back_up_history(&schedule.directory, at, writer, &history, &components)?;
            }
            let path = storage::write(&schedule.directory, at, &backup)
                .inspect_err(|_| storage::discard_history(&schedule.directory, at))?;
            info!(path = %path.display(), bytes = backup.len(), "backup written and verified");
            remove_old_backups(&schedule, prune_from..=at);
            Ok(())
        };
        tokio::task::spawn_blocking(work)
            .await
            .context("backup task panicked")?
    }
}

/// Returns false for a timestamp more than [`POLL_INTERVAL`] in the future. Trusting such a
/// timestamp would suppress backups until after that time.
fn is_plausible(at: UnixMillis, now: UnixMillis) -> bool {
    at <= now.plus(POLL_INTERVAL)
}

/// Copies the history for the backup taken at `at`, and warns if the copy is missing alerts.
/// `writer` is the cluster ID and member ID.
fn back_up_history(
    directory: &Path,
    at: UnixMillis,
    writer: (Uuid, u64),
    history: &History,
    components: &Components,
) -> anyhow::Result<()> {
    let progress = || components.record_progress(COMPONENT, PROGRESS_TIMEOUT);
    let CopySummary { alerts, missing } =
        storage::write_history(directory, at, writer, history, progress)?;
    info!(alerts, "history backed up");

    if let Some(missing) = missing {
        warn!(missing, "history backup is missing alerts");
        let reason = format!("the history backup is missing {missing}");
        components.warn(COMPONENT, &reason, LOSS_WARNING_DURATION);
    }
    Ok(())
}

/// Applies the retention policy. Failures are only logged, since the new backup is already
/// complete.
fn remove_old_backups(schedule: &BackupSchedule, period: RangeInclusive<UnixMillis>) {
    let directory = &schedule.directory;
    match storage::prune(directory, schedule.keep, period) {
        Ok(0) => {}
        Ok(removed) => info!(removed, "removed old backups"),
        Err(error) => {
            warn!(%error, directory = %directory.display(), "failed to remove old backups")
        }
    }
}

/// Returns a warning if there is no backup (`age` is `None`), or if the last backup is overdue.
fn overdue_warning(age: Option<Duration>, interval: Duration) -> Option<String> {
    let last = match age {
        None => "no backup exists".to_owned(),
        Some(age) if age > interval.saturating_mul(MISSED_INTERVALS_MAX) => {
            format!("the last backup is {} old", format_duration(age))
        }
        Some(_) => return None,
    };
    Some(format!(
        "{last}; the interval is {}",
        format_duration(interval)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_is_overdue_if_missing_or_older_than_two_intervals() {
        let check = |hours: Option<u64>| {
            overdue_warning(hours.map(Duration::from_hours), Duration::from_hours(1))
        };
        assert_eq!(check(None).unwrap(), "no backup exists; the interval is 1h");
        assert_eq!(check(Some(2)), None);
        assert_eq!(
            check(Some(3)).unwrap(),
            "the last backup is 3h old; the interval is 1h"
        );
    }
}
