//! Finds comparisons that make a condition impossible to match: mutually exclusive pairs, and
//! `evt.type` comparisons that match no event type.

use tiercel_alert::Text;

use crate::condition::ast::{Check, Expression, Operator, Test};
use crate::condition::compile::compile_predicate;
use crate::condition::predicate::{self, Predicate};
use crate::condition::transform::Source;
use crate::event::EventKind;
use crate::field::{Argument, FieldId, FieldRef, FieldType, Value};

/// A check, such as `proc.name = a`, that must be true (or false, if negated) for the condition to
/// match.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Requirement<'a> {
    check: &'a Check,
    negated: bool,
    /// Whether the check is in a macro, in which case its offset is relative to the macro's source.
    in_macro: bool,
}

/// Two mutually exclusive requirements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Contradiction {
    /// The offset of one of the two requirements; `None` if both are in macros.
    pub(crate) offset: Option<usize>,
    /// A message that quotes both requirements.
    pub(crate) message: String,
}

/// Returns the requirements that must all hold for the condition to match.
pub(crate) fn requirements(expression: &Expression) -> Vec<Requirement<'_>> {
    let mut found = Vec::new();
    collect(expression, false, false, &mut found);
    found
}

fn collect<'a>(
    expression: &'a Expression,
    negated: bool,
    in_macro: bool,
    found: &mut Vec<Requirement<'a>>,
) {
    match (expression, negated) {
        (Expression::And(parts), false) | (Expression::Or(parts), true) => {
            parts
                .iter()
                .for_each(|part| collect(part, negated, in_macro, found));
        }
        (Expression::Not(part), _) => collect(part, !negated, in_macro, found),
        (Expression::Expanded(_, body), _) => collect(body, negated, true, found),
        (Expression::Check(check), _) => found.push(Requirement {
            check,
            negated,
            in_macro,
        }),
        (Expression::And(_), true) | (Expression::Or(_), false) | (Expression::Macro(..), _) => {}
    }
}

/// Returns the first pair of requirements that can't both hold, such as `proc.name = a` and
/// `proc.name = b`. At least one of the two comes from `new`.
pub(crate) fn find_contradiction(
    known: &[Requirement<'_>],
    new: &[Requirement<'_>],
) -> Option<Contradiction> {
    let all: Vec<CompiledRequirement<'_>> = new
        .iter()
        .chain(known)
        .filter_map(CompiledRequirement::new)
        .collect();
    let is_new = |compiled: &CompiledRequirement<'_>| {
        new.iter()
            .any(|new| std::ptr::eq(new.check, compiled.requirement.check))
    };

    // We can only prove a contradiction if one requirement enumerates its possible values.
    let mut with_allowed_values = all
        .iter()
        .filter(|compiled| !compiled.allowed_values.is_empty());
    let (one, other) = with_allowed_values.find_map(|one| {
        let other = all
            .iter()
            .find(|other| (is_new(one) || is_new(other)) && one.excludes(other))?;
        Some((one, other))
    })?;

    // Prefer an offset in the condition itself over one in a macro.
    let offset = [other.requirement, one.requirement]
        .into_iter()
        .find(|requirement| !requirement.in_macro)
        .map(|requirement| requirement.check.offset);
    let message = format!("'{one}' and '{other}' are mutually exclusive");
    Some(Contradiction { offset, message })
}

/// A compiled requirement on a string field.
struct CompiledRequirement<'a> {
    requirement: Requirement<'a>,
    field: FieldRef,
    predicate: Predicate,
    /// The values listed by a non-negated `=` or `in`. Empty for any other requirement.
    allowed_values: Vec<Text>,
}

impl<'a> CompiledRequirement<'a> {
    /// Returns `None` unless the requirement compares a single-valued string field with constants.
    fn new(requirement: &Requirement<'a>) -> Option<Self> {
        let predicate = compile_predicate(requirement.check).ok()?;
        let Source::Field(field) = &predicate.source else {
            return None;
        };
        if !is_single_string(field) {
            return None;
        }
        let field = field.clone();
        let Test::Compare {
            operator,
            modifier: None,
            right,
        } = &requirement.check.test
        else {
            return None;
        };
        if !matches!(predicate.check, predicate::Check::Single(_)) {
            return None;
        }

        // Only non-negated `=` and `in` enumerate the field's possible values.
        let lists_values =
            matches!(operator, Operator::Equal | Operator::In) && !requirement.negated;
        let literals = if lists_values { right.literals() } else { &[] };
        let allowed_values = literals
            .iter()
            .map(|literal| literal.text().into())
            .collect();

        Some(Self {
            requirement: *requirement,
            field,
            predicate,
            allowed_values,
        })
    }

    /// Returns whether no value can match both requirements. `self.allowed_values` must not be
    /// empty.
    fn excludes(&self, other: &Self) -> bool {
        self.field == other.field && !self.allowed_values.iter().any(|value| other.allows(value))
    }

    fn allows(&self, text: &str) -> bool {
        self.predicate.holds_for(&Value::text(text)) != self.requirement.negated
    }
}

impl std::fmt::Display for CompiledRequirement<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let negation = if self.requirement.negated { "not " } else { "" };
        write!(f, "{negation}{}", self.requirement.check)
    }
}

/// Returns whether a field is a single-valued string. Without an index, `proc.aname` and similar
/// fields are multivalued: two checks can each match a different ancestor.
fn is_single_string(field: &FieldRef) -> bool {
    let is_multivalued = matches!(
        (field.id, &field.argument),
        (
            FieldId::ProcAname
                | FieldId::ProcAexe
                | FieldId::ProcAexepath
                | FieldId::ProcAprogram
                | FieldId::ProcTrustedLineage
                | FieldId::ProcAcmdline,
            Argument::None
        )
    );
    !is_multivalued
        && !field.id.is_hostname()
        && !field.is_list()
        && field.value_type() == Some(FieldType::Text)
}

/// Returns whether `check` is an `evt.type` comparison that can never match.
pub(crate) fn matches_no_event_type(check: &Check) -> bool {
    let Ok(predicate) = compile_predicate(check) else {
        return false;
    };
    let Source::Field(FieldRef {
        id: FieldId::EvtType,
        ..
    }) = &predicate.source
    else {
        return false;
    };
    let is_comparison = matches!(predicate.check, predicate::Check::Single(_));
    is_comparison && !EventKind::all().any(|kind| predicate.holds_for(&Value::text(kind.name())))
}
