//! Writes a backup when one is due and this member is the leader, and reports backup health.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use humantime::format_duration;
use tiercel_aggregator_config::{BackupSchedule, CurrentConfig, Directories};
use tiercel_api::{BackupFile, ClusterKeys};
use tiercel_health::{Check, Components, LOSS_WARNING_DURATION, State};
use tiercel_history::{CopySummary, History};
use tiercel_raft::{BackupFailure, BackupRecord, Cluster, wall_clock};
use tiercel_state::{ConfigVersion, TimeJump, UnixMillis, rfc3339};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use uuid::Uuid;

use super::storage;

/// How often to check whether a backup is due. Long enough for a newly started member to receive
/// its peers' backup times before the first check.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// How often to check whether backups have been turned on.
const DISABLED_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Delay after a failed backup. Short enough for the `backups` health component to recover within a
/// minute of the cause being fixed.
const RETRY_DELAY: Duration = Duration::from_secs(40);

/// Number of backup intervals after which a backup is overdue. Matches the alerts in
/// `deploy/prometheus`.
const MISSED_INTERVALS_MAX: u32 = 2;

/// A backup that makes no progress for this long is considered stuck, for example on a dead mount.
const PROGRESS_TIMEOUT: Duration = Duration::from_mins(5);

/// How long to warn after backups are turned off. Long enough for every on-call shift to see it.
const DISABLED_WARNING_DURATION: Duration = Duration::from_hours(24);

/// Writes scheduled backups until `stop` is canceled. Must be called inside a tokio runtime.
pub fn start(
    cluster: Cluster,
    history: Arc<History>,
    config: CurrentConfig,
    keys: Option<Arc<ClusterKeys>>,
    stop: CancellationToken,
) {
    tokio::spawn(stop.run_until_cancelled_owned(async move {
        loop {
            let schedule = config.get().backups.clone();
            match schedule {
                Some(schedule) => {
                    let scheduler = BackupScheduler::new(
                        cluster.clone(),
                        history.clone(),
                        keys.clone(),
                        schedule,
                    );
                    scheduler.run_until_changed(&config).await;
                }
                None => {
                    report_disabled(&cluster, &config);
                    tokio::time::sleep(DISABLED_POLL_INTERVAL).await;
                }
            }
        }
    }));
}

/// Reports when backups were turned off, if the cluster had any. Only the leader warns, so that the
/// cluster raises a single alert.
fn report_disabled(cluster: &Cluster, config: &CurrentConfig) {
    cluster.set_backup_record(None);
    let components = cluster.components();

    let active_version = config.status().version;
    if config.get().source.key_hashes.is_set("backup.directory") {
        let reason = "this member cannot use `backup.directory`; see its `config` component";
        components.record_progress(Check::Backups, PROGRESS_TIMEOUT);
        return components.set(Check::Backups, State::Failed, reason);
    }

    // `backup.directory` isn't set, so the last version that changed it removed it.
    let last_change = cluster.read(|state| {
        let mut versions = state
            .config()
            .iter()
            .skip_while(|version| version.number > active_version);
        let changed_directory = |version: &&ConfigVersion| {
            version
                .changed_keys
                .iter()
                .any(|key| key == "backup.directory")
        };
        versions.find(changed_directory).cloned()
    });
    let Some(ConfigVersion {
        number, at, author, ..
    }) = last_change
    else {
        return components.retain(|id| !id.is(Check::Backups));
    };

    let is_recent = cluster.now() < at.plus(DISABLED_WARNING_DURATION);
    let state = if is_recent && cluster.ensure_leader().is_ok() {
        State::Degraded
    } else {
        State::Ok
    };
    let reason = format!(
        "scheduled backups ended at {}, when {author} removed `backup` in configuration version \
         {number}",
        rfc3339(at)
    );
    components.set(Check::Backups, state, &reason);
    components.record_progress(Check::Backups, PROGRESS_TIMEOUT);
}

struct BackupScheduler {
    cluster: Cluster,
    history: Arc<History>,
    keys: Option<Arc<ClusterKeys>>,
    schedule: BackupSchedule,
    record: BackupRecord,
}

impl BackupScheduler {
    fn new(
        cluster: Cluster,
        history: Arc<History>,
        keys: Option<Arc<ClusterKeys>>,
        schedule: BackupSchedule,
    ) -> Self {
        let now = cluster.now().max(wall_clock());
        let record = BackupRecord {
            interval_ms: u64::try_from(schedule.interval.as_millis()).unwrap_or(u64::MAX),
            succeeded_at: storage::newest_timestamp(&schedule.directory, now),
            failure: None,
        };
        Self {
            cluster,
            history,
            keys,
            schedule,
            record,
        }
    }

    async fn run_until_changed(mut self, config: &CurrentConfig) {
        let mut configs = config.subscribe();

        loop {
            self.report(self.cluster.now());
            let change = configs.wait_for(|config| config.backups.as_ref() != Some(&self.schedule));
            if tokio::time::timeout(POLL_INTERVAL, change).await.is_ok() {
                return;
            }

            if self.is_backup_writer() && self.is_due(self.cluster.now()) {
                self.write(config.directories()).await;
            }
        }
    }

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

        self.cluster
            .components()
            .set(Check::Backups, state, &reason);
        self.cluster
            .components()
            .record_progress(Check::Backups, PROGRESS_TIMEOUT);
        self.cluster.set_backup_record(Some(self.record.clone()));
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

    /// The leader writes the backups, because it has the latest state. A cluster on hold may have
    /// the original cluster's backup directory mounted.
    fn is_backup_writer(&self) -> bool {
        self.cluster.status().leader == Some(self.cluster.member_id()) && !self.cluster.is_on_hold()
    }

    fn is_due(&self, now: UnixMillis) -> bool {
        let has_passed = |since: Option<UnixMillis>, delay: Duration| {
            since.is_none_or(|since| Duration::from_millis(now.since_ms(since)) >= delay)
        };
        let failed_at = self.record.failure.as_ref().map(|failure| failure.at);
        has_passed(self.last_backup(now), self.schedule.interval)
            && has_passed(failed_at, RETRY_DELAY)
    }

    async fn write(&mut self, directories: Arc<Directories>) {
        let at = self.cluster.now();
        match self.try_write(at, directories).await {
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

    async fn try_write(&self, at: UnixMillis, directories: Arc<Directories>) -> anyhow::Result<()> {
        self.cluster.catch_up().await?;
        let state = self.cluster.backup().await?;

        let cluster = self.cluster.clone();
        let keys = self.keys.clone();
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
            let seal = |state| seal(state, &cluster, &directories, keys.as_deref());
            let path = storage::write(&schedule.directory, at, state, seal)
                .inspect_err(|_| storage::discard_history(&schedule.directory, at))?;
            info!(path = %path.display(), "backup written and verified");
            remove_old_backups(&schedule, prune_from..=at);
            Ok(())
        };
        tokio::task::spawn_blocking(work)
            .await
            .context("backup task panicked")?
    }
}

/// Returns the contents of the backup file, and reports anything that is missing from it.
fn seal(
    state: Vec<u8>,
    cluster: &Cluster,
    directories: &Directories,
    keys: Option<&ClusterKeys>,
) -> anyhow::Result<Vec<u8>> {
    let backup = BackupFile::create(state, cluster, directories, keys)?;

    for reason in backup.warnings() {
        warn!(reason, "backup is incomplete");
    }
    if let Some(reason) = &backup.missing_secrets {
        cluster
            .components()
            .warn(Check::Backups, reason, LOSS_WARNING_DURATION);
    }
    Ok(backup.bytes)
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
    let progress = || components.record_progress(Check::Backups, PROGRESS_TIMEOUT);
    let CopySummary { alerts, missing } =
        storage::write_history(directory, at, writer, history, progress)?;
    info!(alerts, "history backed up");

    if let Some(missing) = missing {
        warn!(missing, "history backup is missing alerts");
        let reason = format!("the history backup is missing {missing}");
        components.warn(Check::Backups, &reason, LOSS_WARNING_DURATION);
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
