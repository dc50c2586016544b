//! Resolves references to lists and macros.

use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::builder::{Builder, ExpandedSize, MacroState, Problem};
use super::file::list;
use super::file::source::SourceText;
use super::report::Code;
use crate::condition::ast::Expression;
use crate::condition::{DEPTH_MAX, lint_warnings, parse, with_deep_stack_if_needed};

/// Maximum number of comparisons in a condition after macros have been expanded. If each macro uses
/// the previous one twice, the condition doubles in size with every macro, so without a limit, a
/// 40-line file could take years to compile. The largest official Falco rule has a few hundred
/// comparisons.
const COMPARISONS_MAX: usize = 100_000;

/// Maximum of [`ExpandedSize::levels`], which bounds the recursion over an expanded condition.
const LEVELS_MAX: usize = 3 * DEPTH_MAX;

/// Why a macro reference failed to resolve. The `usize` is the offset in the referencing condition.
pub(crate) enum MacroError {
    Undefined(String, usize),
    Invalid(String, usize),
    Cycle(String, usize),
    TooDeep(usize),
    TooLarge(usize),
}

impl Builder {
    /// Expands list items that name an earlier list. As in Falco, only one level is expanded.
    pub(crate) fn resolve_lists(&mut self) {
        let lists = &self.merged.lists;
        let index_by_name: FxHashMap<&str, usize> = lists
            .iter()
            .enumerate()
            .map(|(index, list)| (list.name.value(), index))
            .collect();

        let mut used = Vec::new();
        for list in lists {
            let name = list.name.value().to_owned();
            // Another list is only visible if it was first defined before this list's latest
            // definition.
            let visible_list = |item| {
                let index = *index_by_name.get(item)?;
                (lists[index].order.index < list.order.visibility_limit).then_some(index)
            };

            // Avoid copying a list that has no nested lists.
            if list.items.iter().all(|item| visible_list(item).is_none()) {
                self.lists.push((name, Arc::clone(&list.items)));
                continue;
            }

            let mut items = list::Items::default();
            for item in list.items.iter() {
                match visible_list(item) {
                    Some(index) => {
                        used.push(index);
                        items.append(&lists[index].items);
                    }
                    None => items.push(item),
                }
            }
            self.lists.push((name, Arc::new(items)));
        }

        for index in used {
            self.merged.lists[index].used = true;
        }
    }

    /// Replaces list names in a condition with their items and marks the lists as used.
    pub(crate) fn substitute_lists(&mut self, mut text: SourceText) -> SourceText {
        for (index, (name, items)) in self.lists.iter().enumerate() {
            if let Some(substituted) = list::substitute(&text, name, items) {
                text = substituted;
                self.merged.lists[index].used = true;
            }
        }
        text
    }

    /// Substitutes lists into every macro and parses the result. References to other macros are
    /// resolved lazily, on first use.
    pub(crate) fn parse_macros(&mut self) {
        for index in 0..self.merged.macros.len() {
            let item = &self.merged.macros[index];
            let name: Arc<str> = item.name.value().into();
            self.raw_macro_conditions
                .push(item.condition.text().to_owned());
            let text = self.substitute_lists(item.condition.clone());

            let state = match parse(text.text(), DEPTH_MAX) {
                Ok(expression) => {
                    for warning in lint_warnings(&expression) {
                        let warning = Problem::new(
                            Code::from_lint_warning(warning.kind),
                            warning.offset,
                            warning.message,
                        );
                        self.report_macro(index, &text, warning);
                    }
                    MacroState::Parsed(expression)
                }
                Err(error) => {
                    let error = Problem::new(Code::CompileCondition, error.offset, error.message);
                    self.report_macro(index, &text, error);
                    MacroState::Failed
                }
            };

            self.merged.macros[index].condition = text;
            self.macros.insert(name, state);
        }
    }

    /// Replaces macro names with their conditions. Only macros defined before `visibility_limit` in
    /// the load order can be used.
    pub(crate) fn resolve(
        &mut self,
        expression: Expression,
        visibility_limit: usize,
    ) -> Result<Expression, MacroError> {
        self.resolve_within_limit(expression, visibility_limit)
            .map(|(expression, _)| expression)
    }

    /// Expands the macros in an expression, failing if the result is too deep or too large. The
    /// limits are needed because nested macros can grow exponentially and conditions are compiled
    /// recursively.
    fn resolve_within_limit(
        &mut self,
        expression: Expression,
        visibility_limit: usize,
    ) -> Result<(Expression, ExpandedSize), MacroError> {
        // The size is only known afterward, and a chain of macros can be arbitrarily long.
        let (expression, size) =
            with_deep_stack_if_needed(|| self.resolve_subexpression(expression, visibility_limit))?;
        if size.depth > DEPTH_MAX || size.levels > LEVELS_MAX {
            return Err(MacroError::TooDeep(0));
        }
        if size.comparisons > COMPARISONS_MAX {
            return Err(MacroError::TooLarge(0));
        }
        Ok((expression, size))
    }

    /// Expands the macros in a subexpression and returns the result and its size.
    fn resolve_subexpression(
        &mut self,
        expression: Expression,
        visibility_limit: usize,
    ) -> Result<(Expression, ExpandedSize), MacroError> {
        let (expression, mut size) = match expression {
            Expression::And(operands) => {
                let (operands, size) = self.resolve_operands(operands, visibility_limit)?;
                (Expression::And(operands), size)
            }
            Expression::Or(operands) => {
                let (operands, size) = self.resolve_operands(operands, visibility_limit)?;
                (Expression::Or(operands), size)
            }
            Expression::Not(operand) => {
                let (operand, size) = self.resolve_subexpression(*operand, visibility_limit)?;
                (Expression::Not(Box::new(operand)), size)
            }
            Expression::Macro(name, offset) => {
                let name: Arc<str> = name.into();
                let (body, size) = self.resolve_macro(&name, offset, visibility_limit)?;
                (Expression::Expanded(name, body), size)
            }
            other @ (Expression::Expanded(..) | Expression::Check(_)) => (
                other,
                ExpandedSize {
                    depth: 1,
                    levels: 0,
                    comparisons: 1,
                },
            ),
        };
        size.levels += 1;
        Ok((expression, size))
    }

    /// Resolves the macros that no rule uses, so that errors in them are reported too.
    pub(crate) fn resolve_unused_macros(&mut self) {
        let names: Vec<Arc<str>> = self
            .merged
            .macros
            .iter()
            .map(|item| item.name.value().into())
            .collect();
        for name in names {
            if !matches!(self.macros.get(&name), Some(MacroState::Parsed(_))) {
                continue;
            }

            // Resolving marks the macro as used, which would hide the warning that it is unused.
            let is_used = self.used_macros.contains(&name);
            // `resolve_macro` reports any errors itself.
            drop(self.resolve_macro(&name, 0, usize::MAX));
            if !is_used {
                self.used_macros.remove(&name);
            }
        }
    }

    /// Expands the operands of an `and` or `or` and returns them with their combined size.
    fn resolve_operands(
        &mut self,
        operands: Vec<Expression>,
        visibility_limit: usize,
    ) -> Result<(Vec<Expression>, ExpandedSize), MacroError> {
        let mut total = ExpandedSize {
            depth: 1,
            levels: 0,
            comparisons: 0,
        };
        let resolved = operands.into_iter().map(|operand| {
            let (operand, size) = self.resolve_subexpression(operand, visibility_limit)?;
            total.depth = total.depth.max(size.depth + 1);
            total.levels = total.levels.max(size.levels);
            total.comparisons = total.comparisons.saturating_add(size.comparisons);
            Ok(operand)
        });
        let resolved = resolved.collect::<Result<_, _>>()?;
        Ok((resolved, total))
    }

    /// Returns the expanded condition of the macro referenced at `offset`. The result is cached, so
    /// errors are reported only once.
    fn resolve_macro(
        &mut self,
        name: &Arc<str>,
        offset: usize,
        visibility_limit: usize,
    ) -> Result<(Arc<Expression>, ExpandedSize), MacroError> {
        self.used_macros.insert(name.clone());
        let order = self.find_macro(name).map(|item| item.order);
        let state = self.macros.get(name).cloned();

        // A macro is `Resolving` while its own condition is being expanded, so seeing that state
        // here indicates a cycle.
        match (state, order) {
            (Some(MacroState::Resolved(body, size)), Some(order))
                if order.index < visibility_limit =>
            {
                Ok((body, size))
            }
            (Some(MacroState::Failed), _) => Err(MacroError::Invalid(name.to_string(), offset)),
            (Some(MacroState::Resolving), _) => Err(MacroError::Cycle(name.to_string(), offset)),
            (Some(MacroState::Parsed(body)), Some(order)) if order.index < visibility_limit => {
                self.macros.insert(name.clone(), MacroState::Resolving);
                match self.resolve_within_limit(body, order.visibility_limit) {
                    Ok((body, size)) => {
                        let body = Arc::new(body);
                        self.macros
                            .insert(name.clone(), MacroState::Resolved(body.clone(), size));
                        Ok((body, size))
                    }
                    Err(error) => {
                        self.report_macro_error(name, &error);
                        self.macros.insert(name.clone(), MacroState::Failed);
                        Err(MacroError::Invalid(name.to_string(), offset))
                    }
                }
            }
            _ => Err(MacroError::Undefined(name.to_string(), offset)),
        }
    }

    fn report_macro_error(&mut self, name: &str, error: &MacroError) {
        let Some(index) = self
            .merged
            .macros
            .iter()
            .position(|item| item.name.value() == name)
        else {
            return;
        };
        let text = self.merged.macros[index].condition.clone();
        let problem = Problem {
            hint: None,
            ..self.macro_problem(error)
        };
        self.report_macro(index, &text, problem);
    }

    /// Converts a macro error into a message and a hint.
    pub(super) fn macro_problem(&self, error: &MacroError) -> Problem {
        match error {
            MacroError::Undefined(name, offset) => {
                let macros = self.merged.macros.iter();
                let names: Vec<&str> = macros.map(|item| item.name.value()).collect();
                let hint = tiercel_config::closest(name, &names)
                    .map(|name| format!("did you mean '{name}'?"));
                let message = format!("Undefined macro '{name}' used in filter.");
                Problem {
                    hint,
                    ..Problem::new(Code::Validate, *offset, message)
                }
            }
            MacroError::Invalid(name, offset) => {
                let message = format!("macro '{name}' is invalid");
                Problem::new(Code::CompileCondition, *offset, message)
                    .with_hint("see the macro's error above")
            }
            MacroError::Cycle(name, offset) => {
                let message = format!("reference loop in macro '{name}'");
                Problem::new(Code::Validate, *offset, message)
            }
            MacroError::TooDeep(offset) => {
                let message = format!("exceeded max depth limit of {DEPTH_MAX}");
                Problem::new(Code::CompileCondition, *offset, message)
                    .with_hint("nesting inside macros counts toward the limit")
            }
            MacroError::TooLarge(offset) => {
                let message =
                    format!("more than {COMPARISONS_MAX} comparisons after expanding macros");
                let hint = "replace long chains of comparisons with lists; every use of a macro counts \
                     toward the limit";
                Problem::new(Code::CompileCondition, *offset, message).with_hint(hint)
            }
        }
    }
}
