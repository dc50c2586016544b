//! Keeps a built-in rule from repeating a rule of Falco that is loaded beside it.
//!
//! A built-in rule names the rules of Falco that report the same thing: its *overlapping rules*. It stays silent
//! for the events that an operator has exempted from an overlapping rule. It also stays silent for those that an
//! overlapping rule reports, unless that overlapping rule is less severe. It still reports what its overlapping rules cannot see.

use rustc_hash::FxHashMap;
use tiercel_alert::Priority;

use super::builder::Builder;
use super::file::item::RuleItem;
use super::file::merge::MergedItems;
use super::options::LoadOptions;
use super::set::RuleFile;
use crate::condition::ast::Expression;
use crate::condition::{DEPTH_MAX, compile, parse};

/// The loaded overlapping rules, by the name of the rule.
#[derive(Debug, Default)]
pub(super) struct OverlappingRules(FxHashMap<String, OverlappingRule>);

#[derive(Debug)]
struct OverlappingRule {
    /// The priority and the condition that Falco has published, without the changes of later files.
    priority: Priority,
    published: Expression,
    /// The condition after those changes; `None` if the operator has disabled the rule.
    current: Option<Expression>,
}

impl OverlappingRules {
    /// Finds the overlapping rules among the rules of `files`, which `builder` has merged.
    pub(super) fn find(files: &[RuleFile], builder: &mut Builder, options: &LoadOptions) -> Self {
        let mut overlaps = Self::default();
        for (number, file) in files.iter().enumerate() {
            let merged = &builder.merged;
            let named = merged.rules.iter().flat_map(|rule| &rule.overlaps);
            let in_file = named.filter(|name| merged.first_files.get(*name) == Some(&number));
            let in_file = Vec::from_iter(in_file.cloned());
            if in_file.is_empty() {
                continue;
            }

            // Loading the file alone gives its rules as published, without the changes of later
            // files. Each official file of Falco has all macros and lists that it needs.
            let mut alone = MergedItems::new(options.lacks_plugins);
            alone.add_file(&file.name, &file.text);
            let mut alone = Builder::new(alone, false);

            for name in in_file {
                if let Some(overlap) = OverlappingRule::new(&name, &mut alone, builder, options) {
                    overlaps.0.insert(name, overlap);
                }
            }
        }
        overlaps
    }

    /// Returns the condition under which a rule stays silent, if one of its overlapping rules is loaded.
    pub(super) fn overlap_with(&self, rule: &RuleItem) -> Option<Expression> {
        let overlaps = rule.overlaps.iter().filter_map(|name| self.0.get(name));
        let conditions = Vec::from_iter(overlaps.map(|overlap| overlap.silences(rule.priority)));
        (!conditions.is_empty()).then_some(Expression::Or(conditions))
    }
}

impl OverlappingRule {
    /// Returns the overlapping rule for the rule of Falco with this name. `alone` has only the file that
    /// defines the rule, and `all` has all files. Returns `None` if the published rule is invalid,
    /// is below the minimum priority, or is disabled and the operator has not enabled it.
    fn new(
        name: &str,
        alone: &mut Builder,
        all: &mut Builder,
        options: &LoadOptions,
    ) -> Option<Self> {
        let is_enabled = all.rule_named(name)?.is_enabled_with(options);
        let published = alone.rule_named(name)?;
        let is_loaded = published.priority.is_at_least(options.minimum_priority);
        if !(is_enabled || published.enabled) || !is_loaded {
            return None;
        }

        Some(Self {
            priority: published.priority,
            published: alone.condition_of(name)?,
            current: all.condition_of(name).filter(|_| is_enabled),
        })
    }

    /// Returns the condition under which a built-in rule with this priority stays silent.
    fn silences(&self, priority: Priority) -> Expression {
        let published = self.published.clone();
        match &self.current {
            Some(current) if !self.priority.is_at_least(priority) => {
                Expression::And(vec![published, Expression::Not(current.clone().into())])
            }
            _ => published,
        }
    }
}

impl Builder {
    fn rule_named(&self, name: &str) -> Option<&RuleItem> {
        self.merged.rules.get(*self.merged.names.rules.get(name)?)
    }

    /// Returns the condition of a rule with its exceptions, or `None` if it is invalid.
    fn condition_of(&mut self, name: &str) -> Option<Expression> {
        let rule = self.rule_named(name)?;
        let text = self.substitute_lists(rule.with_exceptions(&rule.condition));
        let expression = parse(text.text(), DEPTH_MAX).ok()?;
        let all_macros_visible = usize::MAX;
        let expression = self.resolve(expression, all_macros_visible).ok()?;
        compile(&expression, &mut self.plan).ok()?;
        Some(expression)
    }
}
