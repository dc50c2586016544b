//! Lints: finds valid rules that are probably wrong.

use std::sync::Arc;

use super::build::Builder;
use super::file::item::RuleItem;
use super::file::source::SourceText;
use super::report::{Code, Diagnostic, Location, snippet};
use super::unreachable_rules::{Reachability, unreachable_rules};
use super::{Matching, RuleFile, RuleSet};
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
            let hint = Some("'rules list --events' shows the event types".to_owned());
            let message = format!("no event type matches '{check}'");
            self.report(
                "rule",
                &item.name,
                &condition,
                Code::LintEventType,
                check.offset,
                message,
                hint,
            );
        }
        let Some(expression) = self.resolved(written) else {
            return;
        };
        let required = requirements(&expression);
        if let Some(found) = contradiction(&[], &required) {
            let offset = found.offset.unwrap_or(0);
            let message = format!("the rule never matches: {}", found.message);
            self.report(
                "rule",
                &item.name,
                &condition,
                Code::LintNeverTrue,
                offset,
                message,
                None,
            );
            return;
        }
        for exception in item.exceptions.iter().filter(|_| has_exceptions) {
            for alternative in exception.alternatives() {
                let text = self.substitute_lists(alternative);
                let Some(excepted) = self.parsed(&text) else {
                    continue;
                };
                if let Some(found) = contradiction(&required, &requirements(&excepted)) {
                    let name = &exception.name;
                    let message = format!(
                        "a value of exception '{name}' never matches: {}",
                        found.message
                    );
                    let hint = Some(
                        "the condition already excludes these events, or the value is wrong"
                            .to_owned(),
                    );
                    self.report(
                        "rule",
                        &item.name,
                        &text,
                        Code::LintDeadException,
                        0,
                        message,
                        hint,
                    );
                }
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

/// Finds rules that always or never match, and rules that are shadowed by an earlier one.
pub(crate) fn of_all(rules: &RuleSet, files: &[RuleFile]) -> Vec<Diagnostic> {
    let name = |rule: usize| &rules.rules()[rule].name;
    let lints = unreachable_rules(rules).into_iter().filter_map(|(rule, finding)| {
        let (code, message, hint) = match finding {
            // `evt.num = 0` is the usual way to write a condition that never matches.
            Reachability::Never if rules.rules()[rule].condition.contains("evt.num") => return None,
            Reachability::Never => (Code::LintNeverTrue, "the rule never matches".to_owned(), None),
            Reachability::Always => (Code::LintAlwaysTrue, "the rule matches every event".to_owned(), None),
            Reachability::ShadowedBy(_) if rules.matching() == Matching::All => return None,
            Reachability::ShadowedBy(by) => (
                Code::LintShadowed,
                format!("the rule never causes an alert: all its events also match the earlier rule '{}'", name(by)),
                Some("define the more specific rule first, or set 'rule_matching: all'".to_owned()),
            ),
        };
        Some(about_rule(rules, files, rule, code, message, hint))
    });
    lints.chain(unfiltered(rules, files)).collect()
}

/// Finds the rules that make the kernel report the most frequent event of a host.
fn unfiltered(rules: &RuleSet, files: &[RuleFile]) -> impl Iterator<Item = Diagnostic> {
    let mut compiler = Compiler::new(Arc::clone(rules.plan()), false);
    compiler.begin(Some(kinds::OPENAT));
    let enabled = rules
        .rules()
        .iter()
        .enumerate()
        .filter(|(_, rule)| rule.enabled);
    enabled
        .filter(move |(_, rule)| {
            rule.prefilter(kinds::OPENAT, &mut compiler)
                .pass_every_read()
        })
        .map(|(rule, _)| {
            let message =
                "every open for reading is passed to the agent, which slows down all programs"
                    .to_owned();
            let hint =
                "the kernel cannot test names of processes; add a test of fd.name or fd.directory"
                    .to_owned();
            about_rule(
                rules,
                files,
                rule,
                Code::LintUnfiltered,
                message,
                Some(hint),
            )
        })
}

fn about_rule(
    rules: &RuleSet,
    files: &[RuleFile],
    rule: usize,
    code: Code,
    message: String,
    hint: Option<String>,
) -> Diagnostic {
    let rule = &rules.rules()[rule];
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
        code,
        message,
        locations,
        snippet,
        hint,
        deprecated_field: None,
    }
}
