//! Lints: finds valid rules that are probably wrong.

use std::sync::Arc;

use super::builder::{Builder, Problem};
use super::file::item::RuleItem;
use super::file::source::SourceText;
use super::options::Matching;
use super::report::{Code, Diagnostic, Location, snippet};
use super::set::{Rule, RuleFile, RuleSet};
use super::unreachable_rules::{Reachability, unreachable_rules};
use crate::condition::ast::Expression;
use crate::condition::contradiction;
use crate::condition::{Compiler, DEPTH_MAX, impossible_event_types, parse, requirements};
use crate::event::kinds;

impl Builder {
    /// Checks a condition of a valid rule, and the exceptions if they apply to it.
    pub(crate) fn lint(&mut self, item: &RuleItem, condition: &SourceText, has_exceptions: bool) {
        let condition = self.substitute_lists(condition.clone());
        let Ok(written) = parse(condition.text(), DEPTH_MAX) else {
            return;
        };
        for check in impossible_event_types(&written) {
            let message = format!("no event type matches '{check}'");
            let lint = Problem::new(Code::LintEventType, check.offset, message)
                .with_hint("'rules list --events' shows the event types");
            self.report_rule(item, &condition, lint);
        }

        let Some(expression) = self.resolved(written) else {
            return;
        };

        // With the macros expanded, look for two required tests that exclude each other. The offset
        // is missing if both are in macros; the lint then points at the start of the condition.
        if let Some(found) = contradiction(&[], &requirements(&expression)) {
            let offset = found.offset.unwrap_or(0);
            let message = format!("the rule never matches: {}", found.message);
            self.report_rule(
                item,
                &condition,
                Problem::new(Code::LintNeverTrue, offset, message),
            );
        } else if has_exceptions {
            self.lint_exceptions(item, &expression);
        }
    }

    /// Reports the values of exceptions that contradict the condition, and so never apply.
    fn lint_exceptions(&mut self, item: &RuleItem, condition: &Expression) {
        let required = requirements(condition);
        for exception in &item.exceptions {
            for alternative in exception.alternatives() {
                let text = self.substitute_lists(alternative);
                let Some(excepted) = self.parsed(&text) else {
                    continue;
                };
                let Some(found) = contradiction(&required, &requirements(&excepted)) else {
                    continue;
                };

                let name = &exception.name;
                let message = format!(
                    "a value of exception '{name}' never matches: {}",
                    found.message
                );
                let hint = "the condition already excludes these events, or the value is wrong";
                let lint = Problem::new(Code::LintDeadException, 0, message).with_hint(hint);
                self.report_rule(item, &text, lint);
            }
        }
    }

    fn parsed(&mut self, text: &SourceText) -> Option<Expression> {
        parse(text.text(), DEPTH_MAX)
            .ok()
            .and_then(|written| self.resolved(written))
    }

    fn resolved(&mut self, written: Expression) -> Option<Expression> {
        self.resolve(written, usize::MAX).ok()
    }
}

/// Finds rules that always or never match, that are shadowed by an earlier one, or for which the
/// kernel must report every open for reading.
pub(crate) fn of_all(rules: &RuleSet, files: &[RuleFile]) -> Vec<Diagnostic> {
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
            Reachability::ShadowedBy(by) => {
                let earlier = &rules.rules()[by].name;
                let message = format!(
                    "the rule never causes an alert: all its events also match the earlier rule '{earlier}'"
                );
                Problem::new(Code::LintShadowed, 0, message)
                    .with_hint("define the more specific rule first, or set 'rule_matching: all'")
            }
        };
        lints.push(about_rule(rule, files, lint));
    }

    lints.extend(rules_that_need_every_read(rules, files));
    lints
}

/// Finds the rules for which the kernel must report every open for reading, which is the most
/// frequent event of a host.
fn rules_that_need_every_read(rules: &RuleSet, files: &[RuleFile]) -> Vec<Diagnostic> {
    let mut compiler = Compiler::new(Arc::clone(rules.plan()), false);
    compiler.begin(Some(kinds::OPENAT));

    let mut lints = Vec::new();
    for rule in rules.rules().iter().filter(|rule| rule.enabled) {
        if rule
            .prefilter(kinds::OPENAT, &mut compiler)
            .pass_every_read()
        {
            let message =
                "every open for reading is passed to the agent, which slows down all programs";
            let hint =
                "the kernel cannot test names of processes; add a test of fd.name or fd.directory";
            let lint = Problem::new(Code::LintUnfiltered, 0, message).with_hint(hint);
            lints.push(about_rule(rule, files, lint));
        }
    }
    lints
}

/// Returns the diagnostic for a lint about a whole rule, at the position of the rule's name.
fn about_rule(rule: &Rule, files: &[RuleFile], lint: Problem) -> Diagnostic {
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
