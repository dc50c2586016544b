//! Prevents duplicate alerts when Falco's rules are loaded alongside the built-in rules.
//!
//! A built-in rule lists the Falco rules that detect the same activity: its *overlapping rules*.
//! The built-in rule is suppressed if an operator exempted the event from an overlapping rule, or
//! if an overlapping rule of equal or higher priority reports the event. It still reports anything
//! that its overlapping rules miss.

use tiercel_alert::Priority;

use super::builder::{Builder, OverlappingRule, OverlappingRules};
use super::file::item::RuleItem;
use super::file::merge::MergedItems;
use super::options::LoadOptions;
use super::set::RuleFile;
use crate::condition::ast::Expression;
use crate::condition::{DEPTH_MAX, compile, parse};

impl OverlappingRules {
    /// Finds the overlapping rules in `files`, which must already be merged into `builder`.
    pub(super) fn find(files: &[RuleFile], builder: &mut Builder, options: &LoadOptions) -> Self {
        let mut overlaps = Self::default();
        for (file_index, file) in files.iter().enumerate() {
            let merged = &builder.merged;
            let names = merged.rules.iter().flat_map(|rule| &rule.overlaps);
            let names_in_file =
                names.filter(|name| merged.defining_files.get(*name) == Some(&file_index));
            let names_in_file = Vec::from_iter(names_in_file.cloned());
            if names_in_file.is_empty() {
                continue;
            }

            // Load the file in isolation to get its rules as published. Each official Falco file
            // defines all the macros and lists it needs.
            let mut isolated = MergedItems::new(options.plugins_missing);
            isolated.add_file(&file.name, &file.text);
            let mut isolated = Builder::new(isolated, false);

            for name in names_in_file {
                if let Some(overlap) = OverlappingRule::new(&name, &mut isolated, builder, options)
                {
                    overlaps.0.insert(name, overlap);
                }
            }
        }
        overlaps
    }

    /// Returns the condition that suppresses `rule`, if any of its overlapping rules are loaded.
    pub(super) fn suppression_for(&self, rule: &RuleItem) -> Option<Expression> {
        let overlaps = rule.overlaps.iter().filter_map(|name| self.0.get(name));
        let conditions =
            Vec::from_iter(overlaps.map(|overlap| overlap.suppression_condition(rule.priority)));
        (!conditions.is_empty()).then_some(Expression::Or(conditions))
    }
}

impl OverlappingRule {
    /// Looks up the Falco rule called `name`. `isolated` holds only the file that defines it, and
    /// `combined` holds every file. Returns `None` if the published rule is invalid or below the
    /// minimum priority, or if it's disabled by default and the operator didn't enable it.
    fn new(
        name: &str,
        isolated: &mut Builder,
        combined: &mut Builder,
        options: &LoadOptions,
    ) -> Option<Self> {
        let is_enabled = combined.find_rule(name)?.is_enabled_with(options);
        let published = isolated.find_rule(name)?;
        let is_loaded = published.priority.is_at_least(options.minimum_priority);
        if !(is_enabled || published.enabled) || !is_loaded {
            return None;
        }

        Some(Self {
            priority: published.priority,
            published_condition: isolated.resolved_condition(name)?,
            effective_condition: combined.resolved_condition(name).filter(|_| is_enabled),
        })
    }

    /// Returns the condition that suppresses a built-in rule with this priority.
    fn suppression_condition(&self, priority: Priority) -> Expression {
        let published = self.published_condition.clone();
        match &self.effective_condition {
            Some(effective) if !self.priority.is_at_least(priority) => {
                Expression::And(vec![published, Expression::Not(effective.clone().into())])
            }
            _ => published,
        }
    }
}

impl Builder {
    fn find_rule(&self, name: &str) -> Option<&RuleItem> {
        self.merged.rules.get(*self.merged.names.rules.get(name)?)
    }

    /// Returns a rule's condition, including exceptions, or `None` if it's invalid.
    fn resolved_condition(&mut self, name: &str) -> Option<Expression> {
        let rule = self.find_rule(name)?;
        let text = self.substitute_lists(rule.with_exceptions(&rule.condition));
        let expression = parse(text.text(), DEPTH_MAX).ok()?;
        let all_macros_visible = usize::MAX;
        let expression = self.resolve(expression, all_macros_visible).ok()?;
        compile(&expression, &mut self.plan).ok()?;
        Some(expression)
    }
}
