//! Uses each version of the shared configuration as soon as this node has applied it, and submits
//! changes of the configuration file to the cluster.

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

use crate::{Config, ConfigStatus, CurrentConfig, SecretFiles, SharedConfig, in_use, last_valid};

/// How often the file is read, and unusable receivers are tried again. A changed file is used only
/// when two reads in a row agree, because an editor may still be writing it.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// How often a changed file is submitted while there is no leader, for example after a start.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The watcher of the file counts as stuck after this time without progress. It is longer than a
/// submission waits for the leader.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

/// How often a node says that it still waits for its first version.
const WAIT_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The name of this component in health reports.
pub const COMPONENT: &str = "config";

/// Starts the task that follows the versions of the cluster, and the task that watches the file.
/// Both end with `stop`. Must be called inside a tokio runtime.
pub fn start(
    cluster: &Cluster,
    current: &CurrentConfig,
    config: &Config,
    file: &Path,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    // SIGHUP requests a reload. Each task needs its own listener for it.
    let hangup = || signal(SignalKind::hangup()).context("failed to listen for SIGHUP");

    // The file was parsed at the start of the program, but is not yet submitted to the cluster.
    let is_valid = config.file_errors.is_empty();
    let watcher = FileWatcher {
        cluster: cluster.clone(),
        current: current.clone(),
        file: file.to_owned(),
        keys: config.keys.clone(),
        text: config.text.clone(),
        data_dir: config.data_dir.clone(),
        is_parsed: is_valid,
        unsubmitted: is_valid.then(|| config.shared.clone()),
    };
    if is_valid {
        last_valid::keep(file, &config.text, &config.data_dir);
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

/// Returns when this node can route alerts. A node whose file has no shared sections cannot do so
/// before the leader has sent it the state, which takes time only at its first start.
pub async fn wait_for_routes(cluster: &Cluster, current: &CurrentConfig, secrets: &SecretFiles) {
    let mut logged_at = Instant::now();
    while current.get().is_absent() {
        // A new node replays all old versions of the configuration from the Raft log. It catches up
        // first, so that it does not route alerts by an old version.
        if cluster.catch_up().await.is_ok() {
            secrets.synchronize(cluster).await;
            let is_reload = false;
            use_version(cluster, current, is_reload).await;
        }

        if logged_at.elapsed() >= WAIT_LOG_INTERVAL {
            logged_at = Instant::now();
            warn!(
                "waiting for the shared configuration: check that the leader reaches `listen.raft`"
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
    // The version may have changed since the node started, so the first round does not wait.
    version.mark_changed();

    loop {
        let has_errors = !current.status().errors.is_empty();
        let is_reload = tokio::select! {
            Ok(()) = version.changed() => false,
            () = sleep(POLL_INTERVAL), if has_errors => false,
            Some(()) = hangup.recv() => true,
            () = stop.cancelled() => return,
        };
        secrets.synchronize(&cluster).await;
        use_version(&cluster, &current, is_reload).await;
        report_health(&cluster, &current);
        in_use::keep_copy(current.get(), &data_dir).await;
    }
}

/// Reports the health of the configuration of this node.
fn report_health(cluster: &Cluster, current: &CurrentConfig) {
    let is_outdated = cluster.read(|state| state.config().is_outdated(cluster.node()));

    // The lock is held until the health is set, because both tasks call this function.
    let status = current.status();
    let (state, reason) = match first_problem(&status, is_outdated) {
        Some(problem) => (State::Degraded, problem),
        None => {
            let version = status.version;
            (
                State::Ok,
                format!("version {version} of the shared configuration is in use"),
            )
        }
    };
    cluster.components().set(COMPONENT, state, &reason);
}

/// Describes the most important problem of the configuration, if there is any.
fn first_problem(status: &ConfigStatus, is_outdated: bool) -> Option<String> {
    if let Some(error) = status.file_errors.first() {
        Some(format!(
            "the configuration file is invalid and not used: {error}"
        ))
    } else if let Some(error) = status.errors.first() {
        Some(format!("this node cannot use all receivers: {error}"))
    } else if let Some(error) = status.start_errors.first() {
        Some(format!("{error}; restart this node after the repair"))
    } else if !status.changed_keys.is_empty() {
        Some(format!(
            "restart this node to use the changes of {}",
            status.changed_keys
        ))
    } else if is_outdated {
        Some(format!(
            "the configuration file differs from version {}, which the cluster uses",
            status.version
        ))
    } else {
        None
    }
}

/// Switches this node to the cluster's current version of the shared configuration, if there is
/// one. With `is_reload`, the receivers are created again even if nothing has changed, so that they
/// read their files with secrets again.
pub async fn use_version(cluster: &Cluster, current: &CurrentConfig, is_reload: bool) {
    let Some(version) = cluster.read(|state| state.config().current().cloned()) else {
        return;
    };

    let number = version.number;
    let text = version.text.unwrap_or_default();
    let name = format!("version {number} of the shared configuration");
    let read = tokio::task::spawn_blocking(move || crate::read_shared(&name, &text)).await;
    let Ok((config, errors, _)) = read else {
        return;
    };

    // The errors are problems of this node, such as a missing file of a receiver. The version is
    // used in spite of them. It is applied again when the list of errors changes, for example
    // because the file has appeared.
    let errors = errors.lines();
    let previous_errors = std::mem::replace(&mut current.status().errors, errors.clone());
    // `config` is `None` if the version is from a newer release, and cannot be read at all.
    let has_new_version = config.is_some() && current.status().version != number;
    let has_new_errors = previous_errors != errors;
    if !has_new_version && !has_new_errors && !is_reload {
        return;
    }

    for error in errors {
        error!(
            error,
            "this node cannot use a part of the shared configuration, retrying"
        );
    }

    let Some(config) = config else { return };
    current.set(config);
    current.status().version = number;
    info!(version = number, author = %version.author, "shared configuration is in use");
}

/// The configuration file of this node.
struct FileWatcher {
    cluster: Cluster,
    current: CurrentConfig,
    file: PathBuf,
    data_dir: PathBuf,
    /// Hashes of the values with which this node started, for the keys that need a restart.
    keys: KeyHashes,
    text: String,
    /// Whether `text` has been parsed without errors, and its warnings have been logged.
    is_parsed: bool,
    /// The shared sections, until the cluster has received them.
    unsubmitted: Option<Arc<SharedConfig>>,
}

impl FileWatcher {
    async fn run(mut self, mut hangup: Signal, stop: CancellationToken) {
        loop {
            self.cluster
                .components()
                .progress(COMPONENT, PROGRESS_TIMEOUT);
            let pause = if self.unsubmitted.is_some() {
                RETRY_INTERVAL
            } else {
                POLL_INTERVAL
            };
            let is_reload = tokio::select! {
                () = sleep(pause) => false,
                Some(()) = hangup.recv() => true,
                () = stop.cancelled() => return,
            };
            self.check(is_reload).await;
            report_health(&self.cluster, &self.current);
        }
    }

    /// Reads the file, and submits its shared sections if they are new. `is_reload` says that
    /// SIGHUP has caused this check.
    async fn check(&mut self, is_reload: bool) {
        match tokio::fs::read_to_string(&self.file).await {
            Ok(text) if text == self.text => {}
            Ok(text) => {
                self.text = text;
                self.is_parsed = false;
                self.unsubmitted = None;
                // An editor may still be writing, so the text is used only if the next check finds
                // it unchanged. SIGHUP says that the file is complete.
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

        // Parsing a valid text sets `unsubmitted`. After a failed submission it is put back, so
        // that the next check retries.
        if !self.is_parsed {
            self.parse().await;
        }
        if let Some(config) = self.unsubmitted.take()
            && !self.submit(&config).await
        {
            self.unsubmitted = Some(config);
        }
    }

    /// Parses the changed text. An invalid text is parsed again at each check, because the error
    /// may be a missing file that appears later.
    async fn parse(&mut self) {
        let file = self.file.clone();
        let text = self.text.clone();
        let data_dir = self.data_dir.clone();
        let read = tokio::task::spawn_blocking(move || {
            Config::parse(&file, &text, environment())
                .inspect(|_| last_valid::keep(&file, &text, &data_dir))
        });
        let config = match read.await {
            Ok(Ok(config)) => config,
            Ok(Err(errors)) => return self.reject(errors.lines()),
            Err(_) => return,
        };

        self.is_parsed = true;
        self.current.status().file_errors.clear();
        config.log_warnings();

        let changed = self.keys.changed(&config.keys).join(", ");
        if !changed.is_empty() {
            warn!(file = %self.file.display(), changed, "changed keys are read only at the start: restart this node");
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
                    "configuration file is invalid: keeping the configuration in use"
                );
            }
            status.file_errors = errors;
        }
    }

    /// Submits the shared sections unless the cluster knows them already. Returns true if that is
    /// done, and false if the caller must try again later.
    async fn submit(&self, config: &SharedConfig) -> bool {
        let node = self.cluster.node();
        let digest = config.digest();

        // The cluster stores the digest of the file that each member has last submitted.
        let (has_version, is_known) = self.cluster.read(|state| {
            let versions = state.config();
            (
                versions.current().is_some(),
                versions.file_of(node) == Some(digest),
            )
        });

        if !is_known {
            if !has_version && self.cluster.leads().is_err() {
                // The first leader submits the first version from its own file. Other nodes wait
                // for it.
                return false;
            }

            let changes = self
                .current
                .get()
                .source
                .keys
                .changed(&config.source.keys)
                .join(", ");
            let text = config.source.text.as_str().into();
            let new = NewConfig {
                text,
                digest,
                changes: changes.into(),
                file_of: Some(node),
                base_version: None,
            };

            let author = Author::new(AuthorKind::Member, self.cluster.name());
            if let Err(error) = self
                .cluster
                .apply_user_action(author, UserAction::ApplyConfig(new))
                .await
            {
                debug!(%error, "failed to submit the configuration file, retrying");
                return false;
            }
        }

        // The cluster can keep its version in spite of the submission, so that an outdated file
        // does not undo later changes.
        if self.cluster.read(|state| state.config().is_outdated(node)) {
            warn!(
                file = %self.file.display(),
                "configuration file differs from the shared configuration and is not used; update the file, or apply it \
                 with `tiercelctl config apply`"
            );
        }
        true
    }
}
