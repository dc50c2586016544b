//! Rules, macros and lists as written in the rule files, kept for [`super::RuleSet::describe`].

use std::sync::Arc;

use serde_json::Value;

use super::file::list::Items;
use crate::condition::ast::Expression;

/// A rule as written, after all overrides.
#[derive(Debug, Clone)]
pub(crate) struct RuleDefinition {
    /// A single condition for a plain rule, or one per step for a correlation.
    pub(crate) conditions: Vec<String>,
    pub(crate) output: String,
    pub(crate) capture: bool,
    pub(crate) capture_duration_ms: u64,
    pub(crate) exceptions: Vec<ExceptionDefinition>,
}

/// An exception with its fields and operators.
#[derive(Debug, Clone)]
pub(crate) struct ExceptionDefinition {
    pub(crate) name: String,
    pub(crate) field_operators: Vec<(String, String)>,
}

/// A macro as written and after expansion.
#[derive(Debug, Clone)]
pub(crate) struct MacroDefinition {
    pub(crate) name: String,
    pub(crate) condition: String,
    /// The condition with all macros expanded; `None` if the macro is invalid.
    pub(crate) resolved: Option<Arc<Expression>>,
}

/// A list before and after nested lists are expanded.
#[derive(Debug, Clone)]
pub(crate) struct ListDefinition {
    pub(crate) name: String,
    pub(crate) items: Arc<Items>,
    pub(crate) resolved: Arc<Items>,
}

/// The macros, lists and version requirements in the rule files.
#[derive(Debug, Clone, Default)]
pub(crate) struct Definitions {
    pub(crate) macros: Vec<MacroDefinition>,
    pub(crate) lists: Vec<ListDefinition>,
    /// The last `required_engine_version`.
    pub(crate) engine_version: Option<String>,
    /// The entries of every `required_plugin_versions`.
    pub(crate) plugin_versions: Vec<Value>,
}
