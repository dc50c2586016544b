//! Decides which rule files become active.
//!
//! A reload takes all files or none. At the start there are no rules to keep, so an invalid file is
//! replaced with its last valid version. If no such version is saved, the valid rules of the file
//! are loaded. A rule bundle replaces all configured files.

use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use jiff::tz::TimeZone;
use tiercel_detection::event::KindSet;
use tiercel_detection::rule::{BUNDLE_DIRECTORY, Code, FileReport, SigmaReport};
use tiercel_detection::{Engine, LoadReport, OutputContext, RuleFile};
use tiercel_proto::v1::Bundle;
use tracing::{info, warn};

use super::files::{self, Depth, LoadedRules, Pulled, ReadError, one_line};
use super::inventory::{Inventory, RuleChanges};
use super::saved_rules::SavedRules;
use super::state::{FileErrors, RulesStatus};
use crate::config::RulesConfig;

/// Loads the configured rules, and knows the active ones.
#[derive(Debug)]
pub struct RuleLoader {
    config: RulesConfig,
    recorded: Option<KindSet>,
    lacks_kubernetes_api: bool,
    pulled: Pulled,
    state_directory: Option<PathBuf>,
    status: RulesStatus,
    changes: Option<RuleChanges>,
    unsaved: Option<SavedRules>,
    uses_bundle: bool,
    /// Whether the settings have changed since the active rules were loaded.
    is_outdated: bool,
}

/// The result of a reload.
#[derive(Debug)]
pub(super) enum Outcome {
    /// The files on disk are the same as the active files.
    Unchanged,
    /// The files have no errors and replace the active ones.
    Loaded(Box<LoadedRules>),
    /// The active rules stay. The status contains the errors.
    Failed,
}

/// Rule files with their compiled rules, which are not active yet.
struct Candidate {
    files: Vec<RuleFile>,
    loaded: LoadedRules,
}

impl RuleLoader {
    /// Creates a loader. `recorded` are the events of the source; `None` for capture files. Without
    /// a state directory, the loader knows nothing about earlier runs.
    pub fn new(
        config: RulesConfig,
        recorded: Option<KindSet>,
        state_directory: Option<PathBuf>,
    ) -> Self {
        Self {
            config,
            recorded,
            lacks_kubernetes_api: false,
            pulled: Pulled::Unused,
            state_directory,
            status: RulesStatus::default(),
            changes: None,
            unsaved: None,
            uses_bundle: false,
            is_outdated: false,
        }
    }

    /// Sets whether the agent uses the Kubernetes API. If it does not, rules that need the API get
    /// a warning.
    #[must_use]
    pub fn with_kubernetes_api(self, is_used: bool) -> Self {
        Self {
            lacks_kubernetes_api: !is_used,
            ..self
        }
    }

    /// Sets the rule files from registries for the start.
    #[must_use]
    pub fn with_pulled(self, pulled: Pulled) -> Self {
        Self { pulled, ..self }
    }

    /// Loads the configured rules: at the start, and when the agent no longer has a bundle.
    ///
    /// # Errors
    /// If a file or directory cannot be read and has no saved version.
    pub fn start(&mut self) -> Result<LoadedRules, ReadError> {
        let saved = self.state_directory.as_deref().and_then(SavedRules::read);

        let mut errors = FileErrors::new();
        let mut files = Vec::new();
        for file in self.read() {
            match file {
                Ok(file) => files.push(file),
                Err(error) => {
                    // A file that cannot be read is replaced with its saved version.
                    let previous = saved.as_ref().map(|saved| saved.files_at(&error.path));
                    let previous = previous.unwrap_or_default();
                    if previous.is_empty() {
                        return Err(error);
                    }
                    errors.extend(read_errors(error));
                    files.extend(previous);
                }
            }
        }

        let mut candidate = self.compile(files);
        errors.extend(load_errors(&candidate.loaded.report));
        if let Some(saved) = &saved
            && !candidate.loaded.report.is_ok()
        {
            candidate = self.restore(candidate, saved);
        }

        self.uses_bundle = false;
        Ok(self.activate(candidate, errors, saved.map(|saved| saved.inventory)))
    }

    /// Loads the rules of a bundle if they are valid and their examples pass.
    pub(super) fn load_bundle(&mut self, bundle: &Bundle) -> anyhow::Result<LoadedRules> {
        let mut files = Vec::new();
        if bundle.builtin {
            files = files::builtin_files(&self.config);
        }
        files.extend(bundle.files.iter().map(|file| RuleFile {
            name: format!("{BUNDLE_DIRECTORY}{}", file.name),
            text: file.text.clone(),
        }));
        let candidate = self.compile(files);
        check_bundle(&candidate.loaded)?;

        let saved = self.state_directory.as_deref().and_then(SavedRules::read);
        let (inventory, configured) = saved.map(|saved| (saved.inventory, saved.files)).unzip();
        let loaded = self.activate(candidate, FileErrors::new(), inventory);

        // The saved versions of the configured files are kept for the time after the bundle.
        self.unsaved = Some(SavedRules {
            inventory: self.status.inventory.clone(),
            files: configured.unwrap_or_default(),
        });
        self.uses_bundle = true;
        Ok(loaded)
    }

    /// Reads the files again.
    pub(super) fn reload(&mut self) -> Outcome {
        if self.uses_bundle {
            return Outcome::Unchanged;
        }

        let files = match self.read().into_iter().collect::<Result<Vec<_>, _>>() {
            Ok(files) => files,
            Err(error) => return self.reject(read_errors(error)),
        };
        if !self.is_outdated && files::digests(&files) == self.status.files {
            self.status.errors = self.status.active_errors.clone();
            return Outcome::Unchanged;
        }

        let candidate = self.compile(files);
        if !candidate.loaded.report.is_ok() {
            return self.reject(load_errors(&candidate.loaded.report));
        }
        Outcome::Loaded(Box::new(self.activate(candidate, FileErrors::new(), None)))
    }

    /// Uses new rule files from registries. The first pulled files are activated even if the
    /// configured files have errors, as at the start. That is better than keeping the built-in
    /// rules, which have stood in until now.
    pub(super) fn use_pulled(&mut self, pulled: Pulled) -> Outcome {
        let previous = std::mem::replace(&mut self.pulled, pulled);
        if self.uses_bundle || previous == self.pulled {
            return Outcome::Unchanged;
        }

        match previous {
            Pulled::Unused | Pulled::Files(_) => return self.reload(),
            // Changes are reported against the previous run, not against the stand-in rules.
            Pulled::Pending => self.status.inventory = Inventory::default(),
            // The stand-in rules are in the reported inventory. Their removal is expected, so it is
            // left out of the changes below.
            Pulled::Missing => {}
        }
        match self.start() {
            Ok(loaded) => {
                if previous == Pulled::Missing {
                    self.changes = self.changes.take().and_then(RuleChanges::without_removals);
                }
                Outcome::Loaded(Box::new(loaded))
            }
            Err(error) => self.reject(read_errors(error)),
        }
    }

    /// Returns which rules to load.
    pub(super) fn config(&self) -> &RulesConfig {
        &self.config
    }

    /// Changes the settings for the next reload.
    pub(super) fn set_config(&mut self, config: RulesConfig) {
        self.config = config;
        self.is_outdated = true;
    }

    /// Returns the state of the files and rules.
    pub(super) fn status(&self) -> &RulesStatus {
        &self.status
    }

    /// Returns how the last load has changed the active rules. A second call returns `None`.
    pub(super) fn take_changes(&mut self) -> Option<RuleChanges> {
        self.changes.take()
    }

    /// Saves the active rules. Called after the changes were reported, so that a start that fails
    /// cannot hide them.
    pub(super) fn save(&mut self) {
        if let (Some(rules), Some(directory)) = (self.unsaved.take(), &self.state_directory)
            && let Err(error) = rules.write(directory)
        {
            warn!(%error, directory = %directory.display(), "failed to save the rules for the next start");
        }
    }

    /// Returns all files in the order of loading. Until the first pull has ended, the configured
    /// files are left out, because they may need macros of the pulled files.
    fn read(&self) -> Vec<Result<RuleFile, ReadError>> {
        let configured = if self.pulled == Pulled::Pending {
            Vec::new()
        } else {
            files::configured(&self.config)
        };
        let configured = files::read_each(&configured, Depth::Top, files::open_without_blocking);
        let sigma = files::read_each(
            &self.config.sigma_files,
            Depth::Any,
            files::open_without_blocking,
        );
        self.base_files()
            .into_iter()
            .map(Ok)
            .chain(sigma)
            .chain(configured)
            .collect()
    }

    /// Returns the built-in and pulled files, which are loaded before the configured files. They
    /// are not part of the saved rules.
    fn base_files(&self) -> Vec<RuleFile> {
        files::base_files(&self.config, &self.pulled)
    }

    fn compile(&self, files: Vec<RuleFile>) -> Candidate {
        let mut config = self.config.clone();
        config.options.lacks_kubernetes_api = self.lacks_kubernetes_api;
        Candidate {
            loaded: files::compile(&files, &config, self.recorded),
            files,
        }
    }

    /// Replaces the invalid files with their saved versions.
    ///
    /// If a saved version is invalid now too, the cause is in another file, such as a macro that
    /// was removed. Then all files are replaced with their saved versions.
    fn restore(&self, invalid: Candidate, saved: &SavedRules) -> Candidate {
        let mut files = Vec::new();
        for (file, report) in invalid.files.into_iter().zip(&invalid.loaded.report.files) {
            if report.errors.is_empty() {
                files.push(file);
            } else {
                let saved_version = saved.files_at(Path::new(&file.name)).pop();
                files.push(saved_version.unwrap_or(file));
            }
        }
        let restored = self.compile(files);

        // The second attempt uses the saved versions of all files. It can help only if one of the
        // files that are still invalid has a saved version.
        let mut previous = self.base_files();
        for path in self.config.sigma_files.iter().chain(&self.config.files) {
            previous.extend(saved.files_at(path));
        }
        let errors = load_errors(&restored.loaded.report);
        if !previous.iter().any(|file| errors.contains_key(&file.name)) {
            return restored;
        }

        let previous = self.compile(previous);
        if previous.loaded.report.is_ok() {
            previous
        } else {
            restored
        }
    }

    fn reject(&mut self, errors: FileErrors) -> Outcome {
        self.status.errors = errors;
        Outcome::Failed
    }

    /// Makes the candidate the active rules: updates the status, finds the changes, and prepares
    /// what [`Self::save`] writes.
    ///
    /// The first load is compared with the `saved` rules of the previous run, all later loads with
    /// the active rules.
    fn activate(
        &mut self,
        candidate: Candidate,
        errors: FileErrors,
        saved: Option<Inventory>,
    ) -> LoadedRules {
        let is_first_load = self.status.inventory.sha256.is_empty();
        let previous = if is_first_load {
            saved
        } else {
            Some(std::mem::take(&mut self.status.inventory))
        };
        let Candidate { files, loaded } = candidate;
        self.is_outdated = false;

        log_report(&loaded.report);

        let inventory = Inventory::of(&loaded, self.recorded, self.config.with_audit);
        self.changes = previous.and_then(|previous| inventory.changes_since(&previous));

        // `errors` is about the files on disk. `active_errors` has only the errors that remain
        // after files were replaced with their saved versions. Of the files, only the valid
        // configured ones are saved; the built-in and pulled files come before them in the list.
        let active_errors = load_errors(&loaded.report);
        let configured = files.into_iter().skip(self.base_files().len());
        let valid = configured.filter(|file| !active_errors.contains_key(&file.name));
        self.unsaved = Some(SavedRules {
            inventory: inventory.clone(),
            files: valid.map(|file| (file.name, file.text)).collect(),
        });

        // Until the first pull from a registry has ended, the built-in rules stand in. They are
        // neither reported as a change nor saved.
        if self.pulled == Pulled::Pending {
            self.changes = None;
            self.unsaved = None;
        }

        // Unused overrides are not reported while there are no pulled rules, because they may refer
        // to those rules.
        let unused_overrides = if matches!(self.pulled, Pulled::Pending | Pulled::Missing) {
            Vec::new()
        } else {
            loaded.unused_overrides.clone()
        };
        let lacks_owners = loaded
            .report
            .warnings()
            .any(|warning| warning.code == Code::NoKubernetesApi);
        self.status = RulesStatus {
            files: loaded.digests.clone(),
            errors,
            active_errors,
            enabled: loaded.report.rules_enabled,
            inventory,
            without_plugin: loaded.report.files.iter().map(rules_without_plugin).sum(),
            lacks_owners,
            unused_overrides,
        };
        loaded
    }
}

fn log_report(report: &LoadReport) {
    for diagnostic in report.warnings() {
        warn!(warning = one_line(diagnostic), "rule has a warning");
    }
    if report.sigma != SigmaReport::default() {
        info!("{}", report.sigma);
    }
}

/// Checks the rules of a bundle and their examples. Returns only the first error: the aggregator
/// has already reported all errors that do not depend on this node.
fn check_bundle(loaded: &LoadedRules) -> anyhow::Result<()> {
    if let Some(error) = loaded.report.errors().next() {
        bail!(one_line(error));
    }
    ensure!(loaded.report.rules_enabled > 0, "no rule is enabled");

    let context = OutputContext::new("".into(), TimeZone::UTC);
    let (_, failures) = Engine::new(loaded.rules.clone(), context).check_examples();
    if let Some(failure) = failures.first() {
        bail!("{failure}");
    }
    Ok(())
}

/// Counts the rules of a file that lack their plugin: the rules of unknown sources and, if the file
/// requires an unknown plugin, the rules with unknown fields.
fn rules_without_plugin(file: &FileReport) -> usize {
    let count = |code| {
        file.warnings
            .iter()
            .filter(|warning| warning.code == code)
            .count()
    };

    let mut rules = count(Code::UnknownSource);
    if count(Code::UnknownPlugin) > 0 {
        rules += count(Code::UnknownFilter);
    }
    rules
}

fn read_errors(error: ReadError) -> FileErrors {
    let path = error.path.display().to_string();
    let message = format!("{:#}", anyhow::Error::new(error));
    FileErrors::from([(path, vec![message])])
}

fn load_errors(report: &LoadReport) -> FileErrors {
    let mut errors = FileErrors::new();
    for file in report.files.iter().filter(|file| !file.errors.is_empty()) {
        errors.insert(
            file.name.clone(),
            file.errors.iter().map(one_line).collect(),
        );
    }
    errors
}
