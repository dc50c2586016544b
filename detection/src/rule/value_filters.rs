//! Derives the kernel filters from the rules.

use std::sync::Arc;

use super::{Rule, RuleSet};
use crate::condition::Compiler;
use crate::condition::kernel_prefilter;
use crate::event::EventKind;
use crate::kernel_filter::{KindFilter, Terms, ValueFilters};

impl RuleSet {
    /// Returns filters that reject only events that no enabled rule can match with any name of the file.
    pub fn value_filters(&self) -> ValueFilters {
        let mut compiler = Compiler::new(Arc::clone(self.plan()), false);
        let of_kind = |kind| {
            compiler.begin(Some(kind));
            let rules = self.rules().iter().filter(|rule| rule.enabled);
            KindFilter::new(rules.fold(Terms::none(), |terms, rule| {
                terms.or(rule.prefilter(kind, &mut compiler))
            }))
        };
        ValueFilters(EventKind::all().map(of_kind).collect())
    }
}

impl Rule {
    /// Returns the kernel tests for all its conditions. The compiler must have begun this kind of event.
    pub(super) fn prefilter(&self, kind: EventKind, compiler: &mut Compiler) -> Terms {
        self.conditions
            .iter()
            .filter(|it| it.kinds.contains(kind))
            .fold(Terms::none(), |terms, it| {
                let condition = compiler.add(it.root);
                terms.or(kernel_prefilter(compiler.program(), kind, condition))
            })
    }
}
