//! Rule file loading: parses YAML, merges lists, macros, exceptions and overrides, and reports
//! errors with source positions.
//!
//! Loading has two phases. The `file` module decodes the items (rules, macros and lists) in every
//! file and applies overrides. The `build` module then turns each rule item into a [`Rule`] with a
//! compiled condition and output.

mod availability;
mod build;
mod builder;
mod definitions;
mod describe;
mod file;
pub(crate) mod index;
mod lint;
mod options;
mod overlaps;
mod report;
mod resolve;
pub(crate) mod rules_by_event;
mod set;
mod unreachable_rules;
mod value_filters;

use std::collections::BTreeMap;
use std::sync::Arc;

use tiercel_panic::{Panicked, contain};

pub use file::requirement::ENGINE_VERSION;
pub use options::{AdditionalField, LoadOptions, Matching, OutputAddition, RuleOverride, Selector};
pub use report::{Code, Diagnostic, FileReport, LoadReport, Location, Position, SigmaReport};
pub use set::{ExampleFailure, Rule, RuleFile, RuleSet};

use crate::condition::with_deep_stack;
pub use crate::example::Examples;

/// Filename prefix for the built-in rules. These files are loaded first so that other files can
/// override them, but their rules are evaluated last.
pub const BUILTIN_DIRECTORY: &str = "built-in/";

/// Filename prefix for rule bundle files on an agent.
pub const BUNDLE_DIRECTORY: &str = "bundle/";

/// The built-in rule file whose macros are provided only for use in custom rules.
const COMMON_MACROS_FILE: &str = "05-common-macros.yaml";

/// The result of loading rule files.
struct LoadResult {
    rules: RuleSet,
    report: LoadReport,
    /// Lints that apply to individual items.
    lints: Vec<Diagnostic>,
}

impl RuleSet {
    /// Loads the files in order. Invalid items are reported and skipped.
    pub fn load(files: &[RuleFile], options: &LoadOptions) -> (Self, LoadReport) {
        with_deep_stack(|| {
            let LoadResult { rules, report, .. } = Self::load_and_lint(files, options, false);
            (rules, report)
        })
    }

    /// Finds rules that are valid but probably wrong, such as rules that can never match. Only
    /// reports provable problems.
    pub fn lint(files: &[RuleFile], options: &LoadOptions) -> Vec<Diagnostic> {
        Self::check(files, options).1
    }

    /// Returns the [`RuleSet::load`] report and the [`RuleSet::lint`] diagnostics in a single pass.
    pub fn check(files: &[RuleFile], options: &LoadOptions) -> (LoadReport, Vec<Diagnostic>) {
        with_deep_stack(|| Self::check_inner(files, options))
    }

    fn check_inner(files: &[RuleFile], options: &LoadOptions) -> (LoadReport, Vec<Diagnostic>) {
        let LoadResult {
            rules,
            report,
            mut lints,
        } = Self::load_and_lint(files, options, true);
        for lint in lint::lint_rule_set(&rules, files) {
            // Skip further lints for a rule that has already been reported as never matching.
            let already_reported = lints.iter().any(|existing| {
                existing.rule() == lint.rule() && existing.code == Code::LintNeverTrue
            });
            if !already_reported {
                lints.push(lint);
            }
        }
        (report, lints)
    }

    /// Merges the files in order and compiles the rules. Also lints each item if `run_lints` is
    /// set. A file that causes a panic is reported and skipped, like a file with invalid YAML.
    fn load_and_lint(files: &[RuleFile], options: &LoadOptions, run_lints: bool) -> LoadResult {
        let mut skipped = BTreeMap::new();
        loop {
            let load = |files| {
                let build = || Self::build(files, &skipped, options, run_lints);
                contain("rule files", build)
            };
            let panicked = match load(files) {
                Ok(result) => return result,
                Err(panicked) => panicked,
            };

            // Files depend on earlier ones, so find the shortest prefix that fails to load.
            let suspects = Vec::from_iter((0..files.len()).filter(|at| !skipped.contains_key(at)));
            let loadable = suspects.partition_point(|last| load(&files[..=*last]).is_ok());
            let culprit = suspects.get(loadable).or(suspects.last());
            skipped.insert(*culprit.expect("loading no rules can't panic"), panicked);
        }
    }

    fn build(
        files: &[RuleFile],
        skipped: &BTreeMap<usize, Panicked>,
        options: &LoadOptions,
        run_lints: bool,
    ) -> LoadResult {
        let mut merged = file::merge::MergedItems::new(options.plugins_missing);
        for (index, file) in files.iter().enumerate() {
            match skipped.get(&index) {
                Some(panicked) => merged.skip_file(&file.name, panicked),
                None => merged.add_file(&file.name, &file.text),
            }
        }
        merged.resolve_sigma_correlations();

        let mut builder = builder::Builder::new(merged, run_lints);
        builder.overlaps = builder::OverlappingRules::find(files, &mut builder, options);
        let rules = builder.build_rules(options);
        let definitions = Arc::new(builder.definitions());

        let report = LoadReport {
            files: builder.merged.reports,
            sigma: builder.merged.sigma.report,
            rules_loaded: rules.len(),
            rules_enabled: rules.iter().filter(|rule| rule.enabled).count(),
        };
        let alert_correlations = (0..rules.len())
            .filter(|index| rules[*index].enabled && !rules[*index].alert_steps().is_empty())
            .collect();
        let rules = Self {
            rules,
            alert_correlations,
            matching: options.matching,
            correlation_memory: options.correlation_memory,
            plan: Arc::new(builder.plan),
            literal_paths: builder.literal_paths,
            definitions,
            hostnames: builder.hostnames,
            static_fields: options.static_fields.as_slice().into(),
        };
        LoadResult {
            rules,
            report,
            lints: builder.merged.lints,
        }
    }
}

#[cfg(test)]
mod lint_tests;
#[cfg(test)]
mod overlap_tests;
#[cfg(test)]
mod source_tests;
#[cfg(test)]
mod tests;
