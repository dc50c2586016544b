//! The state that is shared while rules are built, and the reporting of problems.
//!
//! The steps of building are methods of [`Builder`] in the modules `resolve`, `build`,
//! `availability` and `lint`.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};
use tiercel_alert::Text;

use super::file::item::{MacroItem, RuleItem};
use super::file::list::Items;
use super::file::merge::MergedItems;
use super::file::source::{Scalar, SourceText};
use super::overlaps::OverlappingRules;
use super::report::{Code, Diagnostic, Location};
use crate::condition::ast::Expression;
use crate::condition::{CompileError, Plan};

/// Builds rules, and holds the lists and macros that they refer to.
pub(crate) struct Builder {
    pub(super) merged: MergedItems,
    /// The name and the items of each list, after the names of other lists in it were replaced.
    pub(super) lists: Vec<(String, Arc<Items>)>,
    pub(super) macros: FxHashMap<Arc<str>, MacroState>,
    pub(super) used_macros: FxHashSet<Arc<str>>,
    /// The conditions of the macros as written, before lists are substituted.
    pub(super) written_macros: Vec<String>,
    pub(super) plan: Plan,
    pub(super) overlaps: OverlappingRules,
    pub(super) literal_paths: BTreeSet<Text>,
    pub(super) host_names: BTreeSet<Text>,
    /// The macro name and offset of each warning that was already reported. This reports a warning
    /// in a macro only once, and not for every rule that uses the macro.
    pub(super) warned_places: FxHashSet<(Arc<str>, usize)>,
    /// Whether to run the lints.
    pub(super) lints: bool,
}

/// The state of a macro during resolution.
#[derive(Debug, Clone)]
pub(super) enum MacroState {
    Parsed(Expression),
    Resolving,
    Resolved(Arc<Expression>, ExpandedSize),
    Broken,
}

/// The size of an expression after macros have been expanded.
#[derive(Debug, Clone, Copy)]
pub(super) struct ExpandedSize {
    /// Nesting depth.
    pub(super) depth: usize,
    /// Number of comparisons.
    pub(super) comparisons: usize,
}

/// An error or a warning about a condition or an output.
pub(super) struct Problem {
    pub(super) code: Code,
    /// The offset in the text of the condition or output, not in the file.
    pub(super) offset: usize,
    /// The macro in whose text `offset` is, if the problem is not in the rule's own text.
    pub(super) macro_name: Option<Arc<str>>,
    pub(super) message: String,
    pub(super) hint: Option<String>,
}

impl Problem {
    pub(super) fn new(code: Code, offset: usize, message: impl Into<String>) -> Self {
        Self {
            code,
            offset,
            macro_name: None,
            message: message.into(),
            hint: None,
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
        }
    }
}

impl Builder {
    pub(super) fn find_macro(&self, name: &str) -> Option<&MacroItem> {
        let macros = &self.merged.macros;
        macros.iter().find(|item| item.name.value() == name)
    }

    /// Reports a problem in `text`, which is a condition of the rule.
    pub(super) fn report_rule(&mut self, item: &RuleItem, text: &SourceText, problem: Problem) {
        self.report("rule", &item.name, text, problem);
    }

    /// Reports a problem in `text`, which is the condition of the macro with this index.
    pub(super) fn report_macro(&mut self, index: usize, text: &SourceText, problem: Problem) {
        let name = self.merged.macros[index].name.clone();
        self.report("macro", &name, text, problem);
    }

    /// Reports a problem in the condition `text` of an item. `kind` is `rule` or `macro`.
    pub(super) fn report(
        &mut self,
        kind: &'static str,
        name: &Scalar,
        text: &SourceText,
        problem: Problem,
    ) {
        let (file, place) = text.place(problem.offset);
        let locations = vec![
            Location {
                item_type: kind,
                item_name: name.value().to_owned(),
                position: name.position(),
            },
            Location {
                item_type: "condition expression",
                item_name: String::new(),
                position: file.position(place),
            },
        ];

        let Problem {
            code,
            message,
            hint,
            ..
        } = problem;
        self.merged
            .report(&file, place, code, message, hint, locations);
    }

    /// Reports a problem in the output of a rule. `deprecated_field` is the name of the field if
    /// the problem is that it is deprecated. The locations lead from the whole file to the place of
    /// the problem.
    pub(super) fn report_output(
        &mut self,
        item: &RuleItem,
        problem: Problem,
        deprecated_field: Option<&'static str>,
    ) {
        let (file, place) = item.output.place(problem.offset);
        let location = |item_type, item_name, position| Location {
            item_type,
            item_name,
            position,
        };
        let locations = vec![
            location("rules content", String::new(), file.position(0)),
            location("rule", item.name.value().to_owned(), item.name.position()),
            location("output", String::new(), file.position(place)),
        ];

        let diagnostic = Diagnostic {
            code: problem.code,
            message: problem.message,
            locations,
            snippet: file.snippet(place),
            hint: problem.hint,
            deprecated_field,
        };
        self.merged.push(file.number, diagnostic);
    }
}
