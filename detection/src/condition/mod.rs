//! Conditions: parser, syntax tree, type check, optimisation and evaluation.
//!
//! A condition passes through three forms:
//!
//! 1. `syntax` parses the text into a tree, [`ast::Expression`].
//! 2. `compile` checks fields and types, and adds the tree to a `Plan`. The plan is a graph of the
//!    conditions of all rules, in which equal parts are the same node.
//! 3. `specialise` simplifies the plan for each kind of event and orders its tests by cost. The
//!    result is a `Program`, which is what runs for each event.

mod analysis;
mod compare;
pub(crate) mod compile;
mod constant;
mod cost;
pub(crate) mod label;
mod patterns;
mod plan;
mod predicate;
mod program;
mod recursion_limit;
mod specialise;
mod standalone;
pub(crate) mod syntax;
mod transform;

use std::sync::Arc;

pub(crate) use analysis::contradiction::{contradiction, requirements};
pub(crate) use analysis::dependencies::{DependencyTarget, dependencies, host_names};
pub use analysis::event_kinds::required_kinds;
pub(crate) use analysis::kernel_prefilter::kernel_prefilter;
pub(crate) use analysis::lint::{LintWarningKind, impossible_event_types, lint_warnings};
pub(crate) use analysis::necessary_tests::{NecessaryTests, NecessaryTestsCache};
pub(crate) use analysis::unavailable_fields::{reject_unavailable_fields, unavailable_field_hint};
pub(crate) use compare::{COPIED_ITEMS_MAX, length_bit};
pub(crate) use compile::{compile, source_of};
pub(crate) use label::LabelTest;
pub(crate) use patterns::Pattern;
pub(crate) use plan::{NodeId, Plan};
pub(crate) use program::{Link, Memo, Program};
pub(crate) use recursion_limit::with_deep_stack;
pub(crate) use specialise::{Case, Compiler};
pub use standalone::Condition;
pub use syntax::ast;
pub use syntax::parser::{is_identifier, parse, parse_operand, parse_operator};
pub(crate) use transform::Source;

/// Maximum nesting depth of a condition, with and without its macros. Same limit as in Falco.
pub const DEPTH_MAX: usize = 1000;

/// A condition has a syntax error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ParseError {
    /// Byte offset of the error.
    pub offset: ast::Offset,
    pub message: String,
}

/// A condition is not valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct CompileError {
    /// Byte offset of the error, in the text of the macro if there is one.
    pub offset: ast::Offset,
    pub macro_name: Option<Arc<str>>,
    pub message: String,
    /// A suggestion.
    pub hint: Option<String>,
}

impl From<ParseError> for CompileError {
    fn from(error: ParseError) -> Self {
        Self::new(error.offset, error.message)
    }
}

impl CompileError {
    pub(crate) fn new(offset: ast::Offset, message: impl Into<String>) -> Self {
        Self {
            offset,
            macro_name: None,
            message: message.into(),
            hint: None,
        }
    }

    /// Records the macro that contains the error, unless an inner macro is already recorded.
    fn inside(mut self, name: &Arc<str>) -> Self {
        self.macro_name.get_or_insert_with(|| name.clone());
        self
    }
}

#[cfg(test)]
mod tests;
