//! Activates each shared configuration version as soon as it is replicated to this member, and
//! submits local file changes to the cluster.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tiercel_config::{KeyHashes, environment};
use tiercel_health::State;
use tiercel_raft::Cluster;
use tiercel_state::{Author, AuthorKind, NewConfig, UserAction};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use crate::{
    Config, ConfigStatus, CurrentConfig, SecretFiles, SharedConfig, last_valid, shared_cache,
};

/// How often to poll the file and retry unavailable receivers. Without a SIGHUP, a change takes
/// effect only after two identical reads, because an editor may still be writing the file.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// How often to retry a submission while there is no leader, for example right after startup.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The file watcher is considered stuck after this long without progress. The timeout exceeds the
/// time that a submission can spend waiting for the leader.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

/// How often a member logs that it is still waiting for the shared configuration.
const WAIT_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The name of this component in health reports.
pub const COMPONENT: &str = "config";

/// Spawns tasks that follow the cluster's configuration and watch the local file until `stop` is
/// canceled. Must be called from within a tokio runtime.
pub fn start(
    cluster: &Cluster,
    current: &CurrentConfig,
    config: &Config,
    file: &Path,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    // SIGHUP triggers a reload. Each task needs its own listener.
    let hangup = || signal(SignalKind::hangup()).context("failed to listen for SIGHUP");

    // The file was parsed at startup but hasn't been submitted to the cluster yet.
    let is_valid = config.file_errors.is_empty();
    let watcher = FileWatcher {
        cluster: cluster.clone(),
        current: current.clone(),
        file: file.to_owned(),
        startup_key_hashes: config.key_hashes.clone(),
        text: config.text.clone(),
        data_dir: config.data_dir.clone(),
        is_parsed: is_valid,
        unsubmitted: is_valid.then(|| config.shared.clone()),
    };
    if is_valid {
        last_valid::save(file, &config.text, &config.data_dir);
    } else {
        watcher.reject(config.file_errors.clone());
    }

    report_health(cluster, current);
    tokio::spawn(follow_versions(
        cluster.clone(),
        current.clone(),
        config.data_dir.clone(),
        hangup()?,
        stop.clone(),
    ));
    tokio::spawn(watcher.run(hangup()?, stop.clone()));
    Ok(())
}

/// Waits until this member can route alerts. A member whose file has no shared sections must first
/// receive them from the leader. This only delays the member's first startup.
pub async fn wait_for_routes(cluster: &Cluster, current: &CurrentConfig, secrets: &SecretFiles) {
    let mut logged_at = Instant::now();
    while current.get().is_absent() {
        // A new member replays every old configuration version from the Raft log. Catch up first to
        // avoid routing alerts with a stale version.
        if cluster.catch_up().await.is_ok() {
            secrets.synchronize(cluster).await;
            let is_reload = false;
            activate_current_version(cluster, current, is_reload).await;
        }

        if logged_at.elapsed() >= WAIT_LOG_INTERVAL {
            logged_at = Instant::now();
            warn!(
                "waiting for the shared configuration; check that the leader can reach \
                 `listen.raft`"
            );
        }
        sleep(RETRY_INTERVAL).await;
    }
}

async fn follow_versions(
    cluster: Cluster,
    current: CurrentConfig,
    data_dir: PathBuf,
    mut hangup: Signal,
    stop: CancellationToken,
) {
    let secrets = SecretFiles::new(&data_dir);
    let mut version = cluster.config_version();
    // The version may have changed since startup, so run the first iteration immediately.
    version.mark_changed();

    loop {
        let has_errors = !current.status().receiver_errors.is_empty();
        let is_reload = tokio::select! {
            Ok(()) = version.changed() => false,
            () = sleep(POLL_INTERVAL), if has_errors => false,
            () = wait_for_file_change(&current) => false,
            Some(()) = hangup.recv() => true,
            () = stop.cancelled() => return,
        };
        secrets.synchronize(&cluster).await;
        activate_current_version(&cluster, &current, is_reload).await;
        report_health(&cluster, &current);
        shared_cache::save(current.get(), &data_dir).await;
    }
}

/// Waits until a file that the active configuration reads has changed.
async fn wait_for_file_change(current: &CurrentConfig) {
    loop {
        sleep(POLL_INTERVAL).await;
        let config = current.get();
        if let Ok(true) = tokio::task::spawn_blocking(move || config.files.have_changed()).await {
            return;
        }
    }
}

fn report_health(cluster: &Cluster, current: &CurrentConfig) {
    let is_outdated = cluster.read(|state| state.config().is_outdated(cluster.member_id()));

    // Both `follow_versions` and the file watcher call this function. Hold the status lock until
    // the health is set, so that neither task reports a stale result.
    let status = current.status();
    let (state, reason) = match first_problem(&status, is_outdated) {
        Some(problem) => (State::Degraded, problem),
        None => {
            let version = status.version;
            (
                State::Ok,
                format!("shared configuration version {version} is active"),
            )
        }
    };
    cluster.components().set(COMPONENT, state, &reason);
}

/// Describes the most important configuration problem, if any.
fn first_problem(status: &ConfigStatus, is_outdated: bool) -> Option<String> {
    if let Some(error) = status.file_errors.first() {
        Some(format!("ignoring invalid configuration file: {error}"))
    } else if let Some(error) = status.receiver_errors.first() {
        Some(format!(
            "some receivers are unavailable on this member: {error}"
        ))
    } else if let Some(error) = status.startup_errors.first() {
        Some(format!("{error}; fix the problem and restart this member"))
    } else if !status.changed_keys.is_empty() {
        Some(format!(
            "restart this member to apply changes to {}",
            status.changed_keys
        ))
    } else if is_outdated {
        Some(format!(
            "the configuration file differs from the cluster's active version ({})",
            status.version
        ))
    } else {
        None
    }
}

/// Activates the cluster's current shared configuration, if any. With `is_reload`, receivers are
/// recreated even if nothing changed, so that they reread their secret files.
pub async fn activate_current_version(cluster: &Cluster, current: &CurrentConfig, is_reload: bool) {
    let Some(version) = cluster.read(|state| state.config().current().cloned()) else {
        return;
    };

    let number = version.number;
    let text = version.text.unwrap_or_default();
    let name = format!("shared configuration version {number}");
    let directories = current.directories();
    let parsed =
        tokio::task::spawn_blocking(move || crate::read_shared(&name, &text, &directories)).await;
    let Ok((config, errors, _)) = parsed else {
        return;
    };

    // These errors, such as a missing secret file, are local to this member and don't prevent
    // activation. Reactivate the version whenever the errors change, for example when the missing
    // file appears.
    let errors = errors.lines();
    let previous_errors = std::mem::replace(&mut current.status().receiver_errors, errors.clone());
    // `config` is `None` if the version came from a newer release and can't be parsed.
    let has_new_version = config.is_some() && current.status().version != number;
    let has_new_errors = previous_errors != errors;
    let has_new_files = config
        .as_ref()
        .is_some_and(|config| config.files != current.get().files);
    if !has_new_version && !has_new_errors && !has_new_files && !is_reload {
        return;
    }

    for error in errors {
        error!(
            error,
            "part of the shared configuration is unusable on this member, retrying"
        );
    }

    let Some(config) = config else { return };
    current.set(config);
    current.status().version = number;
    info!(version = number, author = %version.author, "activated shared configuration");
}

/// Watches this member's configuration file.
struct FileWatcher {
    cluster: Cluster,
    current: CurrentConfig,
    file: PathBuf,
    data_dir: PathBuf,
    /// Used to detect changes to keys that require a restart.
    startup_key_hashes: KeyHashes,
    text: String,
    /// Whether `text` parsed successfully and its warnings were logged.
    is_parsed: bool,
    /// Shared sections that the cluster hasn't received yet.
    unsubmitted: Option<Arc<SharedConfig>>,
}

impl FileWatcher {
    async fn run(mut self, mut hangup: Signal, stop: CancellationToken) {
        loop {
            self.cluster
                .components()
                .record_progress(COMPONENT, PROGRESS_TIMEOUT);
            let delay = if self.unsubmitted.is_some() {
                RETRY_INTERVAL
            } else {
                POLL_INTERVAL
            };
            let is_reload = tokio::select! {
                () = sleep(delay) => false,
                Some(()) = hangup.recv() => true,
                () = stop.cancelled() => return,
            };
            self.check(is_reload).await;
            report_health(&self.cluster, &self.current);
        }
    }

    /// Reads the file and submits its shared sections if they changed. `is_reload` is set on
    /// SIGHUP.
    async fn check(&mut self, is_reload: bool) {
        match tokio::fs::read_to_string(&self.file).await {
            Ok(text) if text == self.text => {}
            Ok(text) => {
                self.text = text;
                self.is_parsed = false;
                self.unsubmitted = None;
                // An editor may still be writing, so wait for the next check to see the same
                // contents. SIGHUP implies that the file is complete.
                if !is_reload {
                    return;
                }
            }
            Err(error) => {
                self.is_parsed = false;
                return self.reject(vec![format!(
                    "failed to read {}: {error}",
                    self.file.display()
                )]);
            }
        }

        if !self.is_parsed {
            self.parse().await;
        }
        if let Some(config) = self.unsubmitted.take()
            && !self.submit(&config).await
        {
            self.unsubmitted = Some(config);
        }
    }

    /// Parses the file's contents. An invalid configuration is reparsed on every check, because it
    /// may only be invalid until a file that it references appears.
    async fn parse(&mut self) {
        let file = self.file.clone();
        let text = self.text.clone();
        let data_dir = self.data_dir.clone();
        let task = tokio::task::spawn_blocking(move || {
            Config::parse(&file, &text, environment())
                .inspect(|_| last_valid::save(&file, &text, &data_dir))
        });
        let config = match task.await {
            Ok(Ok(config)) => config,
            Ok(Err(errors)) => return self.reject(errors.lines()),
            Err(_) => return,
        };

        self.is_parsed = true;
        self.current.status().file_errors.clear();
        config.log_warnings();

        let changed = self
            .startup_key_hashes
            .changed(&config.key_hashes)
            .join(", ");
        if !changed.is_empty() {
            warn!(file = %self.file.display(), changed, "restart this member to apply the changed keys");
        }
        self.current.status().changed_keys = changed;

        self.unsubmitted = Some(config.shared);
    }

    fn reject(&self, errors: Vec<String>) {
        let mut status = self.current.status();
        if status.file_errors != errors {
            for error in &errors {
                error!(
                    error,
                    "configuration file is invalid; keeping the active configuration"
                );
            }
            status.file_errors = errors;
        }
    }

    /// Submits the shared sections unless the cluster already has them. Returns false if the caller
    /// should retry later.
    async fn submit(&self, config: &SharedConfig) -> bool {
        let member_id = self.cluster.member_id();
        let digest = config.digest();

        // The cluster stores the digest of each member's last submitted file.
        let (has_version, is_submitted) = self.cluster.read(|state| {
            let versions = state.config();
            (
                versions.current().is_some(),
                versions.file_digest(member_id) == Some(digest),
            )
        });

        if !is_submitted {
            if !has_version && self.cluster.ensure_leader().is_err() {
                // The initial version comes from the first leader's file. Other members wait for
                // it.
                return false;
            }

            let changes = self
                .current
                .get()
                .source
                .key_hashes
                .changed(&config.source.key_hashes)
                .join(", ");
            let text = config.source.text.as_str().into();
            let new_config = NewConfig {
                text,
                digest,
                changed_keys: changes.into(),
                source_member: Some(member_id),
                base_version: None,
            };

            let author = Author::new(AuthorKind::Member, self.cluster.name());
            if let Err(error) = self
                .cluster
                .apply_user_action(author, UserAction::ApplyConfig(new_config))
                .await
            {
                debug!(%error, "failed to submit the configuration file, retrying");
                return false;
            }
        }

        // The cluster may ignore a submission so that a stale file can't revert newer changes.
        if self
            .cluster
            .read(|state| state.config().is_outdated(member_id))
        {
            warn!(
                file = %self.file.display(),
                "ignoring configuration file because it differs from the shared configuration; \
                 update the file or apply it with `tiercelctl config apply`"
            );
        }
        true
    }
}
