//! Resolves references to lists and macros.

use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::builder::{Builder, ExpandedSize, MacroState, Problem};
use super::file::list;
use super::file::source::SourceText;
use super::report::Code;
use crate::condition::ast::Expression;
use crate::condition::{DEPTH_MAX, lint_warnings, parse};

/// Maximum number of comparisons in a condition after macros have been expanded. If each macro uses
/// the previous one twice, the number doubles with every macro, so 40 lines could take years to
/// compile. The largest official rule has a few hundred comparisons.
const COMPARISONS_MAX: usize = 100_000;

/// The reason why a macro cannot be used. The number is the offset in the condition that uses it.
pub(crate) enum MacroError {
    Undefined(String, usize),
    Broken(String, usize),
    Loop(String, usize),
    TooDeep(usize),
    TooLarge(usize),
}

impl Builder {
    /// Replaces items that are names of earlier lists with the items of those lists. As in Falco,
    /// only one level is resolved.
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
            // An item refers to another list only if the first definition of that list (`index`) is
            // before the last definition of this one (`visibility`).
            let visible_list = |item| {
                let index = *index_by_name.get(item)?;
                (lists[index].order.index < list.order.visibility).then_some(index)
            };

            // A list that names no other list is shared, not copied.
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

    /// Replaces the names of lists in a condition with their items, and marks these lists as used.
    pub(crate) fn substitute_lists(&mut self, mut text: SourceText) -> SourceText {
        for (index, (name, items)) in self.lists.iter().enumerate() {
            if let Some(substituted) = list::substitute(&text, name, items) {
                text = substituted;
                self.merged.lists[index].used = true;
            }
        }
        text
    }

    /// Substitutes the lists in all macros and parses them. References to other macros are
    /// resolved later, when a macro is first used.
    pub(crate) fn parse_macros(&mut self) {
        for index in 0..self.merged.macros.len() {
            let item = &self.merged.macros[index];
            let name: Arc<str> = item.name.value().into();
            self.written_macros.push(item.condition.text().to_owned());
            let text = self.substitute_lists(item.condition.clone());

            let state = match parse(text.text(), DEPTH_MAX) {
                Ok(expression) => {
                    for warning in lint_warnings(&expression) {
                        let warning =
                            Problem::new(Code::of(warning.kind), warning.offset, warning.message);
                        self.report_macro(index, &text, warning);
                    }
                    MacroState::Parsed(expression)
                }
                Err(error) => {
                    let error = Problem::new(Code::CompileCondition, error.offset, error.message);
                    self.report_macro(index, &text, error);
                    MacroState::Broken
                }
            };

            self.merged.macros[index].condition = text;
            self.macros.insert(name, state);
        }
    }

    /// Replaces names of macros with their conditions. Only macros that were defined earlier are
    /// visible.
    pub(crate) fn resolve(
        &mut self,
        expression: Expression,
        visibility: usize,
    ) -> Result<Expression, MacroError> {
        self.resolve_within_limit(expression, visibility)
            .map(|(expression, _)| expression)
    }

    /// Expands the macros of an expression, and fails if the result is too deep or too large.
    /// Nested macros could grow without limit, and conditions are compiled recursively.
    fn resolve_within_limit(
        &mut self,
        expression: Expression,
        visibility: usize,
    ) -> Result<(Expression, ExpandedSize), MacroError> {
        let (expression, size) = self.resolve_part(expression, visibility)?;
        if size.depth > DEPTH_MAX {
            return Err(MacroError::TooDeep(0));
        }
        if size.comparisons > COMPARISONS_MAX {
            return Err(MacroError::TooLarge(0));
        }
        Ok((expression, size))
    }

    /// Expands the macros in a part of a condition, and returns the result with its size. The part
    /// can use only the macros whose position in the files is before `visibility`.
    fn resolve_part(
        &mut self,
        part: Expression,
        visibility: usize,
    ) -> Result<(Expression, ExpandedSize), MacroError> {
        Ok(match part {
            Expression::And(parts) => {
                let (parts, size) = self.resolve_all(parts, visibility)?;
                (Expression::And(parts), size)
            }
            Expression::Or(parts) => {
                let (parts, size) = self.resolve_all(parts, visibility)?;
                (Expression::Or(parts), size)
            }
            Expression::Not(part) => {
                let (part, size) = self.resolve_part(*part, visibility)?;
                (Expression::Not(Box::new(part)), size)
            }
            Expression::Macro(name, offset) => {
                let name: Arc<str> = name.into();
                let (body, size) = self.resolve_macro(&name, offset, visibility)?;
                (Expression::Expanded(name, body), size)
            }
            other @ (Expression::Expanded(..) | Expression::Check(_)) => (
                other,
                ExpandedSize {
                    depth: 1,
                    comparisons: 1,
                },
            ),
        })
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
            // Errors have already been reported.
            drop(self.resolve_macro(&name, 0, usize::MAX));
            if !is_used {
                self.used_macros.remove(&name);
            }
        }
    }

    /// Expands the macros of a group and returns its new size.
    fn resolve_all(
        &mut self,
        parts: Vec<Expression>,
        visibility: usize,
    ) -> Result<(Vec<Expression>, ExpandedSize), MacroError> {
        let mut group = ExpandedSize {
            depth: 1,
            comparisons: 0,
        };
        let resolved = parts.into_iter().map(|part| {
            let (part, size) = self.resolve_part(part, visibility)?;
            group.depth = group.depth.max(size.depth + 1);
            group.comparisons = group.comparisons.saturating_add(size.comparisons);
            Ok(part)
        });
        let resolved = resolved.collect::<Result<_, _>>()?;
        Ok((resolved, group))
    }

    /// Returns the expanded condition of a macro that is named at `offset`. Each macro is expanded
    /// only once, and an error in it is reported only once. `visibility` is the position, among all
    /// items of the files, of the item that names the macro.
    fn resolve_macro(
        &mut self,
        name: &Arc<str>,
        offset: usize,
        visibility: usize,
    ) -> Result<(Arc<Expression>, ExpandedSize), MacroError> {
        self.used_macros.insert(name.clone());
        let order = self.find_macro(name).map(|item| item.order);
        let state = self.macros.get(name).cloned();

        // A macro can be used only if its position in the files is before `visibility`. A macro is
        // `Resolving` while its own condition is expanded, so meeting it in this state means that
        // it refers to itself.
        match (state, order) {
            (Some(MacroState::Resolved(body, size)), Some(order)) if order.index < visibility => {
                Ok((body, size))
            }
            (Some(MacroState::Broken), _) => Err(MacroError::Broken(name.to_string(), offset)),
            (Some(MacroState::Resolving), _) => Err(MacroError::Loop(name.to_string(), offset)),
            (Some(MacroState::Parsed(body)), Some(order)) if order.index < visibility => {
                self.macros.insert(name.clone(), MacroState::Resolving);
                match self.resolve_within_limit(body, order.visibility) {
                    Ok((body, size)) => {
                        let body = Arc::new(body);
                        self.macros
                            .insert(name.clone(), MacroState::Resolved(body.clone(), size));
                        Ok((body, size))
                    }
                    Err(error) => {
                        self.report_macro_error(name, &error);
                        self.macros.insert(name.clone(), MacroState::Broken);
                        Err(MacroError::Broken(name.to_string(), offset))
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
            ..self.explain(error)
        };
        self.report_macro(index, &text, problem);
    }

    /// Returns the message and the hint for an error in the use of a macro.
    pub(super) fn explain(&self, error: &MacroError) -> Problem {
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
            MacroError::Broken(name, offset) => {
                let message = format!("macro '{name}' is invalid");
                Problem::new(Code::CompileCondition, *offset, message)
                    .with_hint("the error in the macro is reported above")
            }
            MacroError::Loop(name, offset) => {
                let message = format!("reference loop in macro '{name}'");
                Problem::new(Code::Validate, *offset, message)
            }
            MacroError::TooDeep(offset) => {
                let message = format!("exceeded max depth limit of {DEPTH_MAX}");
                Problem::new(Code::CompileCondition, *offset, message)
                    .with_hint("the limit includes the groups in macros")
            }
            MacroError::TooLarge(offset) => {
                let message =
                    format!("more than {COMPARISONS_MAX} comparisons after expanding macros");
                let hint =
                    "use lists instead of many comparisons; a macro counts each time it is used";
                Problem::new(Code::CompileCondition, *offset, message).with_hint(hint)
            }
        }
    }
}
