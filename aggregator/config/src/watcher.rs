//! Watches `aggregator.yaml` for changes that need a restart, and reports this member's copy of
//! `cluster.config_file` to the cluster.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tiercel_config::{ConfigErrors, Document, KeyHashes, environment};
use tiercel_health::Check;
use tiercel_raft::Cluster;
use tiercel_state::{Author, AuthorKind, ConfigOwner, ConfigSource, NewConfig, UserAction};
use tokio::signal::unix::Signal;
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tracing::{debug, error, warn};

use crate::health::report_health;
use crate::{Config, CurrentConfig, SharedConfig, last_valid};

/// How often to poll the files and retry unusable settings.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// How often to retry while there is no leader, for example right after startup.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The watcher is considered stuck after this long without progress. The timeout exceeds the time
/// that a submission can spend waiting for the leader.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct FileWatcher {
    cluster: Cluster,
    current: CurrentConfig,
    data_dir: PathBuf,
    local_file: WatchedFile,
    startup_key_hashes: KeyHashes,
    shared_file: Option<WatchedFile>,
    /// The last valid contents of `shared_file`.
    shared: Option<SharedConfig>,
}

impl FileWatcher {
    pub(crate) fn new(
        cluster: Cluster,
        current: CurrentConfig,
        config: &Config,
        path: &Path,
    ) -> Self {
        let is_valid = config.file_errors.is_empty();
        if is_valid {
            last_valid::save(path, &config.text, &config.data_dir);
        }
        set_errors(
            &mut current.status().file_errors,
            config.file_errors.clone(),
        );

        let shared_path = &config.cluster.config_file;
        current.status().shared_file.clone_from(shared_path);

        Self {
            cluster,
            current,
            data_dir: config.data_dir.clone(),
            local_file: WatchedFile {
                path: path.to_owned(),
                text: config.text.clone(),
                is_parsed: is_valid,
            },
            startup_key_hashes: config.key_hashes.clone(),
            shared_file: shared_path.clone().map(|path| WatchedFile {
                path,
                ..WatchedFile::default()
            }),
            shared: None,
        }
    }

    pub(crate) async fn run(mut self, mut hangup: Signal) {
        let mut versions = self.cluster.config_version();
        let mut polls = interval(POLL_INTERVAL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.check_files(Trigger::Reload).await;

        loop {
            self.cluster
                .components()
                .record_progress(Check::Config, PROGRESS_TIMEOUT);
            let must_retry = !self.submit().await;
            report_health(&self.cluster, &self.current);

            tokio::select! {
                _ = polls.tick() => self.check_files(Trigger::Poll).await,
                Some(()) = hangup.recv() => self.check_files(Trigger::Reload).await,
                Ok(()) = versions.changed() => {}
                () = sleep(RETRY_INTERVAL), if must_retry => {}
            }
        }
    }

    async fn check_files(&mut self, trigger: Trigger) {
        self.check_local_file(trigger).await;
        self.check_shared_file(trigger).await;
    }

    async fn check_local_file(&mut self, trigger: Trigger) {
        let data_dir = self.data_dir.clone();
        let parse = move |path: &Path, text: &str| {
            Config::parse(path, text, environment())
                .inspect(|_| last_valid::save(path, text, &data_dir))
        };
        let config = match self.local_file.read_if_changed(trigger, parse).await {
            None => return,
            Some(Err(errors)) => return set_errors(&mut self.current.status().file_errors, errors),
            Some(Ok(config)) => config,
        };
        config.log_warnings();

        let changed = self
            .startup_key_hashes
            .changed(&config.key_hashes)
            .join(", ");
        if !changed.is_empty() {
            let file = self.local_file.path.display();
            warn!(%file, changed, "restart this member to apply the changed keys");
        }

        let mut status = self.current.status();
        status.file_errors.clear();
        status.changed_keys = changed;
    }

    async fn check_shared_file(&mut self, trigger: Trigger) {
        let Some(file) = &mut self.shared_file else {
            return;
        };

        let directories = self.current.directories();
        let parse = move |path: &Path, text: &str| {
            SharedConfig::parse(&path.display().to_string(), text, &directories)
        };
        match file.read_if_changed(trigger, parse).await {
            None => {}
            Some(Err(errors)) => set_errors(&mut self.current.status().shared_file_errors, errors),
            Some(Ok(config)) => {
                for warning in &config.warnings {
                    warn!(warning = warning.line, "configuration warning");
                }
                self.current.status().shared_file_errors.clear();
                self.shared = Some(config);
            }
        }
    }

    /// Creates the cluster's first version, or reports this member's copy of the owning file.
    /// Returns false if the caller should retry soon.
    async fn submit(&self) -> bool {
        // The first leader supplies the first version, which also determines the owner.
        let has_version = self
            .cluster
            .read(|state| state.config().current().is_some());
        if !has_version && self.cluster.ensure_leader().is_err() {
            return false;
        }

        let proposal = match &self.shared_file {
            Some(file) => self.unreported_copy(&file.path),
            None if has_version => None,
            None => {
                let source = ConfigSource::Api { base_version: 0 };
                Some(SharedConfig::built_in().to_proposal(&[], source))
            }
        };
        let Some(proposal) = proposal else {
            return true;
        };

        let author = Author::new(AuthorKind::Member, self.cluster.name());
        let action = match &self.shared {
            Some(new) => {
                let now = self.cluster.now();
                self.current
                    .get()
                    .replacement_action(new, proposal, &author, None, now)
            }
            None => UserAction::ApplyConfig(proposal),
        };
        let result = self.cluster.apply_user_action(author, action).await;
        if let Err(error) = &result {
            debug!(%error, "failed to submit the shared configuration, retrying");
        }
        result.is_ok()
    }

    /// Returns this member's copy of the owning file, unless the cluster already knows about it.
    fn unreported_copy(&self, path: &Path) -> Option<NewConfig> {
        let config = self.shared.as_ref()?;
        let member_id = self.cluster.member_id();
        let (current, reported_digest) = self.cluster.read(|state| {
            let versions = state.config();
            (versions.current().cloned(), versions.file_digest(member_id))
        });

        let mut changed_keys = Vec::new();
        if let Some(current) = current {
            if current.owner == ConfigOwner::Api || reported_digest == Some(config.digest()) {
                return None;
            }
            let document = Document::parse("", &current.text.unwrap_or_default(), "", []);
            changed_keys = document.key_hashes().changed(&config.source.key_hashes);
        }

        let path = path.display().to_string().into();
        Some(config.to_proposal(&changed_keys, ConfigSource::File { member_id, path }))
    }
}

/// Stores a file's errors, and logs them if they are new.
fn set_errors(stored: &mut Vec<String>, errors: Vec<String>) {
    if *stored != errors {
        for error in &errors {
            error!(
                error,
                "configuration file is invalid; keeping the active configuration"
            );
        }
        *stored = errors;
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Trigger {
    /// An editor may still be writing the file, so a change needs two identical reads.
    Poll,
    /// Startup or SIGHUP, which imply that the file is complete.
    Reload,
}

#[derive(Default)]
struct WatchedFile {
    path: PathBuf,
    text: String,
    /// Whether `text` parsed successfully.
    is_parsed: bool,
}

impl WatchedFile {
    /// Returns the file's new contents or errors. An invalid file is parsed on every call, because
    /// it may only be invalid until a file that it references appears.
    async fn read_if_changed<T: Send + 'static>(
        &mut self,
        trigger: Trigger,
        parse: impl FnOnce(&Path, &str) -> Result<T, ConfigErrors> + Send + 'static,
    ) -> Option<Result<T, Vec<String>>> {
        let path = self.path.clone();
        let text = match tokio::fs::read_to_string(&path).await {
            Ok(text) => text,
            Err(error) => {
                self.is_parsed = false;
                return Some(Err(vec![format!(
                    "failed to read {}: {error}",
                    path.display()
                )]));
            }
        };

        let has_changed = text != self.text;
        if has_changed {
            self.text.clone_from(&text);
            self.is_parsed = false;
        }
        if self.is_parsed || (has_changed && trigger == Trigger::Poll) {
            return None;
        }

        let result = spawn_blocking(move || parse(&path, &text)).await.ok()?;
        self.is_parsed = result.is_ok();
        Some(result.map_err(|errors| errors.lines()))
    }
}
