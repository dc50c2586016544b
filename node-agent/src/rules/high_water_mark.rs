//! Remembers the newest bundle and all rule files that the node has loaded.
//!
//! Any of them may hold an exception. Losing it only adds alerts, but would make a response policy
//! kill a legitimate program. So policies are enforced only while the active rules reach this mark.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use prost::Message as _;
use serde::{Deserialize, Serialize};
use tiercel_agent_response::Enforcement;
use tiercel_detection::RuleFile;
use tiercel_proto::v1::Bundle;
use tracing::warn;

use super::files::sha256;
use super::saved_file::{SavedFile, write_or_remove};
use crate::config::{Config, ResponseSection, RulesConfig};

const FILE_NAME: &str = "known-rules.json";

/// A bundle that fails at the end of its canary period remains active until it's rolled back.
const CANARY_GRACE_SECONDS: u64 = 10;

#[derive(Debug)]
pub struct HighWaterMark {
    file: SavedFile,
    /// An error if the file can't be read, in which case no rules reach the mark.
    known: Result<KnownRules, String>,
    expects_bundle: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct KnownRules {
    bundle: Option<KnownBundle>,
    files: BTreeSet<PathBuf>,
}

#[derive(Debug, Serialize, Deserialize)]
struct KnownBundle {
    version: u64,
    /// A cluster that was restored from a backup reuses version numbers.
    sha256: String,
    selector: BTreeSet<String>,
    enforced_from: SystemTime,
}

impl HighWaterMark {
    /// Reads the mark if the node enforces a policy. If it only does dry runs, clears the mark,
    /// which is how an operator accepts that rules are gone.
    pub fn for_config(config: &Config) -> Option<Self> {
        let ResponseSection::On(response) = &config.response else {
            return None;
        };
        let directory = &config.response_directory;
        if response.enforces_policies() {
            return Some(Self::read(directory, config.bundles.is_some()));
        }

        if let Err(error) = write_or_remove(&directory.join(FILE_NAME), None) {
            warn!(%error, "failed to remove {FILE_NAME}");
        }
        None
    }

    pub(super) fn read(directory: &Path, expects_bundle: bool) -> Self {
        let file = SavedFile::new(directory, FILE_NAME);
        let known = match std::fs::read(file.path()) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(KnownRules::default()),
            result => result.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
        };
        Self {
            known: known
                .map_err(|error| format!("{} is unreadable: {error}", file.path().display())),
            file,
            expects_bundle,
        }
    }

    /// Raises the mark to `bundle`, unless the bundle is behind it. A bundle that `is_received`,
    /// rather than read from disk, waits out its signed canary period even if the cluster waives it.
    pub(super) fn add_bundle(&mut self, bundle: &Bundle, is_received: bool) -> Enforcement {
        let known = match &mut self.known {
            Ok(known) => known,
            Err(error) => return Enforcement::Withheld(error.clone()),
        };
        let version = bundle.version;
        let sha256 = sha256(&bundle.encode_to_vec());
        let selector = BTreeSet::from_iter(bundle.selector.iter().cloned());

        let mut enforced_from = SystemTime::UNIX_EPOCH;
        if let Some(newest) = &known.bundle {
            // A wider pool's bundle lacks this pool's exceptions, however new it is.
            let is_successor = version > newest.version && selector.is_superset(&newest.selector);
            if sha256 == newest.sha256 {
                enforced_from = newest.enforced_from;
            } else if !is_successor {
                return Enforcement::Withheld(format!(
                    "rule bundle {version} replaced bundle {}, but isn't a newer bundle for the same pool",
                    newest.version
                ));
            }
        }
        if is_received && bundle.canary_period_seconds > 0 {
            let seconds = bundle.canary_period_seconds.min(u32::MAX.into()) + CANARY_GRACE_SECONDS;
            enforced_from = SystemTime::now() + Duration::from_secs(seconds);
        }

        known.bundle = Some(KnownBundle {
            version,
            sha256,
            selector,
            enforced_from,
        });
        known.save(&mut self.file);
        Enforcement::From(enforced_from)
    }

    /// Adds the configured files to the mark, and forgets those that `config` no longer covers. A
    /// blank file counts as missing, because that is what a failed write leaves behind.
    pub(super) fn add_files(&mut self, files: &[RuleFile], config: &RulesConfig) -> Enforcement {
        let known = match &mut self.known {
            Ok(known) => known,
            Err(error) => return Enforcement::Withheld(error.clone()),
        };
        if self.expects_bundle || known.bundle.is_some() {
            return Enforcement::Withheld("the node has no signed rule bundle".to_owned());
        }

        let present = files.iter().filter(|file| !file.text.trim().is_empty());
        let present = BTreeSet::from_iter(present.map(|file| PathBuf::from(&file.name)));
        known.files.extend(present.iter().cloned());
        known.files.retain(|file| {
            let mut configured = config.files.iter().chain(&config.sigma_files);
            configured.any(|path| file.starts_with(path))
        });
        known.save(&mut self.file);

        match known.files.difference(&present).next() {
            Some(file) => Enforcement::Withheld(format!("{} is missing or blank", file.display())),
            None => Enforcement::IMMEDIATE,
        }
    }

    pub(super) fn retry_save(&mut self) {
        self.file.retry();
    }
}

impl KnownRules {
    fn save(&self, file: &mut SavedFile) {
        let json = serde_json::to_vec(self).expect("paths are UTF-8, and times are after 1970");
        file.save(Some(json));
    }
}
