//! Pulls rules from OCI registries, and keeps a copy on the node.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use anyhow::{Context as _, anyhow, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use tiercel_detection::{LoadOptions, RuleFile, RuleSet};
use tiercel_oci::{Artifact, Reference, Registry};
use tokio::sync::watch;
use tracing::info;

use super::files::{self, Pulled, one_line};
use crate::config::PullConfig;
use crate::health::report_problem;
use crate::uplink::spool::atomic_file::{self, Durability};

const COMPONENT: &str = "rule_artifacts";

/// The file in the state directory. The number is that of its format.
const FILE_NAME: &str = "artifacts-1.json";

/// Rule files that an image for a closed network contains. They count as a copy.
const PREINSTALLED: &str = "/usr/share/tiercel/rules";

/// The pause after a failure doubles from the first to the second.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_mins(10);

/// All agents check for updates within this time, so that their rules do not differ for long.
const SPREAD: Duration = Duration::from_mins(1);

/// The configured artifacts with their copies.
#[derive(Debug, Clone)]
pub struct Artifacts {
    config: PullConfig,
    /// Without it, copies are only in memory.
    directory: Option<PathBuf>,
    /// By repository, with the tag or digest that was requested.
    copies: BTreeMap<String, (String, Artifact)>,
    /// The directory has older copies.
    is_unsaved: bool,
}

impl Artifacts {
    /// Reads the copies in the state directory.
    pub fn open(config: PullConfig, directory: Option<PathBuf>) -> Self {
        let saved = directory
            .as_ref()
            .and_then(|directory| fs::read(directory.join(FILE_NAME)).ok());
        let copies = saved
            .and_then(|bytes| serde_json::from_slice(&bytes).ok())
            .unwrap_or_default();
        Self {
            config,
            directory,
            copies,
            is_unsaved: false,
        }
    }

    /// Returns the files of the copies, or else pulls them without saving them, and why any are missing. It blocks.
    pub fn get(mut self) -> (Pulled, anyhow::Result<()>) {
        let pulled = if self.files().is_none() {
            runtime().map(|it| it.block_on(self.pull()))
        } else {
            Ok(Ok(()))
        };
        let result = pulled
            .unwrap_or_else(|error| Err(error.into()))
            .and(self.check_files());
        (self.files().map_or(Pulled::Missing, Pulled::Files), result)
    }

    /// Starts a thread that pulls. The receiver has the files of the copies, and is notified after each attempt.
    pub fn start(self) -> io::Result<watch::Receiver<Pulled>> {
        let (sender, receiver) =
            watch::channel(self.files().map_or(Pulled::Pending, Pulled::Files));
        report_problem(
            COMPONENT,
            self.files()
                .is_none()
                .then(|| "waiting for the registry".to_owned()),
        );
        let runtime = runtime()?;
        std::thread::Builder::new()
            .name("rules-pull".to_owned())
            .spawn(move || runtime.block_on(self.run(sender)))?;
        Ok(receiver)
    }

    async fn run(mut self, sender: watch::Sender<Pulled>) {
        let mut is_due = self.config.at_start || !self.is_complete();
        let mut retry = RETRY_MIN;
        loop {
            let result = if is_due { self.pull().await } else { Ok(()) };
            let result = result.and(self.save()).and(self.check_files());
            let files = self.files();
            let active = if files.is_some() {
                "the last copy is"
            } else {
                "the built-in rules are"
            };
            report_problem(
                COMPONENT,
                result
                    .as_ref()
                    .err()
                    .map(|error| format!("{active} active: {error:#}")),
            );
            sender.send_replace(files.map_or(Pulled::Missing, Pulled::Files));
            let pause;
            (pause, retry) = match (result, self.config.interval) {
                (Err(_), _) => (retry, (retry * 2).min(RETRY_MAX)),
                (Ok(()), Some(interval)) => (until_next(interval), RETRY_MIN),
                (Ok(()), None) => return,
            };
            is_due = true;
            tokio::time::sleep(pause).await;
        }
    }

    fn copy(&self, reference: &Reference) -> Option<&(String, Artifact)> {
        self.copies.get(&repository(reference))
    }

    fn is_complete(&self) -> bool {
        let is_current = |it: &Reference| {
            self.copy(it)
                .is_some_and(|(version, _)| *version == it.version)
        };
        self.files().is_some()
            && (self.copies.is_empty() || self.config.artifacts.iter().all(is_current))
    }

    /// Returns the selected files; `None` if there are none, or no copy of the first artifact.
    fn files(&self) -> Option<Vec<RuleFile>> {
        let mut all: Vec<(String, String)> = if self.copy(self.config.artifacts.first()?).is_some()
        {
            let copies = self
                .config
                .artifacts
                .iter()
                .filter_map(|reference| self.copy(reference));
            copies
                .flat_map(|(_, artifact)| artifact.files.clone())
                .collect()
        } else {
            files::read(&[PREINSTALLED.into()])
                .ok()?
                .into_iter()
                .map(|file| (file.name, file.text))
                .collect()
        };
        let file_name = |name: &str| name.rsplit('/').next().unwrap_or_default().to_owned();
        let position = |name: &str| {
            self.config
                .files
                .iter()
                .position(|selected| *selected == file_name(name))
        };
        all.retain(|(name, _)| self.config.files.is_empty() || position(name).is_some());
        all.sort_by_key(|(name, _)| position(name));
        let files = all.into_iter().map(|(name, text)| RuleFile {
            name: format!("pulled/{}", file_name(&name)),
            text,
        });
        Some(files.collect::<Vec<_>>()).filter(|files| !files.is_empty())
    }

    /// Replaces the copies of the artifacts that can be pulled. Returns the first error.
    async fn pull(&mut self) -> anyhow::Result<()> {
        let mut new = Self {
            copies: BTreeMap::new(),
            ..self.clone()
        };
        let mut result = Ok(());
        for reference in &self.config.artifacts {
            let pulled =
                async { tiercel_oci::pull(reference, &self.registry(&reference.host)?).await }
                    .await;
            let pulled = pulled.map(|artifact| (reference.version.clone(), artifact));
            let copy = pulled.as_ref().ok().or(self.copy(reference));
            new.copies
                .extend(copy.map(|copy| (repository(reference), copy.clone())));
            result = result.and(
                pulled
                    .map(drop)
                    .with_context(|| format!("failed to pull {reference}")),
            );
        }
        if new.copies != self.copies {
            self.check(&new)?;
            *self = Self {
                is_unsaved: true,
                ..new
            };
            for (repository, (version, artifact)) in &self.copies {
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
        ensure!(!files.is_empty(), "the artifacts contain no rule file");
        Ok(())
    }

    /// Rejects rules with errors, such as those for a newer engine, unless they are better than none.
    fn check(&self, new: &Self) -> anyhow::Result<()> {
        let (_, report) = RuleSet::load(&new.files().unwrap_or_default(), &LoadOptions::default());
        let error = report
            .errors()
            .next()
            .filter(|_| report.rules_enabled == 0 || self.files().is_some());
        error.map_or(Ok(()), |error| {
            Err(anyhow!("the pulled rules are invalid: {}", one_line(error)))
        })
    }

    fn save(&mut self) -> anyhow::Result<()> {
        let Some(directory) = self.directory.as_ref().filter(|_| self.is_unsaved) else {
            return Ok(());
        };
        let (path, bytes) = (directory.join(FILE_NAME), serde_json::to_vec(&self.copies)?);
        let written = fs::create_dir_all(directory)
            .and_then(|()| atomic_file::replace(&path, &bytes, Durability::Synced));
        self.is_unsaved = written.is_err();
        written.with_context(|| format!("failed to write {} for the next start", path.display()))
    }

    /// Reads the credentials for each attempt, because they can expire.
    fn registry(&self, host: &str) -> anyhow::Result<Registry> {
        let text = match &self.config.credentials_file {
            Some(file) => fs::read_to_string(file)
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

fn runtime() -> io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
}

/// Returns the time until the wall clock is a multiple of the interval, which is the same moment on all nodes.
fn until_next(interval: Duration) -> Duration {
    let now = SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs_f64();
    let elapsed = Duration::from_secs_f64(now % interval.as_secs_f64());
    interval.saturating_sub(elapsed) + SPREAD.min(interval / 2).mul_f64(rand::random())
}

/// Finds user and password for a host in Docker's `config.json`, or in falcoctl's `HOST,USER,PASSWORD;...`.
fn credentials(text: &str, host: &str) -> Option<(String, String)> {
    let split = |text: &str, at| {
        text.split_once(at)
            .map(|(user, password)| (user.to_owned(), password.to_owned()))
    };
    let Ok(docker) = serde_json::from_str::<Value>(text) else {
        return text
            .split(';')
            .find_map(|entry| split(entry.trim().strip_prefix(host)?.strip_prefix(',')?, ','));
    };
    let is_host = |key: &str| {
        key.trim_start_matches("https://")
            .trim_start_matches("index.")
            .split('/')
            .next()
            == Some(host)
    };
    let (_, entry) = docker["auths"]
        .as_object()?
        .iter()
        .find(|(key, _)| is_host(key))?;
    match entry["username"].as_str().zip(entry["password"].as_str()) {
        Some((user, password)) => Some((user.to_owned(), password.to_owned())),
        None => split(
            std::str::from_utf8(&BASE64_STANDARD.decode(entry["auth"].as_str()?).ok()?).ok()?,
            ':',
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn credentials_are_those_of_the_host() {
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
    fn copies_are_saved_as_soon_as_the_disk_allows() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = scratch.path().join("state");
        let config = Config::parse(
            "agent.yaml",
            "rules: {pull: {artifacts: ['falco-rules:5']}}",
            [],
            "a",
        )
        .unwrap();
        let mut artifacts = Artifacts::open(config.rules.pull.unwrap(), Some(directory.clone()));
        artifacts.is_unsaved = true;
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
}
