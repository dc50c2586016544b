//! Finds pairs of tests in a condition that cannot both match.

use tiercel_alert::Text;

use crate::condition::ast::{Check, Expression, Operator, Test};
use crate::condition::compile::predicate;
use crate::condition::predicate::{self, Predicate};
use crate::condition::transform::Source;
use crate::event::EventKind;
use crate::field::{Argument, FieldId, FieldRef, FieldType, Value};

/// A test that must match, or must not match, for the condition to match.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Requirement<'a> {
    check: &'a Check,
    negated: bool,
    /// Whether the test is written in a macro, so that its offset refers to the macro's text.
    in_macro: bool,
}

/// Two requirements that exclude each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Contradiction {
    /// The offset of one of the two requirements; `None` if both are in macros.
    pub(crate) offset: Option<usize>,
    /// Both requirements as text.
    pub(crate) message: String,
}

/// Returns the tests that must all match for the condition to match.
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

/// Returns the first two requirements that cannot both hold, such as `proc.name = a` and
/// `proc.name = b`. At least one of the two is from `new`: contradictions within `known` are
/// ignored. A requirement is a test that must be true for its condition to match.
pub(crate) fn contradiction(
    known: &[Requirement<'_>],
    new: &[Requirement<'_>],
) -> Option<Contradiction> {
    let all: Vec<Prepared<'_>> = new.iter().chain(known).filter_map(Prepared::new).collect();
    let is_new = |prepared: &Prepared<'_>| {
        new.iter()
            .any(|new| std::ptr::eq(new.check, prepared.requirement.check))
    };

    // A contradiction can be proved only for a requirement that lists all its possible values.
    let mut with_constants = all.iter().filter(|one| !one.constants.is_empty());
    let (one, other) = with_constants.find_map(|one| {
        let other = all
            .iter()
            .find(|other| (is_new(one) || is_new(other)) && one.excludes(other))?;
        Some((one, other))
    })?;

    // Report the offset of a requirement that is written in the condition itself, not in a macro.
    let offset = [other.requirement, one.requirement]
        .into_iter()
        .find(|requirement| !requirement.in_macro)
        .map(|requirement| requirement.check.offset);
    let message = format!("'{one}' and '{other}' exclude each other");
    Some(Contradiction { offset, message })
}

/// A requirement for a text field.
struct Prepared<'a> {
    requirement: Requirement<'a>,
    field: FieldRef,
    predicate: Predicate,
    /// The only values that match, if the requirement lists them.
    constants: Vec<Text>,
}

impl<'a> Prepared<'a> {
    /// Compiles a requirement, which is a test that must be true for its condition to match, for
    /// the search for contradictions. Returns `None` unless the test compares a field with
    /// constants, and the field has a single text as its value.
    fn new(requirement: &Requirement<'a>) -> Option<Self> {
        let predicate = predicate(requirement.check).ok()?;
        let Source::Field(field) = &predicate.source else {
            return None;
        };
        if !has_one_text(field) {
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

        // Only `=` and `in` list all values that the field can have. For other tests, and for
        // negated ones, `constants` is empty.
        let lists_values =
            matches!(operator, Operator::Equal | Operator::In) && !requirement.negated;
        let literals = if lists_values { right.literals() } else { &[] };
        let constants = literals
            .iter()
            .map(|literal| literal.text().into())
            .collect();

        Some(Self {
            requirement: *requirement,
            field,
            predicate,
            constants,
        })
    }

    /// Returns whether no value can match both requirements.
    fn excludes(&self, other: &Self) -> bool {
        self.field == other.field && !self.constants.iter().any(|constant| other.allows(constant))
    }

    fn allows(&self, text: &str) -> bool {
        self.predicate.holds_for(&Value::text(text)) != self.requirement.negated
    }
}

impl std::fmt::Display for Prepared<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let negation = if self.requirement.negated { "not " } else { "" };
        write!(f, "{negation}{}", self.requirement.check)
    }
}

/// Returns whether the field has exactly one text. `proc.aname` without an index has several, so
/// two different tests can both match, each for a different ancestor.
fn has_one_text(field: &FieldRef) -> bool {
    let several = matches!(
        (field.id, &field.argument),
        (
            FieldId::ProcAname
                | FieldId::ProcAexe
                | FieldId::ProcAexepath
                | FieldId::ProcAprogram
                | FieldId::ProcAcmdline,
            Argument::None
        )
    );
    !several
        && !field.id.is_host_name()
        && !field.is_list()
        && field.value_type() == Some(FieldType::Text)
}

/// Returns whether the test compares the event type and matches no event type.
pub(crate) fn matches_no_event_type(check: &Check) -> bool {
    let Ok(predicate) = predicate(check) else {
        return false;
    };
    let Source::Field(FieldRef {
        id: FieldId::EvtType,
        ..
    }) = &predicate.source
    else {
        return false;
    };
    let compares = matches!(predicate.check, predicate::Check::Single(_));
    compares && !EventKind::all().any(|kind| predicate.holds_for(&Value::text(kind.name())))
}
