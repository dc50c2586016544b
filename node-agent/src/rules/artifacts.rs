//! Pulls rules from OCI registries and caches them on the node.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use anyhow::{Context as _, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use tiercel_agent_host::health::{Check, report_problem};
use tiercel_detection::{LoadOptions, RuleFile, RuleSet};
use tiercel_disk::{Durability, write_atomically};
use tiercel_oci::{Artifact, Reference, Registry};
use tokio::sync::watch;
use tracing::info;

use super::files::{self, PulledRules, one_line};
use crate::config::PullConfig;

/// The cache file in the state directory. The number is the format version.
const FILE_NAME: &str = "artifacts-1.json";

/// The directory in which a container image can ship rule files for air-gapped networks. These
/// files are used until the first successful pull.
const PREINSTALLED_DIRECTORY: &str = "/usr/share/tiercel/rules";

/// Initial delay after a failed pull. Doubles up to [`RETRY_DELAY_MAX`].
const RETRY_DELAY_MIN: Duration = Duration::from_secs(2);
const RETRY_DELAY_MAX: Duration = Duration::from_mins(10);

/// Maximum jitter for update checks. Kept short so that all agents converge on the same rules
/// quickly.
const JITTER_MAX: Duration = Duration::from_mins(1);

/// The configured artifacts and their cached copies.
#[derive(Debug, Clone)]
pub struct Artifacts {
    config: PullConfig,
    /// The state directory, or `None` to cache in memory only.
    directory: Option<PathBuf>,
    /// Maps each repository to the requested tag or digest and the pulled artifact.
    cache: BTreeMap<String, (String, Artifact)>,
    /// Whether the cache has changes that aren't on disk yet.
    is_dirty: bool,
}

impl Artifacts {
    /// Loads the cache from the state directory.
    pub fn open(config: PullConfig, directory: Option<PathBuf>) -> Self {
        let saved = directory
            .as_ref()
            .and_then(|directory| fs::read(directory.join(FILE_NAME)).ok());
        let cache = saved
            .and_then(|bytes| serde_json::from_slice(&bytes).ok())
            .unwrap_or_default();
        Self {
            config,
            directory,
            cache,
            is_dirty: false,
        }
    }

    /// Returns the cached rule files. On a cache miss, blocks to pull them without saving them to
    /// disk. The second value is an error if the pull fails or any files are missing.
    pub fn get(mut self) -> (PulledRules, anyhow::Result<()>) {
        let pull_result = if self.files().is_none() {
            self.pull_blocking()
        } else {
            Ok(())
        };
        let result = pull_result.and(self.check_files());
        (
            self.files()
                .map_or(PulledRules::Missing, PulledRules::Files),
            result,
        )
    }

    fn pull_blocking(&mut self) -> anyhow::Result<()> {
        runtime()?.block_on(self.pull())
    }

    /// Starts a thread that pulls the artifacts. The returned receiver holds the cached files and
    /// is notified after each attempt.
    pub fn start(self) -> io::Result<watch::Receiver<PulledRules>> {
        let (sender, receiver) = watch::channel(
            self.files()
                .map_or(PulledRules::Pending, PulledRules::Files),
        );
        let problem = self
            .files()
            .is_none()
            .then(|| "waiting for the registry".to_owned());
        report_problem(Check::RuleArtifacts, problem);

        let runtime = runtime()?;
        std::thread::Builder::new()
            .name("rules-pull".to_owned())
            .spawn(move || runtime.block_on(self.run(sender)))?;
        Ok(receiver)
    }

    /// Pulls until an attempt succeeds, and then at the configured interval, if there is one.
    async fn run(mut self, sender: watch::Sender<PulledRules>) {
        // Pull on startup only if `on_startup` is set or rules are missing. Otherwise, just publish
        // the cached files.
        let mut is_due = self.config.on_startup || !self.is_complete();
        let mut retry_delay = RETRY_DELAY_MIN;
        loop {
            let result = if is_due { self.pull().await } else { Ok(()) };
            let result = result.and(self.save()).and(self.check_files());

            let files = self.files();
            let active_rules = if files.is_some() {
                "the cached rules are"
            } else {
                "the built-in rules are"
            };
            let problem = result
                .as_ref()
                .err()
                .map(|error| format!("{active_rules} active: {error:#}"));
            report_problem(Check::RuleArtifacts, problem);
            sender.send_replace(files.map_or(PulledRules::Missing, PulledRules::Files));

            let delay = if result.is_err() {
                let delay = retry_delay;
                retry_delay = (retry_delay * 2).min(RETRY_DELAY_MAX);
                delay
            } else if let Some(interval) = self.config.interval {
                retry_delay = RETRY_DELAY_MIN;
                next_pull_delay(interval)
            } else {
                return;
            };
            is_due = true;
            tokio::time::sleep(delay).await;
        }
    }

    fn cached(&self, reference: &Reference) -> Option<&(String, Artifact)> {
        self.cache.get(&repository(reference))
    }

    /// Returns whether nothing needs to be pulled: the node has the configured version of each
    /// artifact, or uses preinstalled files.
    fn is_complete(&self) -> bool {
        let mut artifacts = self.config.artifacts.iter();
        self.files().is_some()
            && (self.cache.is_empty() || artifacts.all(|reference| self.has_version(reference)))
    }

    fn has_version(&self, reference: &Reference) -> bool {
        self.cached(reference)
            .is_some_and(|(version, _)| *version == reference.version)
    }

    /// Returns the files selected by `rules.pull.files` in the configured order, or `None` if there
    /// are none.
    fn files(&self) -> Option<Vec<RuleFile>> {
        let mut all = self.all_files()?;

        let selection = &self.config.files;
        let position = |name: &str| {
            selection
                .iter()
                .position(|selected| selected == file_name(name))
        };
        all.retain(|(name, _)| selection.is_empty() || position(name).is_some());
        all.sort_by_key(|(name, _)| position(name));
        if all.is_empty() {
            return None;
        }

        let files = all.into_iter().map(|(name, text)| RuleFile {
            name: format!("pulled/{}", file_name(&name)),
            text,
        });
        Some(files.collect())
    }

    /// Returns the name and contents of each cached file. Falls back to the preinstalled files if
    /// the first artifact in the config isn't cached yet.
    fn all_files(&self) -> Option<Vec<(String, String)>> {
        let artifacts = &self.config.artifacts;
        if self.cached(artifacts.first()?).is_none() {
            let preinstalled = files::read(&[PREINSTALLED_DIRECTORY.into()]).ok()?;
            return Some(
                preinstalled
                    .into_iter()
                    .map(|file| (file.name, file.text))
                    .collect(),
            );
        }

        let copies = artifacts
            .iter()
            .filter_map(|reference| self.cached(reference));
        Some(
            copies
                .flat_map(|(_, artifact)| artifact.files.clone())
                .collect(),
        )
    }

    /// Pulls every artifact and caches the ones that succeed. Returns the first error.
    async fn pull(&mut self) -> anyhow::Result<()> {
        // Stage the new cache so that it can be validated before it replaces the current one.
        let mut staged = Self {
            cache: BTreeMap::new(),
            ..self.clone()
        };
        let mut result = Ok(());
        for reference in &self.config.artifacts {
            let pulled = self.pull_one(reference).await;
            let pulled = pulled.map(|artifact| (reference.version.clone(), artifact));

            // If a pull fails, keep the cached copy.
            if let Some(copy) = pulled.as_ref().ok().or(self.cached(reference)) {
                staged.cache.insert(repository(reference), copy.clone());
            }
            let outcome = pulled
                .map(drop)
                .with_context(|| format!("failed to pull {reference}"));
            result = result.and(outcome);
        }

        if staged.cache != self.cache {
            self.validate_rules(&staged)?;
            *self = Self {
                is_dirty: true,
                ..staged
            };
            for (repository, (version, artifact)) in &self.cache {
                info!(
                    repository,
                    version,
                    digest = artifact.digest,
                    "pulled rules"
                );
            }
        }
        result
    }

    async fn pull_one(&self, reference: &Reference) -> anyhow::Result<Artifact> {
        tiercel_oci::pull(reference, &self.registry(&reference.host)?).await
    }

    /// Checks that every selected file is present and that there is at least one file.
    fn check_files(&self) -> anyhow::Result<()> {
        let files = self.files().unwrap_or_default();
        for name in &self.config.files {
            ensure!(
                files
                    .iter()
                    .any(|file| file.name == format!("pulled/{name}")),
                "no artifact contains {name}"
            );
        }
        ensure!(!files.is_empty(), "the artifacts contain no rule files");
        Ok(())
    }

    /// Rejects pulled rules that have errors, such as rules written for a newer engine. Errors are
    /// tolerated if the node has no files yet and at least one rule is enabled.
    fn validate_rules(&self, staged: &Self) -> anyhow::Result<()> {
        let (_, report) =
            RuleSet::load(&staged.files().unwrap_or_default(), &LoadOptions::default());
        let is_better_than_nothing = report.rules_enabled > 0 && self.files().is_none();
        if let Some(error) = report.errors().next()
            && !is_better_than_nothing
        {
            bail!("the pulled rules are invalid: {}", one_line(error));
        }
        Ok(())
    }

    fn save(&mut self) -> anyhow::Result<()> {
        let Some(directory) = self.directory.as_ref().filter(|_| self.is_dirty) else {
            return Ok(());
        };

        let path = directory.join(FILE_NAME);
        let bytes = serde_json::to_vec(&self.cache)?;
        let result = tiercel_disk::create_public_directory(directory)
            .and_then(|()| write_atomically(&path, &bytes, Durability::Synced));
        self.is_dirty = result.is_err();
        result.with_context(|| format!("failed to write rule cache {}", path.display()))
    }

    /// Returns the settings for a registry. Credentials can expire, so they are reread on every
    /// attempt.
    fn registry(&self, host: &str) -> anyhow::Result<Registry> {
        let text = match &self.config.credentials_file {
            Some(file) => tiercel_disk::read_to_string(file)
                .with_context(|| format!("failed to read {}", file.display()))?,
            None => std::env::var("FALCOCTL_REGISTRY_AUTH_BASIC").unwrap_or_default(),
        };
        let PullConfig {
            ca_file,
            plain_http,
            ..
        } = self.config.clone();
        Ok(Registry {
            credentials: credentials(&text, host),
            ca_file,
            plain_http,
        })
    }
}

fn repository(reference: &Reference) -> String {
    format!("{}/{}", reference.host, reference.name)
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

fn runtime() -> io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
}

/// Returns the time until the wall clock reaches the next multiple of `interval`, plus up to
/// [`JITTER_MAX`] of jitter. Using the wall clock makes all nodes pull at about the same time.
fn next_pull_delay(interval: Duration) -> Duration {
    let now = SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs_f64();
    let elapsed = Duration::from_secs_f64(now % interval.as_secs_f64());
    interval.saturating_sub(elapsed) + JITTER_MAX.min(interval / 2).mul_f64(rand::random())
}

/// Looks up the username and password for `host` in Docker's `config.json` or falcoctl's
/// `HOST,USER,PASSWORD;...` format.
fn credentials(text: &str, host: &str) -> Option<(String, String)> {
    match serde_json::from_str::<Value>(text) {
        Ok(config) => docker_credentials(&config, host),
        Err(_) => text.split(';').find_map(|entry| {
            let login = entry.trim().strip_prefix(host)?.strip_prefix(',')?;
            split_login(login, ',')
        }),
    }
}

fn docker_credentials(config: &Value, host: &str) -> Option<(String, String)> {
    let entries = config["auths"].as_object()?;
    let (_, entry) = entries
        .iter()
        .find(|(key, _)| docker_host(key) == Some(host))?;
    if let Some(user) = entry["username"].as_str()
        && let Some(password) = entry["password"].as_str()
    {
        return Some((user.to_owned(), password.to_owned()));
    }

    let login = BASE64_STANDARD.decode(entry["auth"].as_str()?).ok()?;
    split_login(std::str::from_utf8(&login).ok()?, ':')
}

/// Extracts the host from a Docker `auths` key such as `https://index.docker.io/v1/`.
fn docker_host(key: &str) -> Option<&str> {
    let address = key
        .trim_start_matches("https://")
        .trim_start_matches("index.");
    address.split('/').next()
}

fn split_login(login: &str, separator: char) -> Option<(String, String)> {
    let (user, password) = login.split_once(separator)?;
    Some((user.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use tiercel_golden::Output;

    use super::*;
    use crate::config::Config;

    #[test]
    fn selects_credentials_by_host() {
        for text in [
            "docker.io.example.org,eve,x;docker.io,ann,a:b,c\n",
            r#"{"auths": {"quay.io": {"auth": "eDp5"}, "https://index.docker.io/v1/": {"auth": "YW5uOmE6Yixj"}}}"#,
            r#"{"auths": {"docker.io": {"username": "ann", "password": "a:b,c"}}}"#,
        ] {
            assert_eq!(
                credentials(text, "docker.io"),
                Some(("ann".to_owned(), "a:b,c".to_owned())),
                "{text}"
            );
            assert_eq!(credentials(text, "ghcr.io"), None, "{text}");
        }
    }

    #[test]
    fn rejects_planted_credentials_symlink() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("credentials");
        std::os::unix::fs::symlink("/etc/passwd", &link).unwrap();
        if std::os::unix::fs::lchown(&link, Some(4_711), None).is_err() {
            return tiercel_skip::skip("needs root");
        }

        let text = "rules: {pull: {artifacts: ['falco-rules:5']}}";
        let config = Config::parse("agent.yaml", text, [], "a").unwrap();
        let mut pull = config.rules.pull.unwrap();
        pull.credentials_file = Some(link);
        assert!(Artifacts::open(pull, None).registry("ghcr.io").is_err());
    }

    #[test]
    fn retries_saving_cache_after_write_error() {
        let temp_dir = tempfile::tempdir().unwrap();
        let directory = temp_dir.path().join("state");
        let config = Config::parse(
            "agent.yaml",
            "rules: {pull: {artifacts: ['falco-rules:5']}}",
            [],
            "a",
        )
        .unwrap();
        let mut artifacts = Artifacts::open(config.rules.pull.unwrap(), Some(directory.clone()));
        artifacts.is_dirty = true;
        fs::write(&directory, "").unwrap();
        assert!(
            artifacts
                .save()
                .unwrap_err()
                .to_string()
                .contains(FILE_NAME)
        );
        fs::remove_file(&directory).unwrap();
        artifacts.save().unwrap();
        assert!(directory.join(FILE_NAME).exists());
    }

    #[test]
    fn reads_golden_rule_artifacts() {
        let open = |directory: &Path| {
            let text = "rules: {pull: {artifacts: ['example.org/rules:5']}}";
            let config = Config::parse("agent.yaml", text, [], "a").unwrap();
            Artifacts::open(config.rules.pull.unwrap(), Some(directory.to_owned()))
        };
        let artifact = Artifact {
            digest: "sha256:1a".to_owned(),
            files: [("a.yaml".to_owned(), "[]".to_owned())].into(),
        };
        let cache = BTreeMap::from([("example.org/rules".to_owned(), ("5".to_owned(), artifact))]);
        let write = |directory: &Path| {
            let mut artifacts = open(directory);
            artifacts.cache = cache.clone();
            artifacts.is_dirty = true;
            artifacts.save().unwrap();
        };

        tiercel_golden::check(
            "rule-artifacts",
            Output::Deterministic,
            write,
            |directory| {
                assert_eq!(open(directory).cache, cache);
            },
        );
    }
}
