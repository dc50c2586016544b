//! Shared state and error reporting for building rules.
//!
//! The build stages are [`Builder`] methods in the `resolve`, `build`, `availability` and `lint`
//! modules.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};
use tiercel_alert::{Priority, Text};

use super::file::item::{MacroItem, RuleItem};
use super::file::list::Items;
use super::file::merge::MergedItems;
use super::file::source::{Scalar, SourceText};
use super::report::{Code, Diagnostic, Location};
use crate::condition::ast::Expression;
use crate::condition::{CompileError, Plan};

/// Builds rules and holds the lists and macros they reference.
pub(crate) struct Builder {
    pub(super) merged: MergedItems,
    /// Each list's name and items, with nested lists expanded.
    pub(super) lists: Vec<(String, Arc<Items>)>,
    pub(super) macros: FxHashMap<Arc<str>, MacroState>,
    pub(super) used_macros: FxHashSet<Arc<str>>,
    /// The macro conditions before list substitution.
    pub(super) raw_macro_conditions: Vec<String>,
    pub(super) plan: Plan,
    pub(super) overlaps: OverlappingRules,
    pub(super) literal_paths: BTreeSet<Text>,
    pub(super) hostnames: BTreeSet<Text>,
    /// The macro name and offset of each warning reported so far. A warning inside a macro is
    /// reported once, no matter how many rules use the macro.
    pub(super) reported_macro_warnings: FxHashSet<(Arc<str>, usize)>,
    pub(super) run_lints: bool,
}

/// The loaded overlapping rules, keyed by name.
#[derive(Debug, Default)]
pub(super) struct OverlappingRules(pub(super) FxHashMap<String, OverlappingRule>);

/// A Falco rule that detects the same activity as a built-in rule. See the `overlaps` module.
#[derive(Debug)]
pub(super) struct OverlappingRule {
    /// Like `published_condition`, this is the value that Falco published, before any changes from
    /// later files.
    pub(super) priority: Priority,
    pub(super) published_condition: Expression,
    /// The condition after all files are merged, or `None` if the operator disabled the rule.
    pub(super) effective_condition: Option<Expression>,
}

/// The state of a macro during resolution.
#[derive(Debug, Clone)]
pub(super) enum MacroState {
    Parsed(Expression),
    Resolving,
    Resolved(Arc<Expression>, ExpandedSize),
    Failed,
}

/// The size of an expression after macros have been expanded.
#[derive(Debug, Clone, Copy)]
pub(super) struct ExpandedSize {
    /// Nesting depth.
    pub(super) depth: usize,
    /// Nesting depth, also counting negations and macro references.
    pub(super) levels: usize,
    /// Number of comparisons.
    pub(super) comparisons: usize,
}

/// An error or warning in a condition or output.
pub(super) struct Problem {
    pub(super) code: Code,
    /// The offset within the condition or output, not within the file.
    pub(super) offset: usize,
    /// The macro that `offset` points into, or `None` if the problem is in the rule itself.
    pub(super) macro_name: Option<Arc<str>>,
    pub(super) message: String,
    pub(super) hint: Option<String>,
    /// Whether `skip-if-unknown-filter` applies.
    pub(super) is_unknown_name: bool,
}

impl Problem {
    pub(super) fn new(code: Code, offset: usize, message: impl Into<String>) -> Self {
        Self {
            code,
            offset,
            macro_name: None,
            message: message.into(),
            hint: None,
            is_unknown_name: false,
        }
    }

    pub(super) fn with_hint(self, hint: impl Into<String>) -> Self {
        Self {
            hint: Some(hint.into()),
            ..self
        }
    }
}

impl From<CompileError> for Problem {
    fn from(error: CompileError) -> Self {
        Self {
            code: Code::CompileCondition,
            offset: error.offset,
            macro_name: error.macro_name,
            message: error.message,
            hint: error.hint,
            is_unknown_name: error.is_unknown_name,
        }
    }
}

impl Builder {
    pub(super) fn find_macro(&self, name: &str) -> Option<&MacroItem> {
        let macros = &self.merged.macros;
        macros.iter().find(|item| item.name.value() == name)
    }

    /// Reports a problem in one of a rule's conditions.
    pub(super) fn report_rule(&mut self, item: &RuleItem, text: &SourceText, problem: Problem) {
        self.report("rule", &item.name, text, problem);
    }

    /// Reports a problem in the condition of the macro at `index`.
    pub(super) fn report_macro(&mut self, index: usize, text: &SourceText, problem: Problem) {
        let name = self.merged.macros[index].name.clone();
        self.report("macro", &name, text, problem);
    }

    /// Reports a problem in an item's condition. `kind` is `rule` or `macro`.
    pub(super) fn report(
        &mut self,
        kind: &'static str,
        name: &Scalar,
        text: &SourceText,
        problem: Problem,
    ) {
        let (file, file_offset) = text.locate(problem.offset);
        let locations = vec![
            Location {
                item_type: kind,
                item_name: name.value().to_owned(),
                position: name.position(),
            },
            Location {
                item_type: "condition expression",
                item_name: String::new(),
                position: file.position(file_offset),
            },
        ];

        let Problem {
            code,
            message,
            hint,
            ..
        } = problem;
        self.merged
            .report(&file, file_offset, code, message, hint, locations);
    }

    /// Reports a problem in a rule's output. For a deprecation warning, `deprecated_field` is the
    /// field name.
    pub(super) fn report_output(
        &mut self,
        item: &RuleItem,
        problem: Problem,
        deprecated_field: Option<&'static str>,
    ) {
        let (file, file_offset) = item.output.locate(problem.offset);
        let location = |item_type, item_name, position| Location {
            item_type,
            item_name,
            position,
        };
        let locations = vec![
            location("rules content", String::new(), file.position(0)),
            location("rule", item.name.value().to_owned(), item.name.position()),
            location("output", String::new(), file.position(file_offset)),
        ];

        let diagnostic = Diagnostic {
            code: problem.code,
            message: problem.message,
            locations,
            snippet: file.snippet(file_offset),
            hint: problem.hint,
            deprecated_field,
        };
        self.merged.push(file.index, diagnostic);
    }
}
