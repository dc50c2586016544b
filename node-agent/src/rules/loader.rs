//! Decides which rule files become active.
//!
//! Reloads are all-or-nothing. At startup there are no active rules to keep, so an invalid file
//! falls back to its last valid version or, failing that, to whichever of its rules are valid. A
//! rule bundle replaces all configured files.

use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use jiff::tz::TimeZone;
use tiercel_agent_response::Enforcement;
use tiercel_detection::event::KindSet;
use tiercel_detection::rule::{BUNDLE_DIRECTORY, Code, FileReport, SigmaReport};
use tiercel_detection::{Engine, LoadReport, OutputContext, RuleFile};
use tiercel_proto::v1::Bundle;
use tracing::{info, warn};

use super::files::{self, Depth, LoadedRules, PulledRules, ReadError, one_line};
use super::high_water_mark::HighWaterMark;
use super::inventory::{Inventory, RuleChanges};
use super::saved_rules::SavedRules;
use super::state::{FileErrors, RulesStatus};
use crate::config::RulesConfig;

/// Loads the configured rules and tracks which are active.
#[derive(Debug)]
pub struct RuleLoader {
    config: RulesConfig,
    captured_kinds: Option<KindSet>,
    is_kubernetes_api_disabled: bool,
    pulled: PulledRules,
    state_directory: Option<PathBuf>,
    status: RulesStatus,
    changes: Option<RuleChanges>,
    unsaved: Option<SavedRules>,
    uses_bundle: bool,
    /// `None` unless the node enforces a response policy.
    high_water_mark: Option<HighWaterMark>,
    /// Set by [`Self::set_config`], and cleared when rules are next activated.
    has_config_changed: bool,
}

/// The result of a reload.
#[derive(Debug)]
pub(super) enum Outcome {
    /// The files on disk are the same as the active files.
    Unchanged,
    /// The files have no errors and replace the active ones.
    Loaded(Box<LoadedRules>),
    /// The files have errors, which are recorded in the status. The active rules are unchanged.
    Failed,
}

/// Rule files that are compiled but not yet active.
struct Candidate {
    files: Vec<RuleFile>,
    loaded: LoadedRules,
}

impl RuleLoader {
    /// Creates a loader. `captured_kinds` is `None` when events don't come from the kernel, as in a
    /// replay. Without a state directory, nothing persists across restarts.
    pub fn new(
        config: RulesConfig,
        captured_kinds: Option<KindSet>,
        state_directory: Option<PathBuf>,
    ) -> Self {
        Self {
            config,
            captured_kinds,
            is_kubernetes_api_disabled: false,
            pulled: PulledRules::NotConfigured,
            state_directory,
            status: RulesStatus::default(),
            changes: None,
            unsaved: None,
            uses_bundle: false,
            high_water_mark: None,
            has_config_changed: false,
        }
    }

    /// Sets whether the agent uses the Kubernetes API. If it does not, rules that need the API get
    /// a warning.
    #[must_use]
    pub fn with_kubernetes_api(self, is_used: bool) -> Self {
        Self {
            is_kubernetes_api_disabled: !is_used,
            ..self
        }
    }

    /// Sets the pulled rule files to load at startup.
    #[must_use]
    pub fn with_pulled(self, pulled: PulledRules) -> Self {
        Self { pulled, ..self }
    }

    /// Sets the mark that rules must reach before response policies act on them.
    #[must_use]
    pub fn with_high_water_mark(self, high_water_mark: Option<HighWaterMark>) -> Self {
        Self {
            high_water_mark,
            ..self
        }
    }

    /// Loads the configured rules, either at startup or when the agent stops using a bundle.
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
                    // Fall back to the saved version.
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
        candidate.loaded.enforcement = self.enforcement_for_files(&candidate);
        Ok(self.activate(candidate, errors, saved.map(|saved| saved.inventory)))
    }

    /// Loads a bundle's rules if they are valid and their examples pass.
    pub(super) fn load_bundle(&mut self, bundle: &Bundle) -> anyhow::Result<LoadedRules> {
        let mut files = Vec::new();
        if bundle.builtin {
            files = files::builtin_files(&self.config);
        }
        files.extend(bundle.files.iter().map(|file| RuleFile {
            name: format!("{BUNDLE_DIRECTORY}{}", file.name),
            text: file.text.clone(),
        }));
        let mut candidate = self.compile(files);
        check_bundle(&candidate.loaded)?;

        let is_received = !self.is_first_load();
        if let Some(mark) = &mut self.high_water_mark {
            candidate.loaded.enforcement = mark.add_bundle(bundle, is_received);
        }

        let saved = self.state_directory.as_deref().and_then(SavedRules::read);
        let (inventory, configured) = saved.map(|saved| (saved.inventory, saved.files)).unzip();
        let loaded = self.activate(candidate, FileErrors::new(), inventory);

        // Keep the saved copies of the configured files, in case the agent stops using bundles.
        self.unsaved = Some(SavedRules {
            inventory: self.status.inventory.clone(),
            files: configured.unwrap_or_default(),
        });
        self.uses_bundle = true;
        Ok(loaded)
    }

    /// Reloads the files from disk.
    pub(super) fn reload(&mut self) -> Outcome {
        if self.uses_bundle {
            return Outcome::Unchanged;
        }

        let files = match self.read().into_iter().collect::<Result<Vec<_>, _>>() {
            Ok(files) => files,
            Err(error) => return self.reject(read_errors(error)),
        };
        if !self.has_config_changed && files::digests(&files) == self.status.files {
            self.status.errors = self.status.active_errors.clone();
            return Outcome::Unchanged;
        }

        let mut candidate = self.compile(files);
        if !candidate.loaded.report.is_ok() {
            return self.reject(load_errors(&candidate.loaded.report));
        }
        candidate.loaded.enforcement = self.enforcement_for_files(&candidate);
        Outcome::Loaded(Box::new(self.activate(candidate, FileErrors::new(), None)))
    }

    /// Applies newly pulled rule files. As at startup, the first pull is activated even if the
    /// configured files have errors, since that is better than staying on the built-in fallback
    /// rules.
    pub(super) fn use_pulled(&mut self, pulled: PulledRules) -> Outcome {
        let previous = std::mem::replace(&mut self.pulled, pulled);
        if self.uses_bundle || previous == self.pulled {
            return Outcome::Unchanged;
        }

        match previous {
            PulledRules::NotConfigured | PulledRules::Files(_) => return self.reload(),
            // Report changes relative to the previous run, not the fallback rules.
            PulledRules::Pending => self.status.inventory = Inventory::default(),
            // The fallback rules were already reported as active. Their removal is expected, so it
            // is filtered out below.
            PulledRules::Missing => {}
        }
        match self.start() {
            Ok(loaded) => {
                if previous == PulledRules::Missing {
                    self.changes = self.changes.take().and_then(RuleChanges::without_removals);
                }
                Outcome::Loaded(Box::new(loaded))
            }
            Err(error) => self.reject(read_errors(error)),
        }
    }

    pub(super) fn config(&self) -> &RulesConfig {
        &self.config
    }

    /// Replaces the configuration. The change takes effect on the next reload.
    pub(super) fn set_config(&mut self, config: RulesConfig) {
        self.config = config;
        self.has_config_changed = true;
    }

    /// Returns the state of the files and rules.
    pub(super) fn status(&self) -> &RulesStatus {
        &self.status
    }

    /// Takes the changes made by the last load.
    pub(super) fn take_changes(&mut self) -> Option<RuleChanges> {
        self.changes.take()
    }

    /// Saves the active rules. Call this only after reporting the changes. The next run diffs
    /// against the saved rules, so if the agent saved first and then failed to start, the changes
    /// would never be reported.
    pub(super) fn save(&mut self) {
        if let (Some(rules), Some(directory)) = (self.unsaved.take(), &self.state_directory)
            && let Err(error) = rules.write(directory)
        {
            warn!(%error, directory = %directory.display(), "failed to save the active rules");
        }
    }

    pub(super) fn retry_saving_mark(&mut self) {
        if let Some(mark) = &mut self.high_water_mark {
            mark.retry_save();
        }
    }

    fn is_first_load(&self) -> bool {
        self.status.inventory.sha256.is_empty()
    }

    /// Withholds enforcement unless the configured rules loaded in full and reach the mark.
    fn enforcement_for_files(&mut self, candidate: &Candidate) -> Enforcement {
        let Some(mark) = &mut self.high_water_mark else {
            return Enforcement::IMMEDIATE;
        };
        let enforcement = mark.add_files(&candidate.files, &self.config);

        if matches!(self.pulled, PulledRules::Pending | PulledRules::Missing) {
            Enforcement::Withheld("the rules in `rules.pull` are missing".to_owned())
        } else if let Some(path) = files::skipped_paths(&self.config).next() {
            Enforcement::Withheld(format!("{} is missing", path.display()))
        } else if let Some((file, _)) = load_errors(&candidate.loaded.report).pop_first() {
            Enforcement::Withheld(format!("{file} has errors"))
        } else {
            enforcement
        }
    }

    /// Returns all files in load order. The files in `rules.files` are skipped while the first pull
    /// is pending, because they may depend on pulled macros.
    fn read(&self) -> Vec<Result<RuleFile, ReadError>> {
        let configured = if self.pulled == PulledRules::Pending {
            Vec::new()
        } else {
            files::configured_paths(&self.config)
        };
        let configured =
            files::read_each(&configured, Depth::TopLevel, files::open_without_blocking);
        let sigma = files::read_each(
            &self.config.sigma_files,
            Depth::Recursive,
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
        config.options.kubernetes_api_disabled = self.is_kubernetes_api_disabled;
        Candidate {
            loaded: files::compile(&files, &config, self.captured_kinds),
            files,
        }
    }

    /// Replaces invalid files with their saved versions.
    ///
    /// If a saved version no longer compiles either, another file must have changed, for example by
    /// removing a macro. In that case, all files are restored, provided that this fixes the errors.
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

        // Try restoring all files. This can only help if a file that is still invalid has a saved
        // version.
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

    /// Activates the candidate: updates the status, computes the changes and stages the data for
    /// [`Self::save`].
    ///
    /// The first load is diffed against the rules `saved` by the previous run, and later loads
    /// against the active rules.
    fn activate(
        &mut self,
        candidate: Candidate,
        errors: FileErrors,
        saved: Option<Inventory>,
    ) -> LoadedRules {
        let previous = if self.is_first_load() {
            saved
        } else {
            Some(std::mem::take(&mut self.status.inventory))
        };
        let Candidate { files, loaded } = candidate;
        self.has_config_changed = false;

        log_report(&loaded.report);

        let inventory = Inventory::new(&loaded, self.captured_kinds, self.config.with_audit_rules);
        self.changes = previous.and_then(|previous| inventory.changes_since(&previous));

        // `errors` holds the errors in the files on disk, while `active_errors` holds those that
        // remain after restoring saved versions. Save only the valid configured files. In `files`,
        // they come after the built-in and pulled files.
        let active_errors = load_errors(&loaded.report);
        let configured = files.into_iter().skip(self.base_files().len());
        let valid = configured.filter(|file| !active_errors.contains_key(&file.name));
        self.unsaved = Some(SavedRules {
            inventory: inventory.clone(),
            files: valid.map(|file| (file.name, file.text)).collect(),
        });

        // The built-in rules are only a stopgap until the first pull finishes, so don't report or
        // save them.
        if self.pulled == PulledRules::Pending {
            self.changes = None;
            self.unsaved = None;
        }

        // Config warnings report overrides that match no rules, among other things. An override may
        // target a pulled rule, so suppress the warnings until the pulled rules arrive.
        let config_warnings = if matches!(self.pulled, PulledRules::Pending | PulledRules::Missing)
        {
            Vec::new()
        } else {
            loaded.config_warnings.clone()
        };
        let is_pod_metadata_missing = loaded
            .report
            .warnings()
            .any(|warning| warning.code == Code::NoKubernetesApi);
        self.status = RulesStatus {
            files: loaded.digests.clone(),
            errors,
            active_errors,
            enabled: loaded.report.rules_enabled,
            inventory,
            rules_without_plugin: loaded
                .report
                .files
                .iter()
                .map(count_rules_without_plugin)
                .sum(),
            is_pod_metadata_missing,
            config_warnings,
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

/// Validates a bundle's rules and examples. Returns only the first error, since the aggregator
/// already reported the errors that aren't specific to this node.
fn check_bundle(loaded: &LoadedRules) -> anyhow::Result<()> {
    if let Some(error) = loaded.report.errors().next() {
        bail!(one_line(error));
    }
    ensure!(loaded.report.rules_enabled > 0, "no rules are enabled");

    let context = OutputContext::new("".into(), TimeZone::UTC);
    let (_, failures) = Engine::new(loaded.rules.clone(), context).check_examples();
    if let Some(failure) = failures.first() {
        bail!("{failure}");
    }
    Ok(())
}

/// Counts the rules in a file that need a missing plugin: rules with an unknown source and, if the
/// file requires an unknown plugin, rules with unknown fields.
fn count_rules_without_plugin(file: &FileReport) -> usize {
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
