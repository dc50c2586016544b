//! Warnings about fields, parameters and event types that aren't available on this agent.

use super::builder::{Builder, Problem};
use super::file::item::RuleItem;
use super::file::source::SourceText;
use super::options::LoadOptions;
use super::report::Code;
use crate::condition::ast::{Expression, Operator};
use crate::condition::{DependencyTarget, dependencies};
use crate::event::{EventKind, FORK_KINDS, KindSet, kinds};
use crate::field::{Argument, FieldFlags, FieldId, FieldRef};

const ALWAYS_FALSE: &str = "comparisons with it are always false";
const DIFFERENCES_HINT: &str = "see 'Differences from Falco' in the manual";

impl Builder {
    /// Warns if a condition uses fields that live events never have or event types that aren't
    /// captured.
    pub(crate) fn warn_unavailable(
        &mut self,
        item: &RuleItem,
        condition: &SourceText,
        expression: &Expression,
        options: &LoadOptions,
    ) {
        // Skip these warnings when reading a capture file, which can contain any field or event
        // type.
        let Some(captured) = &options.captured_kinds else {
            return;
        };

        for dependency in dependencies(expression) {
            let live_kinds = dependency.kinds.intersection(*captured);
            let problem = match dependency.target {
                DependencyTarget::Field(field) => {
                    unavailable_warning(field.id, options, ALWAYS_FALSE)
                        .or_else(|| missing_parameter_warning(&field, live_kinds))
                }
                DependencyTarget::Value(field, operator, value) => {
                    missing_value_warning(&field, operator, &value, live_kinds)
                }
                DependencyTarget::EventKind(kind) if captured.contains(kind) => None,
                DependencyTarget::EventKind(kind) => Some(not_captured_warning(kind)),
            };
            if let Some(mut warning) = problem {
                warning.offset = dependency.offset;
                warning.macro_name = dependency.macro_name;
                self.warn_in_rule_or_macro(item, condition, warning);
            }
        }
    }

    /// Warns about any of `fields` (from an output or a correlation key) that live events never
    /// have. `consequence` is appended to the message.
    pub(crate) fn warn_unavailable_fields(
        &mut self,
        item: &RuleItem,
        fields: &[FieldRef],
        consequence: &str,
        options: &LoadOptions,
    ) {
        if options.captured_kinds.is_none() {
            return;
        }
        for field in fields {
            if let Some(warning) = unavailable_warning(field.id, options, consequence) {
                self.report_output(item, warning, None);
            }
        }
    }

    /// Reports a warning at its source, either the rule's condition or a macro. Macro warnings are
    /// reported only once.
    fn warn_in_rule_or_macro(&mut self, item: &RuleItem, condition: &SourceText, warning: Problem) {
        let Some(name) = warning.macro_name.clone() else {
            self.report_rule(item, condition, warning);
            return;
        };
        let Some(macro_item) = self.find_macro(&name).cloned() else {
            return;
        };

        if self.reported_macro_warnings.insert((name, warning.offset)) {
            let text = self.substitute_lists(macro_item.condition);
            self.report("macro", &macro_item.name, &text, warning);
        }
    }
}

/// Returns a warning if live events never have the field. `consequence` is appended to the message.
/// The offset is left at 0 for the caller to fill in.
fn unavailable_warning(id: FieldId, options: &LoadOptions, consequence: &str) -> Option<Problem> {
    let field = id.field();
    let name = field.name;

    if field.flags.has(FieldFlags::NEVER_SET) {
        let message = format!("field '{name}' is never set: {consequence}");
        let hint = format!(
            "Falco does not set it either ({}); remove it",
            field.description
        );
        return Some(Problem::new(Code::FieldNotSet, 0, message).with_hint(hint));
    }

    if field.flags.has(FieldFlags::API) && options.kubernetes_api_disabled {
        let message = format!(
            "field '{name}' requires the Kubernetes API, which is not enabled on this agent: \
             {consequence}"
        );
        let hint = "set containers.kubernetes_api.enabled";
        return Some(Problem::new(Code::NoKubernetesApi, 0, message).with_hint(hint));
    }

    if field.flags.has(FieldFlags::NOT_LIVE) {
        let message = format!("field '{name}' is not available in live events: {consequence}");
        let hint = "run 'rules list --fields' to see the available fields";
        return Some(Problem::new(Code::FieldNotSet, 0, message).with_hint(hint));
    }
    None
}

/// Returns a warning if `field` is a parameter that Falco has for some of `live_kinds`, but that is
/// captured for none of them.
fn missing_parameter_warning(field: &FieldRef, live_kinds: KindSet) -> Option<Problem> {
    let mut parameters = live_kinds
        .iter()
        .filter_map(|kind| Some((kind, parameter_name(field, kind)?)))
        .peekable();
    let (kind, name) = *parameters.peek()?;
    if !parameters.all(|(kind, name)| kind.missing_parameters().contains(&name)) {
        return None;
    }

    let kind = kind.name();
    let message = format!("parameter '{name}' of '{kind}' is not captured: {ALWAYS_FALSE}");
    Some(Problem::new(Code::FieldNotSet, 0, message).with_hint(DIFFERENCES_HINT))
}

/// Returns the parameter in Falco's schema that `field` selects, if any.
fn parameter_name(field: &FieldRef, kind: EventKind) -> Option<&'static str> {
    if !matches!(field.id, FieldId::EvtArg | FieldId::EvtRawarg) {
        return None;
    }
    let mut names = kind.schema().parameters.iter().map(|(name, _)| *name);
    match &field.argument {
        Argument::Key(key) => names.find(|name| *name == &**key),
        // Some syscalls that are generic in Falco have their own parameters in Tiercel.
        Argument::Index(_) if kind.schema().is_generic() => None,
        Argument::Index(index) => names.nth(*index as usize),
        Argument::None | Argument::Pattern(_) => None,
    }
}

/// Returns a warning if a comparison selects only calls that aren't captured.
fn missing_value_warning(
    field: &FieldRef,
    operator: Operator,
    value: &str,
    live_kinds: KindSet,
) -> Option<Problem> {
    let mut reasons = live_kinds
        .iter()
        .map(|kind| missing_value_reason(field, operator, value, kind));
    let reason = reasons.next()??;
    if reasons.any(|other| other.is_none()) {
        return None;
    }

    let message = format!("{reason}: this part of the condition never matches");
    Some(Problem::new(Code::EventNotCaptured, 0, message).with_hint(DIFFERENCES_HINT))
}

fn missing_value_reason(
    field: &FieldRef,
    operator: Operator,
    value: &str,
    kind: EventKind,
) -> Option<&'static str> {
    let is_equality = matches!(operator, Operator::Equal | Operator::In);
    if FORK_KINDS.contains(&kind) {
        let excludes_child_id = match (field.id, operator) {
            (FieldId::EvtFailed, _) => is_equality && value == "true",
            (FieldId::EvtRes, Operator::NotEqual) => value == "SUCCESS",
            (FieldId::EvtRes, _) => is_equality && value != "SUCCESS",
            (FieldId::EvtRawres, _) => {
                (is_equality || matches!(operator, Operator::Less | Operator::LessEqual))
                    && value.parse::<i64>().is_ok_and(|result| result <= 0)
            }
            _ => false,
        };
        return excludes_child_id
            .then_some("only successful forks are captured, and only in the parent");
    }

    let (captured, reason) = match (kind, parameter_name(field, kind)?) {
        (kinds::PRCTL, "option") => (
            ["PR_SET_NAME", "PR_SET_CHILD_SUBREAPER"],
            "this prctl option is not captured",
        ),
        (kinds::FCNTL, "cmd") => (
            ["F_DUPFD", "F_DUPFD_CLOEXEC"],
            "this fcntl command is not captured",
        ),
        _ => return None,
    };
    let never_matches = if operator == Operator::Contains {
        !captured.iter().any(|name| name.contains(value))
    } else {
        is_equality && !captured.contains(&value)
    };
    never_matches.then_some(reason)
}

fn not_captured_warning(kind: EventKind) -> Problem {
    let message = format!(
        "event type '{}' is not captured: this part of the condition never matches",
        kind.name()
    );
    let hint = "run 'rules list --events' to see the captured event types";
    Problem::new(Code::EventNotCaptured, 0, message).with_hint(hint)
}
