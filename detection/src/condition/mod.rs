//! Parsing, type checking, optimization and evaluation of conditions.
//!
//! A condition goes through three stages:
//!
//! 1. `syntax` parses the source into an [`ast::Expression`].
//! 2. `compile` checks fields and types, and adds the expression to a `Plan`. The plan is a single
//!    graph for all rules, in which common subexpressions share a node.
//! 3. `specialize` simplifies the plan for each event kind and orders the operands of `and` and
//!    `or` by cost. The resulting `Program` is what runs for each event.

mod analysis;
mod compare;
pub(crate) mod compile;
mod constant;
mod cost;
mod deep_stack;
pub(crate) mod label;
mod patterns;
mod plan;
mod predicate;
mod program;
mod specialize;
mod standalone;
pub(crate) mod syntax;
mod transform;
mod unknown;

use std::sync::Arc;

pub(crate) use analysis::contradiction::{find_contradiction, requirements};
pub(crate) use analysis::dependencies::{DependencyTarget, dependencies, hostnames};
pub use analysis::event_kinds::required_kinds;
pub(crate) use analysis::kernel_prefilter::{kernel_prefilter, successful_calls};
pub(crate) use analysis::lint::{LintWarningKind, impossible_event_types, lint_warnings};
pub(crate) use analysis::necessary_tests::{NecessaryTests, NecessaryTestsCache};
pub(crate) use analysis::unavailable_fields::{reject_unavailable_fields, unavailable_field_hint};
pub(crate) use compare::{COPIED_ITEMS_MAX, length_bit};
pub(crate) use compile::{compile, compile_operand};
pub(crate) use deep_stack::{with_deep_stack, with_deep_stack_if_needed};
pub(crate) use label::LabelTest;
pub(crate) use patterns::Pattern;
pub(crate) use plan::{NodeId, Plan};
pub(crate) use program::{Link, Memo, Program};
pub(crate) use specialize::{Case, Compiler};
pub use standalone::Condition;
pub use syntax::ast;
pub use syntax::parser::{is_identifier, parse, parse_operand, parse_operator};
pub(crate) use transform::Source;

/// Maximum nesting depth of a condition, both before and after macro expansion. Matches Falco's
/// limit.
pub const DEPTH_MAX: usize = 1000;

/// A syntax error in a condition.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ParseError {
    /// Byte offset of the error.
    pub offset: ast::Offset,
    pub message: String,
}

/// An error from compiling a condition.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct CompileError {
    /// Byte offset of the error. Relative to the macro's source if `macro_name` is set.
    pub offset: ast::Offset,
    pub macro_name: Option<Arc<str>>,
    pub message: String,
    /// A suggested fix.
    pub hint: Option<String>,
    /// Whether the error is about a field or event type that a newer engine might support.
    pub is_unknown_name: bool,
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
            is_unknown_name: false,
        }
    }

    /// Records the macro that contains the error, unless an inner macro is already recorded.
    fn in_macro(mut self, name: &Arc<str>) -> Self {
        self.macro_name.get_or_insert_with(|| name.clone());
        self
    }
}

#[cfg(test)]
mod tests;
