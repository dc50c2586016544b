//! Conditions that are compiled outside a rule file.

use std::sync::Arc;

use super::plan::NodeId;
use super::syntax::ast::Expression;
use super::{
    CompileError, Compiler, Link, Memo, Plan, Program, compile, lint_warnings, parse,
    required_kinds, with_deep_stack,
};
use crate::event::KindSet;
use crate::field::{FieldRef, Fields};

/// A standalone condition, without lists or macros. Rule conditions are instead compiled by
/// [`crate::RuleSet`], which shares their common subexpressions.
#[derive(Debug, Clone)]
pub struct Condition {
    pub(crate) program: Program,
    pub(crate) root: Link,
    as_written: NodeId,
    memo: Memo,
    kinds: KindSet,
    warnings: Vec<String>,
}

impl Condition {
    /// Compiles a condition, allowing parentheses to nest up to `depth_max` levels. Falco uses
    /// [`super::DEPTH_MAX`] for rules and 100 for other conditions.
    pub fn compile(text: &str, depth_max: usize) -> Result<Self, CompileError> {
        with_deep_stack(|| Self::from_expression(&parse(text, depth_max)?))
    }

    /// Compiles a syntax tree.
    pub(crate) fn from_expression(expression: &Expression) -> Result<Self, CompileError> {
        let warnings = lint_warnings(expression)
            .into_iter()
            .map(|warning| warning.message)
            .collect();
        let kinds = required_kinds(expression)?;

        let mut plan = Plan::default();
        let as_written = compile(expression, &mut plan)?;
        let mut compiler = Compiler::new(Arc::new(plan), true);
        compiler.begin(None);
        let root = compiler.add(as_written);

        Ok(Self {
            program: compiler.finish(),
            root,
            as_written,
            memo: Memo::default(),
            kinds,
            warnings,
        })
    }

    /// Returns whether the event matches.
    pub fn holds<F: Fields>(&mut self, fields: &F) -> bool {
        self.memo.begin(&self.program);
        self.program.holds(self.root, fields, &mut self.memo)
    }

    /// Returns whether unknown data could overturn a match.
    pub fn rests_on_unknown_data<F: Fields>(&self, fields: &F) -> bool {
        let plan = &self.program.plan;
        plan.rests_on_unknown_data(self.as_written, fields)
    }

    /// Returns the distinct fields used in the condition.
    pub fn fields(&self) -> Vec<FieldRef> {
        let mut fields = Vec::new();
        for (_, test) in self.program.plan.tests() {
            test.visit_fields(&mut |field| {
                if !fields.contains(field) {
                    fields.push(field.clone());
                }
            });
        }
        fields
    }

    /// Returns the event kinds that can match.
    pub fn kinds(&self) -> KindSet {
        self.kinds
    }

    /// Returns lint warnings.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }
}
