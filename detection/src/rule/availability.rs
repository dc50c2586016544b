//! Warnings about fields and event types that are never available.

use super::builder::{Builder, Problem};
use super::file::item::RuleItem;
use super::file::source::SourceText;
use super::options::LoadOptions;
use super::report::Code;
use crate::condition::ast::Expression;
use crate::condition::{DependencyTarget, dependencies};
use crate::event::EventKind;
use crate::field::{FieldFlags, FieldId, FieldRef};

impl Builder {
    /// Warns about fields in a condition that live events never have, and about event types that
    /// are not captured. There are no such warnings for capture files, which may contain anything.
    pub(crate) fn warn_unavailable(
        &mut self,
        item: &RuleItem,
        condition: &SourceText,
        expression: &Expression,
        options: &LoadOptions,
    ) {
        // `recorded` has the event types that a live source captures. It is `None` for a file.
        let Some(recorded) = &options.recorded else {
            return;
        };

        for dependency in dependencies(expression) {
            let found = match dependency.target {
                DependencyTarget::Field(id) => {
                    unavailable(id, options, "every comparison with it is false")
                }
                DependencyTarget::EventKind(kind) if recorded.contains(kind) => None,
                DependencyTarget::EventKind(kind) => Some(not_captured(kind)),
            };
            if let Some(mut warning) = found {
                warning.offset = dependency.offset;
                warning.macro_name = dependency.macro_name;
                self.warn_in_rule_or_macro(item, condition, warning);
            }
        }
    }

    /// Warns about fields of an output or of a key that live events never have. `consequence` ends
    /// the message.
    pub(crate) fn warn_unavailable_fields(
        &mut self,
        item: &RuleItem,
        fields: &[FieldRef],
        consequence: &str,
        options: &LoadOptions,
    ) {
        if options.recorded.is_none() {
            return;
        }
        for field in fields {
            if let Some(warning) = unavailable(field.id, options, consequence) {
                self.report_output(item, warning, None);
            }
        }
    }

    /// Reports a warning where its cause is written: in the rule's condition, or once in a macro.
    fn warn_in_rule_or_macro(&mut self, item: &RuleItem, condition: &SourceText, warning: Problem) {
        let Some(name) = warning.macro_name.clone() else {
            self.report_rule(item, condition, warning);
            return;
        };
        let Some(body) = self.find_macro(&name).cloned() else {
            return;
        };

        if self.warned_places.insert((name, warning.offset)) {
            let text = self.substitute_lists(body.condition);
            self.report("macro", &body.name, &text, warning);
        }
    }
}

/// Returns a warning if live events never have the field. `consequence` ends its message. The
/// warning has the offset 0, which the caller may replace.
fn unavailable(id: FieldId, options: &LoadOptions, consequence: &str) -> Option<Problem> {
    let field = id.field();
    let name = field.name;

    if field.flags.has(FieldFlags::NEVER) {
        let message = format!("field '{name}' is never set: {consequence}");
        let hint = format!(
            "Falco does not set it either ({}); remove it",
            field.description
        );
        return Some(Problem::new(Code::UnfilledField, 0, message).with_hint(hint));
    }

    if field.flags.has(FieldFlags::API) && options.lacks_kubernetes_api {
        let message = format!(
            "field '{name}' needs the Kubernetes API, which this agent does not use: {consequence}"
        );
        let hint = "set containers.kubernetes_api.enabled";
        return Some(Problem::new(Code::NoKubernetesApi, 0, message).with_hint(hint));
    }

    if field.flags.has(FieldFlags::UNSET) {
        let message = format!("field '{name}' is not available in live events: {consequence}");
        let hint = "'rules list --fields' shows the available fields";
        return Some(Problem::new(Code::UnfilledField, 0, message).with_hint(hint));
    }
    None
}

fn not_captured(kind: EventKind) -> Problem {
    let message = format!(
        "event type '{}' is not captured: this part of the condition never matches",
        kind.name()
    );
    let hint = "'rules list --events' shows the captured event types";
    Problem::new(Code::UnrecordedEvent, 0, message).with_hint(hint)
}
