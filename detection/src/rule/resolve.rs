//! Resolves references to lists and macros.

use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::build::Builder;
use super::file::list;
use super::file::source::SourceText;
use super::report::Code;
use crate::condition::ast::Expression;
use crate::condition::{DEPTH_MAX, lint_warnings, parse};

/// Maximum number of comparisons in a condition after macros have been expanded. Macros that use each other twice
/// double the number with each level, so 40 lines could take years to compile. The largest official rule has a few
/// hundred.
const COMPARISONS_MAX: usize = 100_000;

/// The size of an expression after macros have been expanded.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ExpandedSize {
    /// Nesting depth.
    depth: usize,
    /// Number of comparisons.
    comparisons: usize,
}

/// The state of a macro during resolution.
#[derive(Debug, Clone)]
pub(crate) enum MacroState {
    Parsed(Expression),
    Resolving,
    Resolved(Arc<Expression>, ExpandedSize),
    Broken,
}

/// A macro cannot be used.
pub(crate) enum MacroError {
    Undefined(String, usize),
    Broken(String, usize),
    Loop(String, usize),
    TooDeep(usize),
    TooLarge(usize),
}

impl Builder {
    /// Replaces items that are names of earlier lists with the items of those lists. As in Falco, only one level is
    /// resolved.
    pub(crate) fn resolve_lists(&mut self) {
        let lists = &self.merged.lists;
        let place: FxHashMap<&str, usize> = lists
            .iter()
            .enumerate()
            .map(|(at, list)| (list.name.value(), at))
            .collect();
        let mut used = Vec::new();
        self.lists = lists
            .iter()
            .map(|list| {
                let name = list.name.value().to_owned();
                let inner = |item| {
                    place
                        .get(item)
                        .filter(|at| lists[**at].order.index < list.order.visibility)
                };
                if list.items.iter().all(|item| inner(item).is_none()) {
                    return (name, Arc::clone(&list.items));
                }
                let mut items = list::Items::default();
                for item in list.items.iter() {
                    match inner(item) {
                        Some(at) => {
                            used.push(*at);
                            items.append(&lists[*at].items);
                        }
                        None => items.push(item),
                    }
                }
                (name, Arc::new(items))
            })
            .collect();
        used.into_iter()
            .for_each(|at| self.merged.lists[at].used = true);
    }

    pub(crate) fn substitute_lists(&mut self, mut text: SourceText) -> SourceText {
        for (index, (name, items)) in self.lists.iter().enumerate() {
            if let Some(substituted) = list::substitute(&text, name, items) {
                text = substituted;
                self.merged.lists[index].used = true;
            }
        }
        text
    }

    pub(crate) fn parse_macros(&mut self) {
        for index in 0..self.merged.macros.len() {
            self.written_macros
                .push(self.merged.macros[index].condition.text().to_owned());
            let text = self.substitute_lists(self.merged.macros[index].condition.clone());
            let name: Arc<str> = self.merged.macros[index].name.value().into();
            let state = match parse(text.text(), DEPTH_MAX) {
                Ok(expression) => MacroState::Parsed(expression),
                Err(error) => {
                    self.report_macro(
                        index,
                        &text,
                        Code::CompileCondition,
                        error.offset,
                        error.message,
                    );
                    MacroState::Broken
                }
            };
            if let MacroState::Parsed(expression) = &state {
                for warning in lint_warnings(expression) {
                    let code = Code::of(warning.kind);
                    self.report_macro(index, &text, code, warning.offset, warning.message);
                }
            }
            self.merged.macros[index].condition = text;
            self.macros.insert(name, state);
        }
    }

    /// Replaces names of macros with their conditions. Only macros that were defined earlier are visible.
    pub(crate) fn resolve(
        &mut self,
        expression: Expression,
        visibility: usize,
    ) -> Result<Expression, MacroError> {
        self.resolve_within_limit(expression, visibility)
            .map(|(expression, _)| expression)
    }

    /// Limits depth and size, because nested macros could grow without limit and conditions are compiled recursively.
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

    /// Expands the macros of a part and returns its new size.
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
    pub(crate) fn resolve_rest(&mut self) {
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

    fn resolve_macro(
        &mut self,
        name: &Arc<str>,
        offset: usize,
        visibility: usize,
    ) -> Result<(Arc<Expression>, ExpandedSize), MacroError> {
        self.used_macros.insert(name.clone());
        let item = self
            .merged
            .macros
            .iter()
            .find(|item| item.name.value() == &**name);
        let order = item.map(|item| item.order);
        let state = self.macros.get(name).cloned();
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
        let (code, offset, message, _) = self.explain(error);
        self.report_macro(index, &text, code, offset, message);
    }

    pub(crate) fn explain(&self, error: &MacroError) -> (Code, usize, String, Option<String>) {
        match error {
            MacroError::Undefined(name, offset) => {
                let names: Vec<&str> = self
                    .merged
                    .macros
                    .iter()
                    .map(|item| item.name.value())
                    .collect();
                let hint = tiercel_config::closest(name, &names)
                    .map(|name| format!("did you mean '{name}'?"));
                (
                    Code::Validate,
                    *offset,
                    format!("Undefined macro '{name}' used in filter."),
                    hint,
                )
            }
            MacroError::Broken(name, offset) => {
                let hint = Some("the error in the macro is reported above".to_owned());
                (
                    Code::CompileCondition,
                    *offset,
                    format!("macro '{name}' is invalid"),
                    hint,
                )
            }
            MacroError::Loop(name, offset) => (
                Code::Validate,
                *offset,
                format!("reference loop in macro '{name}'"),
                None,
            ),
            MacroError::TooDeep(offset) => {
                let hint = Some("the limit includes the groups in macros".to_owned());
                (
                    Code::CompileCondition,
                    *offset,
                    format!("exceeded max depth limit of {DEPTH_MAX}"),
                    hint,
                )
            }
            MacroError::TooLarge(offset) => {
                let hint = Some(
                    "use lists instead of many comparisons; a macro counts each time it is used"
                        .to_owned(),
                );
                let message =
                    format!("more than {COMPARISONS_MAX} comparisons after expanding macros");
                (Code::CompileCondition, *offset, message, hint)
            }
        }
    }
}
