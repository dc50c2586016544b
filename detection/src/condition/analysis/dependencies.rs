//! Finds the fields, event types and hostnames that a condition uses.

use std::sync::Arc;

use crate::condition::ast::{
    Argument, Check, Expression, FieldName, Operand, Operator, Right, Test, Transformer,
};
use crate::event::EventKind;
use crate::field::{FieldId, FieldRef};

/// A field or event type in a condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Dependency {
    /// Byte offset of the field name or event type name.
    pub(crate) offset: usize,
    /// The macro that contains the name; `None` for the condition itself.
    pub(crate) macro_name: Option<Arc<str>>,
    /// The field or event type.
    pub(crate) target: DependencyTarget,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DependencyTarget {
    Field(FieldId),
    EventKind(EventKind),
}

/// Returns the fields and event types in a condition, in order. Event types that the condition
/// excludes are omitted.
pub(crate) fn dependencies(expression: &Expression) -> Vec<Dependency> {
    let mut visitor = Visitor {
        macro_name: None,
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
    found: Vec<Dependency>,
}

impl Visitor {
    fn expression(&mut self, expression: &Expression, negated: bool) {
        match expression {
            Expression::And(parts) | Expression::Or(parts) => {
                parts.iter().for_each(|part| self.expression(part, negated));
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
            self.add(field.offset, DependencyTarget::Field(resolved.id));
        }
    }

    fn add(&mut self, offset: usize, target: DependencyTarget) {
        self.found.push(Dependency {
            offset,
            macro_name: self.macro_name.clone(),
            target,
        });
    }
}
