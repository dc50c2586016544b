//! Derives the kernel filters from the rules.

use std::sync::Arc;

use super::set::{Rule, RuleSet};
use crate::condition::Compiler;
use crate::condition::kernel_prefilter;
use crate::event::EventKind;
use crate::kernel_filter::{KindFilter, Terms, ValueFilters};

impl RuleSet {
    /// Returns the kernel filter for each event kind. The filters are conservative: they reject an
    /// event only if no enabled rule could match it. If the event involves a file with several
    /// names, such as a symlink and its target, the event passes if a rule could match any of them.
    pub fn value_filters(&self) -> ValueFilters {
        let mut compiler = Compiler::new(Arc::clone(self.plan()), false);
        let mut filters = Vec::new();
        for kind in EventKind::all() {
            compiler.begin(Some(kind));
            let mut terms = Terms::none();
            for rule in self.rules().iter().filter(|rule| rule.enabled) {
                terms = terms.or(rule.prefilter(kind, &mut compiler));
            }
            filters.push(KindFilter::new(terms));
        }
        ValueFilters(filters)
    }
}

impl Rule {
    /// Returns the kernel filter terms that accept any event of this kind that the rule might
    /// match. Call [`Compiler::begin`] with the same event kind first.
    pub(super) fn prefilter(&self, kind: EventKind, compiler: &mut Compiler) -> Terms {
        let mut terms = Terms::none();
        for condition in &self.conditions {
            if condition.kinds.contains(kind) {
                let link = compiler.add(condition.root);
                terms = terms.or(kernel_prefilter(compiler.program(), kind, link));
            }
        }
        terms
    }
}
