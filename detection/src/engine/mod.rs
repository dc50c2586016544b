//! The rule engine, which evaluates events and produces alerts.

mod alert;
mod alert_steps;
mod correlate;

use std::sync::Arc;

use smallvec::SmallVec;
use tiercel_alert::{Alert, FieldValue, Text, Timestamp};

use self::alert::build_alert;
pub use self::alert::{RuleCounter, add_context};
use self::alert_steps::add_alert_hits;
use crate::condition::{Memo, Program, with_deep_stack};
use crate::correlation::{CorrelationCounters, Correlator, Hit};
use crate::event::{AuditEvent, Event, EventSource};
use crate::example::{Example, FieldMap};
use crate::field::{AuditEventView, EventView, FieldId, FieldRef, Fields, incomplete_field};
use crate::output_context::OutputContext;
use crate::rule::index::Slot;
use crate::rule::rules_by_event::{Group, GroupedRule, RulesByEvent};
use crate::rule::{ExampleFailure, Matching, Rule, RuleSet};

/// Number of events before the first reordering. The engine periodically reorders the tests (field
/// comparisons) within each condition to speed up evaluation. The interval between reorderings
/// doubles up to [`REORDER_EVENTS_MAX`].
const REORDER_EVENTS_MIN: u64 = 8_192;

/// Maximum number of events between reorderings.
const REORDER_EVENTS_MAX: u64 = 1 << 20;

/// Evaluates events against rules.
#[derive(Debug)]
pub struct Engine {
    rules: Arc<RuleSet>,
    context: Arc<OutputContext>,
    rules_by_event: RulesByEvent,
    counters: Vec<RuleCounter>,
    correlator: Correlator,
    scratch: Scratch,
    event_count: u64,
    /// The event count at which to next reorder the tests.
    reorder_at: u64,
}

/// Reusable buffers, so that events without alerts don't allocate.
#[derive(Debug, Default)]
struct Scratch {
    memo: Memo,
    /// Rules that can match the current event.
    candidates: Vec<Slot>,
    /// Rules that matched the current event.
    fired: Vec<usize>,
    /// Correlation steps that matched the current event.
    hits: Vec<Hit>,
}

impl Engine {
    /// Prepares the rules for evaluation.
    pub fn new(rules: RuleSet, context: OutputContext) -> Self {
        let rules_by_event = with_deep_stack(|| RulesByEvent::new(&rules, true));
        let counters = vec![RuleCounter::default(); rules.rules().len()];
        let scratch = Scratch::default();
        let context = Arc::new(OutputContext {
            static_fields: rules.static_fields(),
            ..context
        });
        let correlator = correlate::new_correlator(&rules, |_| true);

        Self {
            rules: Arc::new(rules),
            context,
            rules_by_event,
            counters,
            correlator,
            scratch,
            event_count: 0,
            reorder_at: REORDER_EVENTS_MIN,
        }
    }

    /// Creates an engine for another thread, with shared rules and fresh counters.
    /// [`Self::evaluate_rules`] doesn't depend on earlier events, so it returns the same result on
    /// every fork.
    #[must_use]
    pub fn fork(&self) -> Self {
        Self {
            rules: Arc::clone(&self.rules),
            context: Arc::clone(&self.context),
            rules_by_event: self.rules_by_event.clone(),
            counters: vec![RuleCounter::default(); self.counters.len()],
            correlator: correlate::new_correlator(&self.rules, |_| true),
            scratch: Scratch::default(),
            event_count: 0,
            reorder_at: REORDER_EVENTS_MIN,
        }
    }

    /// Evaluates the next event and appends any rule and correlation alerts.
    pub fn evaluate(&mut self, event: &Event, alerts: &mut Vec<Alert>) {
        if !self.evaluate_rules(event, alerts).is_empty() {
            let hits = std::mem::take(&mut self.scratch.hits);
            self.correlate(event, &hits, alerts);
            self.scratch.hits = hits;
        }
    }

    /// Appends alerts for plain rules, and returns the correlation hits to pass to
    /// [`Self::correlate`]. Events may arrive in any order.
    ///
    /// A file event is evaluated with the path that was passed to the syscall, and then with each
    /// alias, such as a link target. A rule raises at most one alert, which shows the path that
    /// matched. [`Matching::First`] applies per path, so a harmless path can't mask a match on
    /// another.
    pub fn evaluate_rules(&mut self, event: &Event, alerts: &mut Vec<Alert>) -> &[Hit] {
        self.event_count += 1;

        if self.event_count >= self.reorder_at {
            self.reorder();
        }

        let Self {
            rules,
            context,
            rules_by_event,
            counters,
            scratch,
            ..
        } = self;

        let view = EventView::new(event, context);
        let mut evaluation =
            Evaluation::new(rules, context, rules_by_event, counters, scratch, &view);
        let no_rule_applies = evaluation.group.entries.is_empty();
        if no_rule_applies {
            return &[];
        }

        let first_new_alert = alerts.len();
        evaluation.evaluate(&view, 0, alerts);
        for (path_index, alias) in (1..).zip(view.aliases()) {
            evaluation.evaluate(&alias, path_index, alerts);
        }
        for alert in &mut alerts[first_new_alert..] {
            add_context(alert, event, context);
        }

        scratch
            .hits
            .sort_unstable_by_key(|hit| (hit.rule_index, hit.step));
        &scratch.hits
    }

    /// Feeds an event's hits to the correlations and appends any alerts. All hits must go to a
    /// single engine, in event order.
    pub fn correlate(&mut self, event: &Event, hits: &[Hit], alerts: &mut Vec<Alert>) {
        let Self {
            rules,
            context,
            counters,
            correlator,
            ..
        } = self;
        let view = EventView::new(event, context);
        let views: SmallVec<[_; 4]> = std::iter::once(view).chain(view.aliases()).collect();

        let since_boot_ns = event.time.0.saturating_sub(event.context.boot_offset_ns);
        correlator.advance(EventSource::Syscall, since_boot_ns);
        let (raised, evictions) =
            correlate::correlate_hits(correlator, hits, &views, rules, context, counters);

        // Only correlation alerts get the event's context. Eviction alerts are unrelated to the
        // process that caused this event.
        for mut alert in raised {
            add_context(&mut alert, event, context);
            alerts.push(alert);
        }
        alerts.extend(correlate::eviction_alerts(evictions, &views[0], context));
    }

    /// Carries over partial matches from `previous` for correlations whose window, ordering, steps
    /// and stored fields are unchanged.
    pub fn continue_from(&mut self, previous: &mut Self) {
        self.correlator.continue_from(&mut previous.correlator);
    }

    /// Returns each enabled correlation's counters since the last call.
    pub fn take_correlation_counters(
        &mut self,
    ) -> impl Iterator<Item = (&Text, CorrelationCounters)> {
        self.correlator.take_counters()
    }

    /// Evaluates the next Kubernetes audit event and appends any alerts. For correlations, the
    /// event time is capped at `now`. Otherwise, a future timestamp would freeze the correlator's
    /// clock, which never moves backward.
    pub fn evaluate_audit_event(
        &mut self,
        event: &AuditEvent,
        now: Timestamp,
        alerts: &mut Vec<Alert>,
    ) {
        self.correlator
            .advance(EventSource::KubernetesAudit, event.time.0.min(now.0));
        let context = Arc::clone(&self.context);
        let first_new = alerts.len();
        let view = AuditEventView::new(event, &context);
        self.evaluate_and_correlate(&view, alerts);

        for alert in &mut alerts[first_new..] {
            if event.is_truncated() {
                alert.add_field("ka.truncated", FieldValue::Bool(true));
            }
            if let Some(pod) = view.value(&FieldRef::plain(FieldId::KaUserPodName)) {
                alert.add_field("ka.user.pod.name", pod.to_field_value());
            }
        }
    }

    /// Evaluates the next event, given as a map of field values, and appends any alerts.
    pub fn evaluate_fields(&mut self, fields: &FieldMap, alerts: &mut Vec<Alert>) {
        let is_audit = fields.kind() == Some(EventSource::audit_kind());
        let source = if is_audit {
            EventSource::KubernetesAudit
        } else {
            EventSource::Syscall
        };
        self.correlator.advance(source, fields.time().0);
        self.evaluate_and_correlate(fields, alerts);
    }

    /// Evaluates the rules and then the correlations for an event that has no path aliases.
    fn evaluate_and_correlate<F: Fields>(&mut self, fields: &F, alerts: &mut Vec<Alert>) {
        let Self {
            rules,
            context,
            rules_by_event,
            counters,
            correlator,
            scratch,
            ..
        } = self;
        Evaluation::new(rules, context, rules_by_event, counters, scratch, fields)
            .evaluate(fields, 0, alerts);

        let views = std::slice::from_ref(fields);
        let (raised, evictions) =
            correlate::correlate_hits(correlator, &scratch.hits, views, rules, context, counters);
        alerts.extend(raised);
        alerts.extend(correlate::eviction_alerts(evictions, fields, context));
    }

    /// Reorders tests by cost and observed selectivity.
    fn reorder(&mut self) {
        self.rules_by_event.program.reorder(&mut self.scratch.memo);
        self.reorder_at = self.event_count
            + self
                .event_count
                .clamp(REORDER_EVENTS_MIN, REORDER_EVENTS_MAX);
    }

    /// Returns whether the event matches `rule` (an index into [`RuleSet::rules`]) or one of its
    /// steps. Doesn't update the counters. Used to profile individual rules.
    pub fn would_fire(&mut self, rule: usize, event: &Event) -> bool {
        let entries = &self.rules_by_event.group(Some(event.kind)).entries;
        let first = entries.partition_point(|entry| entry.rule < rule);
        let mut entries = entries[first..]
            .iter()
            .take_while(|entry| entry.rule == rule);

        let program = &self.rules_by_event.program;
        let memo = &mut self.scratch.memo;
        let view = EventView::new(event, &self.context);
        entries.any(|entry| {
            let mut holds = |view: EventView<'_>| {
                memo.begin(program);
                program.holds(entry.condition, &view, memo)
            };
            holds(view) || (entry.reads_file_name && view.aliases().any(holds))
        })
    }

    /// Runs each enabled rule against its own examples. Returns the number of examples and the
    /// failures.
    pub fn check_examples(&mut self) -> (usize, Vec<ExampleFailure>) {
        let mut example_count = 0;
        let mut failures = Vec::new();

        let rules = Arc::clone(&self.rules);
        for (rule_index, rule) in rules.rules().iter().enumerate() {
            if !rule.enabled {
                continue;
            }
            for (list, examples, should_fire) in [
                ("fires", &rule.examples.fires, true),
                ("quiet", &rule.examples.quiet, false),
            ] {
                for (index, example) in examples.iter().enumerate() {
                    example_count += 1;
                    if self.example_fires(rule_index, example) != should_fire {
                        failures.push(ExampleFailure {
                            rule: rule.name.clone(),
                            list,
                            number: index + 1,
                            position: rule.position.clone(),
                        });
                    }
                }
            }
        }
        (example_count, failures)
    }

    /// Returns whether the example's events trigger `rule`.
    fn example_fires(&mut self, rule_index: usize, example: &Example) -> bool {
        let program = &self.rules_by_event.program;
        let Scratch {
            memo, candidates, ..
        } = &mut self.scratch;
        let mut correlator = correlate::new_correlator(&self.rules, |index| index == rule_index);

        for event in example.events() {
            memo.begin(program);
            let mut hits = Vec::new();
            let group = self.rules_by_event.group(event.kind());
            for entry in group.candidates(&event, candidates) {
                if entry.rule != rule_index || !program.holds(entry.condition, &event, memo) {
                    continue;
                }
                // Plain rules have no steps and fire immediately.
                let Some(step) = entry.step else {
                    return true;
                };

                // Examples have no path aliases.
                hits.push(Hit {
                    rule_index,
                    step,
                    path_index: 0,
                    is_uncertain: false,
                    alerting_rule: None,
                });
            }

            for source in EventSource::ALL {
                correlator.advance(source, event.time().0);
            }
            let (matches, _) = correlator.correlate(&hits, &[event]);
            if !matches.is_empty() {
                return true;
            }
        }
        false
    }

    pub fn rules(&self) -> &RuleSet {
        &self.rules
    }

    /// Returns the counters in the order of [`RuleSet::rules`].
    pub fn counters(&self) -> &[RuleCounter] {
        &self.counters
    }
}

/// The state for evaluating one event.
struct Evaluation<'a> {
    rules: &'a RuleSet,
    context: &'a OutputContext,
    program: &'a Program,
    group: &'a Group,
    counters: &'a mut [RuleCounter],
    scratch: &'a mut Scratch,
}

impl<'a> Evaluation<'a> {
    fn new(
        rules: &'a RuleSet,
        context: &'a OutputContext,
        rules_by_event: &'a RulesByEvent,
        counters: &'a mut [RuleCounter],
        scratch: &'a mut Scratch,
        fields: &impl Fields,
    ) -> Self {
        scratch.fired.clear();
        scratch.hits.clear();
        Self {
            rules,
            context,
            program: &rules_by_event.program,
            group: rules_by_event.group_for(fields),
            counters,
            scratch,
        }
    }

    /// Evaluates the event for one file path, recording alerts for rules and hits for correlation
    /// steps. For aliases (`path_index > 0`), only conditions that read the path are reevaluated.
    fn evaluate<F: Fields>(&mut self, fields: &F, path_index: usize, alerts: &mut Vec<Alert>) {
        let Scratch {
            memo,
            candidates,
            fired,
            hits,
        } = &mut *self.scratch;

        memo.begin(self.program);

        // With `Matching::First`, a matching rule shadows later ones, subject to the exceptions in
        // `Rule::hides`. Independent entries (correlations and Sigma rules) don't take part in
        // shadowing.
        let mut shadowing_rule: Option<&Rule> = None;
        let mut has_gaps = None;
        for entry in self.group.candidates(fields, candidates) {
            let is_already_tested = path_index > 0 && !entry.reads_file_name;
            let is_shadowed = shadowing_rule.is_some_and(|earlier| {
                !entry.is_independent && earlier.hides(&self.rules.rules()[entry.rule])
            });
            if is_already_tested || is_shadowed {
                continue;
            }

            let holds = self.program.holds(entry.condition, fields, memo);
            let is_uncertain = (holds || entry.is_builtin)
                && *has_gaps.get_or_insert_with(|| fields.has_gaps())
                && (holds || self.program.holds(entry.relaxed_condition, fields, memo))
                && is_uncertain_match(self.rules, entry, holds, fields);
            if !holds && !is_uncertain {
                continue;
            }

            // Record each step or rule only once, even if several paths match.
            let rule_index = entry.rule;
            if let Some(step) = entry.step {
                if !hits
                    .iter()
                    .any(|hit| hit.rule_index == rule_index && hit.step == step)
                {
                    hits.push(Hit {
                        rule_index,
                        step,
                        path_index,
                        is_uncertain,
                        alerting_rule: None,
                    });
                }
            } else if !fired.contains(&rule_index) {
                let new_alert = build_alert(
                    &self.rules.rules()[rule_index],
                    fields,
                    Vec::from_iter(is_uncertain.then(incomplete_field)),
                    self.context,
                );
                fired.push(rule_index);
                self.counters[rule_index].matches += 1;
                alerts.push(new_alert);
                add_alert_hits(
                    self.rules,
                    rule_index,
                    fields,
                    path_index,
                    is_uncertain,
                    hits,
                );
            }

            // A built-in rule's uncertain match must not hide one that can trigger a response.
            let is_independent = entry.is_independent || (entry.is_builtin && is_uncertain);
            if !is_independent && self.rules.matching() == Matching::First {
                shadowing_rule = Some(&self.rules.rules()[rule_index]);
            }
        }
    }
}

/// Returns whether a condition that `holds` rests on unknown data or, if it doesn't hold, whether
/// that is only because an exemption matched on unknown data.
#[cold]
fn is_uncertain_match<F: Fields>(
    rules: &RuleSet,
    entry: &GroupedRule,
    holds: bool,
    fields: &F,
) -> bool {
    let plan = rules.plan();
    let condition = rules.rules()[entry.rule].conditions[entry.step.unwrap_or(0)].as_written;
    if holds {
        plan.rests_on_unknown_data(condition, fields)
    } else {
        plan.holds_without_unknown_exemptions(condition, fields) && !plan.holds(condition, fields)
    }
}

#[cfg(test)]
mod audit_event_tests;
#[cfg(test)]
mod equivalence;
#[cfg(test)]
pub(crate) mod tests;
#[cfg(test)]
mod unknown_data_tests;
