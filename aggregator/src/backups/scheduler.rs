//! The periodic task: checks whether a backup is due and whether this member must write it.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use humantime::format_duration;
use tiercel_aggregator_config::Schedule;
use tiercel_health::{Components, LOSS_SHOWN, State};
use tiercel_history::{Contents, History};
use tiercel_raft::{BackupFailure, BackupRecord, Cluster, wall_clock};
use tiercel_state::{TimeJump, UnixMillis};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use uuid::Uuid;

use super::folder;

/// Interval between checks. A member that has just started receives the backup times of the others
/// before its first check.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Delay after a failed backup. It is short enough that the component `backups` is ok within a
/// minute after the cause is repaired.
const RETRY_INTERVAL: Duration = Duration::from_secs(40);

/// Number of intervals after which a backup is overdue, as in the alerts in `deploy/prometheus`.
const MISSED_MAX: u32 = 2;

/// A backup that makes no progress for this long counts as stuck, for example on a dead mount.
const PROGRESS_TIMEOUT: Duration = Duration::from_mins(5);

const COMPONENT: &str = "backups";

/// Writes scheduled backups until `stop` is cancelled. Must be called inside a tokio runtime.
pub fn start(cluster: Cluster, history: Arc<History>, schedule: Schedule, stop: CancellationToken) {
    tokio::spawn(async move {
        let record = BackupRecord {
            every_ms: u64::try_from(schedule.interval.as_millis()).unwrap_or(u64::MAX),
            succeeded_at: folder::newest(&schedule.directory, cluster.now().max(wall_clock())),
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
    schedule: Schedule,
    record: BackupRecord,
}

impl BackupScheduler {
    /// Updates the state of the component `backups`, and publishes the record of this member.
    fn report(&self, now: UnixMillis) {
        let own = self.record.succeeded_at.filter(|at| is_plausible(*at, now));
        let last = self.last_backup(now).max(own);
        let age = last.map(|last| Duration::from_secs(now.since_ms(last) / 1000));

        // A failure no longer counts if any member has written a backup since.
        let failure = self
            .record
            .failure
            .as_ref()
            .filter(|failure| Some(failure.at) > last);
        let (state, reason) = match (failure, overdue(age, self.schedule.interval)) {
            (Some(failure), _) => (State::Failed, failure.reason.clone()),
            (None, Some(reason)) if self.is_backup_writer() => (State::Degraded, reason),
            (None, _) => (State::Ok, String::new()),
        };

        self.cluster.components().set(COMPONENT, state, &reason);
        self.cluster
            .components()
            .progress(COMPONENT, PROGRESS_TIMEOUT);
        self.cluster.note_backups(self.record.clone());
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
    /// state. If it has no backup schedule, the member with a schedule and the lowest ID writes
    /// them.
    fn is_backup_writer(&self) -> bool {
        let records = self.cluster.backup_records();
        let own = self.cluster.node();
        match self.cluster.status().leader {
            Some(leader) if records.contains_key(&leader) => leader == own,
            Some(_) => records.keys().next() == Some(&own),
            None => false,
        }
    }

    fn is_due(&self, now: UnixMillis) -> bool {
        let has_passed = |since: Option<UnixMillis>, pause: Duration| {
            since.is_none_or(|since| Duration::from_millis(now.since_ms(since)) >= pause)
        };
        let failed_at = self.record.failure.as_ref().map(|failure| failure.at);
        has_passed(self.last_backup(now), self.schedule.interval)
            && has_passed(failed_at, RETRY_INTERVAL)
    }

    async fn write(&mut self) {
        let at = self.cluster.now();
        match self.try_to_write(at).await {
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

    async fn try_to_write(&self, at: UnixMillis) -> anyhow::Result<()> {
        self.cluster.catch_up().await?;
        let backup = self.cluster.backup().await?;

        let history = self.history.clone();
        let components = self.cluster.components().clone();
        let schedule = self.schedule.clone();
        let cluster = self.cluster.status().cluster_id.unwrap_or_default();
        let writer = (cluster, self.cluster.node());

        // After a jump of the time or a restore, the backups from before it stay for a day.
        let jump = self.cluster.read(|state| state.time_jump(at));
        let counted_since = jump.map_or(UnixMillis(0), TimeJump::at);

        let work = move || {
            // Copy the history before writing the backup file. After a restart, an existing backup
            // file counts as a success, so it must not exist without the history.
            if schedule.include_history {
                back_up_history(&schedule.directory, at, writer, &history, &components)?;
            }
            let path = folder::write(&schedule.directory, at, &backup)
                .inspect_err(|_| folder::discard_history(&schedule.directory, at))?;
            info!(path = %path.display(), bytes = backup.len(), "backup written and verified");
            remove_old_backups(&schedule, counted_since..=at);
            Ok(())
        };
        tokio::task::spawn_blocking(work)
            .await
            .context("backup task panicked")?
    }
}

/// Whether a backup can have been made at the time `at`. A time in the future must be ignored,
/// because no further backup would be due until then.
fn is_plausible(at: UnixMillis, now: UnixMillis) -> bool {
    at <= now.plus(POLL_INTERVAL)
}

/// Copies the history for the backup of this time, and warns if alerts are missing in the copy.
/// `writer` has the IDs of the cluster and of this node.
fn back_up_history(
    directory: &Path,
    at: UnixMillis,
    writer: (Uuid, u64),
    history: &History,
    components: &Components,
) -> anyhow::Result<()> {
    let progress = || components.progress(COMPONENT, PROGRESS_TIMEOUT);
    let Contents { alerts, missing } =
        folder::write_history(directory, at, writer, history, progress)?;
    info!(alerts, "history backed up");

    if let Some(missing) = missing {
        warn!(missing, "backup of the history lacks alerts");
        let reason = format!("the backup of the history lacks {missing}");
        components.warn(COMPONENT, &reason, LOSS_SHOWN);
    }
    Ok(())
}

/// Applies the retention. A failure is only logged, because the new backup is complete anyway.
fn remove_old_backups(schedule: &Schedule, counted: RangeInclusive<UnixMillis>) {
    let directory = &schedule.directory;
    match folder::tidy(directory, schedule.keep, counted) {
        Ok(0) => {}
        Ok(removed) => info!(removed, "removed old backups"),
        Err(error) => {
            warn!(%error, directory = %directory.display(), "failed to remove old backups")
        }
    }
}

/// Returns a warning if there is no backup (`age` is `None`), or if the last backup is overdue.
fn overdue(age: Option<Duration>, interval: Duration) -> Option<String> {
    let last = match age {
        None => "no backup exists".to_owned(),
        Some(age) if age > interval.saturating_mul(MISSED_MAX) => {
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
    fn backup_is_overdue_after_two_intervals_or_if_there_is_none() {
        let check =
            |hours: Option<u64>| overdue(hours.map(Duration::from_hours), Duration::from_hours(1));
        assert_eq!(check(None).unwrap(), "no backup exists; the interval is 1h");
        assert_eq!(check(Some(2)), None);
        assert_eq!(
            check(Some(3)).unwrap(),
            "the last backup is 3h old; the interval is 1h"
        );
    }
}
