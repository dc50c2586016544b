//! Derives the kernel filters from the rules.

use std::sync::Arc;

use super::set::{Rule, RuleSet};
use crate::condition::Compiler;
use crate::condition::{kernel_prefilter, successful_calls};
use crate::event::{EventKind, FORK_KINDS, KindSet, NEW_NAME_KINDS, kinds};
use crate::field::{FieldId, access};
use crate::kernel_filter::{KernelTest, KindFilter, Terms, ValueFilters};

const OPEN_KINDS: [EventKind; 3] = [kinds::OPEN, kinds::OPENAT, kinds::OPENAT2];

impl RuleSet {
    /// Returns the event kinds from which the agent derives the `proc.server.*`,
    /// `proc.download.*` and `fs.change` fields and a program's trust, if the rules use them.
    pub fn provenance_kinds(&self) -> KindSet {
        let mut required = Vec::new();
        if self.uses_field(FieldId::describes_trust) {
            required.push(kinds::MMAP);
        }
        if self.uses_field(FieldId::describes_server) {
            required.push(kinds::LISTEN);
        }
        if self.uses_field(FieldId::describes_download) {
            required.extend([kinds::CONNECT, kinds::CREAT]);
            required.extend(OPEN_KINDS);
            required.extend(NEW_NAME_KINDS);
        }
        if self.uses_field(|field| field == FieldId::FsChange) {
            required.extend([
                kinds::CREAT,
                kinds::TRUNCATE,
                kinds::UNLINK,
                kinds::UNLINKAT,
            ]);
            required.extend(OPEN_KINDS);
            required.extend(NEW_NAME_KINDS);
        }
        required.into_iter().collect()
    }

    /// Returns the kernel filter for each event kind. The filters are conservative: they reject an
    /// event only if no enabled rule could match it. If the event involves a file with several
    /// names, such as a symlink and its target, the event passes if a rule could match any of them.
    pub fn value_filters(&self) -> ValueFilters {
        let mut compiler = Compiler::new(Arc::clone(self.plan()), false);
        let mut filters = Vec::new();
        let provenance_kinds = self.provenance_kinds();
        for kind in EventKind::all() {
            compiler.begin(Some(kind));
            let mut terms = if provenance_kinds.contains(kind) {
                provenance_prefilter(kind)
            } else {
                Terms::none()
            };
            for rule in self.rules().iter().filter(|rule| rule.enabled) {
                terms = terms.or(rule.prefilter(kind, &mut compiler));
            }
            filters.push(KindFilter::new(terms));
        }
        ValueFilters(filters)
    }

    /// Returns a mask of clone flags, in Falco's encoding. A fork event can match a rule only if it
    /// has one of them. Returns `None` if a rule can match regardless of the flags.
    pub fn required_fork_flags(&self) -> Option<u64> {
        let flag_mask = |test: &KernelTest| match test {
            KernelTest::Bits {
                parameter, mask, ..
            } => (*parameter == "flags").then_some(*mask),
            KernelTest::Number(..) | KernelTest::Path(..) => None,
        };

        let mut compiler = Compiler::new(Arc::clone(self.plan()), false);
        let mut flags = 0;
        for kind in FORK_KINDS {
            compiler.begin(Some(kind));
            for rule in self.rules().iter().filter(|rule| rule.enabled) {
                let filter = KindFilter::new(rule.prefilter(kind, &mut compiler));
                for term in filter.terms() {
                    flags |= term.tests().iter().find_map(flag_mask)?;
                }
            }
        }
        Some(flags)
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

/// Of the opens, provenance needs only successful ones for writing.
fn provenance_prefilter(kind: EventKind) -> Terms {
    if !OPEN_KINDS.contains(&kind) {
        return Terms::all();
    }
    let writes = KernelTest::Bits {
        parameter: "flags",
        table: None,
        mask: access::WRITE | access::TRUNCATE,
    };
    Terms::test(writes).and(&successful_calls())
}
