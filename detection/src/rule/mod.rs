//! Rule files: parses YAML, merges lists, macros, exceptions and overrides, and reports errors with
//! their position.
//!
//! Loading has two phases. The module `file` decodes the items of all files and applies overrides.
//! The module `build` then turns each item into a [`Rule`] with a compiled condition and output.

mod availability;
mod build;
mod builder;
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
mod written;

use std::sync::Arc;

pub use file::requirement::ENGINE_VERSION;
pub use options::{AddedField, Addition, LoadOptions, Matching, RuleOverride, Selector};
pub use report::{Code, Diagnostic, FileReport, LoadReport, Location, Position, SigmaReport};
pub use set::{ExampleFailure, Rule, RuleFile, RuleSet};

use crate::condition::with_deep_stack;
pub use crate::example::Examples;

/// What the names of the files with the built-in rules begin with. These files are loaded first, so
/// that others can change them, but their rules are evaluated last.
pub const BUILTIN_DIRECTORY: &str = "built-in/";

/// What the names of the files of a rule bundle begin with on an agent.
pub const BUNDLE_DIRECTORY: &str = "bundle/";

/// The file of the default rules whose macros exist only for the rules of users.
const COMMON_MACROS_FILE: &str = "05-common-macros.yaml";

/// The result of loading rule files.
struct Loaded {
    rules: RuleSet,
    report: LoadReport,
    /// The lints that concern a single item.
    lints: Vec<Diagnostic>,
}

impl RuleSet {
    /// Loads files in order. An invalid item is reported and omitted; the others are loaded.
    pub fn load(files: &[RuleFile], options: &LoadOptions) -> (Self, LoadReport) {
        with_deep_stack(|| {
            let Loaded { rules, report, .. } = Self::load_and_lint(files, options, false);
            (rules, report)
        })
    }

    /// Finds valid rules that are probably wrong, for example rules that never match. Reports only
    /// what can be proved.
    pub fn lint(files: &[RuleFile], options: &LoadOptions) -> Vec<Diagnostic> {
        Self::check(files, options).1
    }

    /// Returns the report of [`RuleSet::load`] and the result of [`RuleSet::lint`], but reads the
    /// files only once.
    pub fn check(files: &[RuleFile], options: &LoadOptions) -> (LoadReport, Vec<Diagnostic>) {
        with_deep_stack(|| Self::check_here(files, options))
    }

    fn check_here(files: &[RuleFile], options: &LoadOptions) -> (LoadReport, Vec<Diagnostic>) {
        let Loaded {
            rules,
            report,
            mut lints,
        } = Self::load_and_lint(files, options, true);
        for lint in lint::of_all(&rules, files) {
            // If a rule never matches, only the first reason is reported.
            let is_explained = lints
                .iter()
                .any(|known| known.rule() == lint.rule() && known.code == Code::LintNeverTrue);
            if !is_explained {
                lints.push(lint);
            }
        }
        (report, lints)
    }

    /// Merges the files in their order and compiles the rules. With `lint`, the lints run too.
    fn load_and_lint(files: &[RuleFile], options: &LoadOptions, lint: bool) -> Loaded {
        let mut merged = file::merge::MergedItems::new(options.lacks_plugins);
        for file in files {
            merged.add_file(&file.name, &file.text);
        }
        merged.resolve_sigma_correlations();

        let mut builder = builder::Builder::new(merged, lint);
        builder.overlaps = overlaps::OverlappingRules::find(files, &mut builder, options);
        let rules = builder.build_rules(options);
        let definitions = Arc::new(builder.definitions());

        let report = LoadReport {
            files: builder.merged.reports,
            sigma: builder.merged.sigma.report,
            rules_loaded: rules.len(),
            rules_enabled: rules.iter().filter(|rule| rule.enabled).count(),
        };
        let rules = Self {
            rules,
            matching: options.matching,
            correlation_memory: options.correlation_memory,
            plan: Arc::new(builder.plan),
            literal_paths: builder.literal_paths,
            definitions,
            host_names: builder.host_names,
            static_fields: options.static_fields.as_slice().into(),
        };
        Loaded {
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
