//! Warnings about fields and event types that are never available.

use std::sync::Arc;

use super::LoadOptions;
use super::build::Builder;
use super::file::item::RuleItem;
use super::file::source::SourceText;
use super::report::Code;
use crate::condition::ast::Expression;
use crate::condition::dependencies;
use crate::condition::{Dependency, DependencyTarget};
use crate::event::EventKind;
use crate::field::{FieldFlags, FieldId, FieldRef};

/// A position in a macro with a warning. It is reported once and not for every rule that uses the macro.
pub(crate) type MacroPosition = (Arc<str>, usize);

impl Builder {
    /// Warns about unavailable fields and about event types that are not recorded. Capture files may contain anything.
    pub(crate) fn warn_unavailable(
        &mut self,
        item: &RuleItem,
        condition: &SourceText,
        expression: &Expression,
        options: &LoadOptions,
    ) {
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
            if let Some((code, message, hint)) = found {
                self.warn_at(item, condition, dependency, code, message, hint);
            }
        }
    }

    /// The same for fields outside of conditions.
    pub(crate) fn warn_unavailable_fields(
        &mut self,
        item: &RuleItem,
        fields: &[FieldRef],
        consequence: &str,
        options: &LoadOptions,
    ) {
        for field in fields.iter().filter(|_| options.recorded.is_some()) {
            if let Some((code, message, hint)) = unavailable(field.id, options, consequence) {
                self.report_output(item, code, message, Some(hint), None);
            }
        }
    }

    fn warn_at(
        &mut self,
        item: &RuleItem,
        condition: &SourceText,
        dependency: Dependency,
        code: Code,
        message: String,
        hint: String,
    ) {
        let Some(name) = dependency.macro_name else {
            self.report(
                "rule",
                &item.name,
                condition,
                code,
                dependency.offset,
                message,
                Some(hint),
            );
            return;
        };
        let Some(body) = self
            .merged
            .macros
            .iter()
            .find(|item| item.name.value() == &*name)
        else {
            return;
        };
        let title = body.name.clone();
        let text = body.condition.clone();
        if self.warned_places.insert((name, dependency.offset)) {
            let text = self.substitute_lists(text);
            self.report(
                "macro",
                &title,
                &text,
                code,
                dependency.offset,
                message,
                Some(hint),
            );
        }
    }
}

/// Returns a warning if live events never have the field.
fn unavailable(
    id: FieldId,
    options: &LoadOptions,
    consequence: &str,
) -> Option<(Code, String, String)> {
    let field = id.field();
    let name = field.name;
    if field.flags.has(FieldFlags::NEVER) {
        let message = format!("field '{name}' is never set: {consequence}");
        let hint = format!(
            "Falco does not set it either ({}); remove it",
            field.description
        );
        return Some((Code::UnfilledField, message, hint));
    }
    if field.flags.has(FieldFlags::API) && options.lacks_kubernetes_api {
        let message = format!(
            "field '{name}' needs the Kubernetes API, which this agent does not use: {consequence}"
        );
        return Some((
            Code::NoKubernetesApi,
            message,
            "set containers.kubernetes_api.enabled".to_owned(),
        ));
    }
    field.flags.has(FieldFlags::UNSET).then(|| {
        let message = format!("field '{name}' is not available in live events: {consequence}");
        (
            Code::UnfilledField,
            message,
            "'rules list --fields' shows the available fields".to_owned(),
        )
    })
}

fn not_captured(kind: EventKind) -> (Code, String, String) {
    let message = format!(
        "event type '{}' is not captured: this part of the condition never matches",
        kind.name()
    );
    (
        Code::UnrecordedEvent,
        message,
        "'rules list --events' shows the captured event types".to_owned(),
    )
}
