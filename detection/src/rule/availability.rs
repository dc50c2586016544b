//! Warnings about fields and event types that aren't available on this agent.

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
            let problem = match dependency.target {
                DependencyTarget::Field(id) => {
                    unavailable_warning(id, options, "comparisons with it are always false")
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

fn not_captured_warning(kind: EventKind) -> Problem {
    let message = format!(
        "event type '{}' is not captured: this part of the condition never matches",
        kind.name()
    );
    let hint = "run 'rules list --events' to see the captured event types";
    Problem::new(Code::EventNotCaptured, 0, message).with_hint(hint)
}
