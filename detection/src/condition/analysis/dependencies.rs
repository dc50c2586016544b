//! Finds the fields, event types and hostnames that a condition uses.

use std::sync::Arc;

use super::event_kinds::required_kinds;
use crate::condition::ast::{
    Argument, Check, Expression, FieldName, Operand, Operator, Right, Test, Transformer,
};
use crate::event::{EventKind, KindSet};
use crate::field::{FieldId, FieldRef};

/// A field, value or event type in a condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Dependency {
    /// Byte offset of the field name, value or event type name.
    pub(crate) offset: usize,
    /// The macro that contains the name; `None` for the condition itself.
    pub(crate) macro_name: Option<Arc<str>>,
    pub(crate) target: DependencyTarget,
    /// The event types that this part of the condition applies to.
    pub(crate) kinds: KindSet,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DependencyTarget {
    Field(FieldRef),
    /// A non-negated comparison of a syscall's result or parameter with a constant.
    Value(FieldRef, Operator, String),
    EventKind(EventKind),
}

/// Returns the fields and event types in a condition, in order. Event types that the condition
/// excludes are omitted.
pub(crate) fn dependencies(expression: &Expression) -> Vec<Dependency> {
    let mut visitor = Visitor {
        macro_name: None,
        kinds: KindSet::all(),
        found: Vec::new(),
    };
    visitor.expression(expression, false);
    visitor.found
}

/// Returns the hostnames that a condition compares with fields like `fd.sip.name`.
pub(crate) fn hostnames(expression: &Expression) -> Vec<String> {
    match expression {
        Expression::And(parts) | Expression::Or(parts) => {
            parts.iter().flat_map(hostnames).collect()
        }
        Expression::Not(part) => hostnames(part),
        Expression::Expanded(_, body) => hostnames(body),
        Expression::Macro(..) => Vec::new(),
        Expression::Check(check) => match (&check.left, &check.test) {
            (Operand::Field(field), Test::Compare { right, .. }) if is_hostname_field(field) => {
                let names = right
                    .literals()
                    .iter()
                    .map(|literal| literal.text().into_owned());
                names.filter(|name| !name.is_empty()).collect()
            }
            (Operand::Field(_) | Operand::Transformer(_), Test::Compare { .. } | Test::Exists) => {
                Vec::new()
            }
        },
    }
}

fn is_hostname_field(field: &FieldName) -> bool {
    FieldRef::find(&field.name, field.argument.as_deref())
        .is_ok_and(|resolved| resolved.id.is_hostname())
}

struct Visitor {
    macro_name: Option<Arc<str>>,
    kinds: KindSet,
    found: Vec<Dependency>,
}

impl Visitor {
    fn expression(&mut self, expression: &Expression, negated: bool) {
        match expression {
            Expression::And(parts) | Expression::Or(parts) => {
                // Negated or not, the parts can't affect the result for any other event type.
                let outer = self.kinds;
                self.kinds = outer.intersection(required_kinds(expression).unwrap_or(outer));
                parts.iter().for_each(|part| self.expression(part, negated));
                self.kinds = outer;
            }
            Expression::Not(part) => self.expression(part, !negated),
            Expression::Macro(..) => {}
            Expression::Expanded(name, body) => {
                let outer = self.macro_name.replace(name.clone());
                self.expression(body, negated);
                self.macro_name = outer;
            }
            Expression::Check(check) => self.check(check, negated),
        }
    }

    /// Records the fields that `check` reads and the event types that it selects.
    fn check(&mut self, check: &Check, negated: bool) {
        match &check.left {
            Operand::Field(field) => self.field(field),
            Operand::Transformer(transformer) => self.transformer(transformer),
        }
        let Test::Compare {
            operator, right, ..
        } = &check.test
        else {
            return;
        };
        match right {
            Right::Field(field) => self.field(field),
            Right::Transformer(transformer) => self.transformer(transformer),
            Right::Literal(_) | Right::List(_) => {}
        }

        if !negated
            && let Operand::Field(name) = &check.left
            && let Ok(field) = FieldRef::find(&name.name, name.argument.as_deref())
            && matches!(
                field.id,
                FieldId::EvtArg | FieldId::EvtFailed | FieldId::EvtRes | FieldId::EvtRawres
            )
        {
            for literal in right.literals() {
                let value = literal.text().into_owned();
                self.add(
                    literal.offset,
                    DependencyTarget::Value(field.clone(), *operator, value),
                );
            }
        }

        // Only non-negated `=` and `in` select the listed event types.
        let is_event_type = matches!(&check.left, Operand::Field(field) if matches!(&*field.name, "evt.type" | "syscall.type"));
        if is_event_type && matches!(operator, Operator::Equal | Operator::In) && !negated {
            for literal in right.literals() {
                if let Some(kind) = EventKind::from_name(&literal.text()) {
                    self.add(literal.offset, DependencyTarget::EventKind(kind));
                }
            }
        }
    }

    fn transformer(&mut self, transformer: &Transformer) {
        transformer
            .arguments
            .iter()
            .for_each(|argument| self.argument(argument));
    }

    fn argument(&mut self, argument: &Argument) {
        match argument {
            Argument::Field(field) => self.field(field),
            Argument::Transformer(inner) => self.transformer(inner),
            Argument::List(items) => items.iter().for_each(|item| self.argument(item)),
            Argument::Literal(_) => {}
        }
    }

    fn field(&mut self, field: &FieldName) {
        if let Ok(resolved) = FieldRef::find(&field.name, field.argument.as_deref()) {
            self.add(field.offset, DependencyTarget::Field(resolved));
        }
    }

    fn add(&mut self, offset: usize, target: DependencyTarget) {
        self.found.push(Dependency {
            offset,
            macro_name: self.macro_name.clone(),
            target,
            kinds: self.kinds,
        });
    }
}
