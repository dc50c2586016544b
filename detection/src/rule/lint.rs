//! Lints for rules that are valid but probably wrong.

use std::sync::Arc;

use super::builder::{Builder, Problem};
use super::file::item::RuleItem;
use super::file::source::SourceText;
use super::options::Matching;
use super::report::{Code, Diagnostic, Location, snippet};
use super::set::{Rule, RuleFile, RuleSet};
use super::unreachable_rules::{Reachability, unreachable_rules};
use crate::condition::ast::Expression;
use crate::condition::find_contradiction;
use crate::condition::{Compiler, DEPTH_MAX, impossible_event_types, parse, requirements};
use crate::event::kinds;

impl Builder {
    /// Lints one condition of a valid rule, and the rule's exceptions if they apply to that
    /// condition.
    pub(crate) fn lint(&mut self, item: &RuleItem, condition: &SourceText, exceptions_apply: bool) {
        let condition = self.substitute_lists(condition.clone());
        let Ok(unexpanded) = parse(condition.text(), DEPTH_MAX) else {
            return;
        };
        for check in impossible_event_types(&unexpanded) {
            let message = format!("no event type matches '{check}'");
            let lint = Problem::new(Code::LintEventType, check.offset, message)
                .with_hint("run 'rules list --events' to see the available event types");
            self.report_rule(item, &condition, lint);
        }

        let Some(expression) = self.expand_macros(unexpanded) else {
            return;
        };

        // Look for two comparisons that must both be true but are mutually exclusive. If both come
        // from macros, the conflict has no offset, so point at the start of the condition.
        if let Some(conflict) = find_contradiction(&[], &requirements(&expression)) {
            let offset = conflict.offset.unwrap_or(0);
            let message = format!("the rule never matches: {}", conflict.message);
            self.report_rule(
                item,
                &condition,
                Problem::new(Code::LintNeverTrue, offset, message),
            );
        } else if exceptions_apply {
            self.lint_exceptions(item, &expression);
        }
    }

    /// Reports exception values that contradict the condition and therefore never apply.
    fn lint_exceptions(&mut self, item: &RuleItem, condition: &Expression) {
        let required = requirements(condition);
        for exception in &item.exceptions {
            for value_condition in exception.value_conditions() {
                let text = self.substitute_lists(value_condition);
                let Some(expression) = self.parse_and_expand(&text) else {
                    continue;
                };
                let Some(conflict) = find_contradiction(&required, &requirements(&expression))
                else {
                    continue;
                };

                let name = &exception.name;
                let message = format!(
                    "a value in exception '{name}' never matches: {}",
                    conflict.message
                );
                let hint =
                    "either the condition already excludes these events or the value is wrong";
                let lint = Problem::new(Code::LintDeadException, 0, message).with_hint(hint);
                self.report_rule(item, &text, lint);
            }
        }
    }

    fn parse_and_expand(&mut self, text: &SourceText) -> Option<Expression> {
        parse(text.text(), DEPTH_MAX)
            .ok()
            .and_then(|expression| self.expand_macros(expression))
    }

    fn expand_macros(&mut self, expression: Expression) -> Option<Expression> {
        self.resolve(expression, usize::MAX).ok()
    }
}

/// Finds rules that always or never match, are shadowed by an earlier rule, or force the kernel to
/// report every file opened for reading.
pub(crate) fn lint_rule_set(rules: &RuleSet, files: &[RuleFile]) -> Vec<Diagnostic> {
    let mut lints = Vec::new();
    for (index, reachability) in unreachable_rules(rules) {
        let rule = &rules.rules()[index];
        let lint = match reachability {
            // `evt.num = 0` is the usual way to write a condition that never matches.
            Reachability::Never if rule.condition.contains("evt.num") => continue,
            Reachability::Never => Problem::new(Code::LintNeverTrue, 0, "the rule never matches"),
            Reachability::Always => {
                Problem::new(Code::LintAlwaysTrue, 0, "the rule matches every event")
            }
            Reachability::ShadowedBy(_) if rules.matching() == Matching::All => continue,
            Reachability::ShadowedBy(earlier_index) => {
                let earlier = &rules.rules()[earlier_index].name;
                let message = format!(
                    "the rule never alerts because the earlier rule '{earlier}' matches all of \
                     its events"
                );
                Problem::new(Code::LintShadowed, 0, message)
                    .with_hint("define the more specific rule first, or set 'rule_matching: all'")
            }
        };
        lints.push(rule_diagnostic(rule, files, lint));
    }

    lints.extend(lint_unfiltered_reads(rules, files));
    lints
}

/// Finds rules that force the kernel to report every file opened for reading, the most frequent
/// event on a host.
fn lint_unfiltered_reads(rules: &RuleSet, files: &[RuleFile]) -> Vec<Diagnostic> {
    let mut compiler = Compiler::new(Arc::clone(rules.plan()), false);
    compiler.begin(Some(kinds::OPENAT));

    let mut lints = Vec::new();
    for rule in rules.rules().iter().filter(|rule| rule.enabled) {
        if rule
            .prefilter(kinds::OPENAT, &mut compiler)
            .accepts_every_read()
        {
            let message = "every file opened for reading is reported to the agent, which slows down all \
                 programs";
            let hint = "the kernel cannot filter by process name; add a condition on fd.name or \
                 fd.directory";
            let lint = Problem::new(Code::LintUnfiltered, 0, message).with_hint(hint);
            lints.push(rule_diagnostic(rule, files, lint));
        }
    }
    lints
}

/// Builds the diagnostic for a rule-level lint, pointing at the rule's name.
fn rule_diagnostic(rule: &Rule, files: &[RuleFile], lint: Problem) -> Diagnostic {
    let position = rule.position.clone();
    let text = files
        .iter()
        .find(|file| file.name == position.file)
        .map(|file| file.text.as_str());
    let snippet = snippet(text.unwrap_or_default(), position.offset);

    let locations = vec![Location {
        item_type: "rule",
        item_name: rule.name.to_string(),
        position,
    }];
    Diagnostic {
        code: lint.code,
        message: lint.message,
        locations,
        snippet,
        hint: lint.hint,
        deprecated_field: None,
    }
}
