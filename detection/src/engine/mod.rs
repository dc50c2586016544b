//! The engine: events in, alerts out.

mod alert;
mod correlate;

use std::sync::Arc;

use smallvec::SmallVec;
use tiercel_alert::{Alert, Text, Timestamp};

pub use self::alert::RuleCounter;
use self::alert::{add_context, alert};
use crate::condition::{Memo, Program, with_deep_stack};
use crate::correlation::{CorrelationCounters, Correlator, Hit};
use crate::event::{AuditEvent, Event, EventSource};
use crate::example::{Example, FieldMap};
use crate::field::{AuditEventView, EventView, Fields};
use crate::output_context::OutputContext;
use crate::rule::index::Place;
use crate::rule::rules_by_event::{Group, RulesByEvent};
use crate::rule::{ExampleFailure, Matching, Rule, RuleSet};

/// Number of events after which tests are reordered for the first time. The limit then doubles up
/// to REORDER_EVENTS_MAX.
const REORDER_EVENTS_MIN: u64 = 8_192;

/// Maximum number of events between two reorderings.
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
    evaluated: u64,
    /// Number of evaluated events at which the tests are reordered.
    reorder_at: u64,
}

/// Buffers that are reused for every event, so that events without alerts cause no allocations.
#[derive(Debug, Default)]
struct Scratch {
    memo: Memo,
    /// Rules that can match the current event.
    candidates: Vec<Place>,
    /// Rules that have matched the current event.
    fired: Vec<usize>,
    /// Steps that have matched the current event.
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
        let correlator = correlate::correlator(&rules, |_| true);

        Self {
            rules: Arc::new(rules),
            context,
            rules_by_event,
            counters,
            correlator,
            scratch,
            evaluated: 0,
            reorder_at: REORDER_EVENTS_MIN,
        }
    }

    /// Creates an engine with the same rules and new counters, for another thread. The engines
    /// share the rules. [`Self::evaluate_rules`] does not depend on earlier events, so it returns
    /// the same result on every engine.
    #[must_use]
    pub fn fork(&self) -> Self {
        Self {
            rules: Arc::clone(&self.rules),
            context: Arc::clone(&self.context),
            rules_by_event: self.rules_by_event.clone(),
            counters: vec![RuleCounter::default(); self.counters.len()],
            correlator: correlate::correlator(&self.rules, |_| true),
            scratch: Scratch::default(),
            evaluated: 0,
            reorder_at: REORDER_EVENTS_MIN,
        }
    }

    /// Evaluates the next event and appends the alerts of rules and correlations.
    pub fn evaluate(&mut self, event: &Event, alerts: &mut Vec<Alert>) {
        if !self.evaluate_rules(event, alerts).is_empty() {
            let hits = std::mem::take(&mut self.scratch.hits);
            self.correlate(event, &hits, alerts);
            self.scratch.hits = hits;
        }
    }

    /// Appends the alerts of plain rules. Returns the hits for [`Self::correlate`], which are the
    /// steps of correlations that the event matches. Events may come in any order.
    ///
    /// The event is evaluated with the path that the program passed, and then with each other name
    /// of the file. A rule causes at most one alert, which contains the name that matched. With
    /// [`Matching::First`] there is at most one alert per name, so that a harmless name cannot hide
    /// a match of another one.
    pub fn evaluate_rules(&mut self, event: &Event, alerts: &mut Vec<Alert>) -> &[Hit] {
        self.evaluated += 1;

        // From time to time, the tests are sorted again by how often they have matched.
        if self.evaluated >= self.reorder_at {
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

        // A round is the evaluation of one event. Its group has the rules for this kind of event.
        let view = EventView::new(event, context);
        let mut round = Round::new(rules, context, rules_by_event, counters, scratch, &view);
        let no_rule_applies = round.group.entries.is_empty();
        if no_rule_applies {
            return &[];
        }

        // The names of the file are numbered: 0 is the path that the program passed.
        let first_new_alert = alerts.len();
        round.evaluate(&view, 0, alerts);
        for (name, alias) in (1..).zip(view.aliases()) {
            round.evaluate(&alias, name, alerts);
        }
        for alert in &mut alerts[first_new_alert..] {
            add_context(alert, event, context);
        }

        scratch
            .hits
            .sort_unstable_by_key(|hit| (hit.rule, hit.step));
        &scratch.hits
    }

    /// Advances the correlations with the hits of an event, and appends their alerts. One engine
    /// must get the hits of all events, in the order of the events.
    pub fn correlate(&mut self, event: &Event, hits: &[Hit], alerts: &mut Vec<Alert>) {
        let Self {
            rules,
            context,
            counters,
            correlator,
            ..
        } = self;
        let view = EventView::new(event, context);
        let names: SmallVec<[_; 4]> = std::iter::once(view).chain(view.aliases()).collect();

        let since_boot_ns = event.time.0.saturating_sub(event.context.boot_offset_ns);
        correlator.advance(EventSource::Syscall, since_boot_ns);
        let (matches, evictions) = correlator.correlate(hits, &names);

        // The alert for a completed match gets the context of this event. An alert about evictions
        // does not, because it is not about the event's process.
        for mut alert in correlate::alerts(matches, &names, rules, context, counters) {
            add_context(&mut alert, event, context);
            alerts.push(alert);
        }
        alerts.extend(correlate::eviction_alerts(evictions, &names[0], context));
    }

    /// Takes over the partial matches of the previous engine, for the correlations whose time,
    /// order, steps and stored fields have not changed.
    pub fn continue_from(&mut self, previous: &mut Self) {
        self.correlator.continue_from(&mut previous.correlator);
    }

    /// Returns the counters of each enabled correlation since the last call.
    pub fn take_correlation_counters(
        &mut self,
    ) -> impl Iterator<Item = (&Text, CorrelationCounters)> {
        self.correlator.take_counters()
    }

    /// Evaluates the next Kubernetes audit event and appends the alerts. For correlations, the time
    /// of the event is capped at `now`. Otherwise one event from the future would move their clock
    /// ahead and freeze it there.
    pub fn evaluate_audit_event(
        &mut self,
        event: &AuditEvent,
        now: Timestamp,
        alerts: &mut Vec<Alert>,
    ) {
        self.correlator
            .advance(EventSource::KubernetesAudit, event.time.0.min(now.0));
        let context = Arc::clone(&self.context);
        self.evaluate_in_order(&AuditEventView::new(event, &context), alerts);
    }

    /// Evaluates the next field map and appends the alerts.
    pub fn evaluate_fields(&mut self, fields: &FieldMap, alerts: &mut Vec<Alert>) {
        let is_audit = fields.kind() == Some(EventSource::audit_kind());
        let source = if is_audit {
            EventSource::KubernetesAudit
        } else {
            EventSource::Syscall
        };
        self.correlator.advance(source, fields.time().0);
        self.evaluate_in_order(fields, alerts);
    }

    /// Evaluates the rules and then the correlations for an event that has no aliases.
    fn evaluate_in_order<F: Fields>(&mut self, fields: &F, alerts: &mut Vec<Alert>) {
        let Self {
            rules,
            context,
            rules_by_event,
            counters,
            correlator,
            scratch,
            ..
        } = self;
        Round::new(rules, context, rules_by_event, counters, scratch, fields)
            .evaluate(fields, 0, alerts);

        let names = std::slice::from_ref(fields);
        let (matches, evictions) = correlator.correlate(&scratch.hits, names);
        alerts.extend(correlate::alerts(matches, names, rules, context, counters));
        alerts.extend(correlate::eviction_alerts(evictions, fields, context));
    }

    /// Reorders tests by cost and selectivity, measured with the events so far.
    fn reorder(&mut self) {
        self.rules_by_event.program.reorder(&mut self.scratch.memo);
        self.reorder_at =
            self.evaluated + self.evaluated.clamp(REORDER_EVENTS_MIN, REORDER_EVENTS_MAX);
    }

    /// Returns whether the event matches the rule at this index of [`RuleSet::rules`], or a step of
    /// it. Does not change the counters; used to measure the cost of single rules.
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
            holds(view) || (entry.reads_name && view.aliases().any(holds))
        })
    }

    /// Runs the examples of all enabled rules. An example is tested only against the rule that
    /// defines it. Returns the number of examples and the failures.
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

    /// Returns whether the events of an example raise an alert of the rule with this index.
    fn example_fires(&mut self, rule: usize, example: &Example) -> bool {
        let program = &self.rules_by_event.program;
        let Scratch {
            memo, candidates, ..
        } = &mut self.scratch;
        let mut correlator = correlate::correlator(&self.rules, |index| index == rule);

        // `memo` caches the results of tests within one event. The entries of a group are the
        // conditions for one kind of event, and its candidates are those that the index cannot rule
        // out. A hit is a step of a correlation that the event matches.
        for event in example.events() {
            memo.begin(program);
            let mut hits = Vec::new();
            let group = self.rules_by_event.group(event.kind());
            for entry in group.candidates(&event, candidates) {
                if entry.rule != rule || !program.holds(entry.condition, &event, memo) {
                    continue;
                }
                // An entry without a step is the condition of a plain rule, which fires at once.
                let Some(step) = entry.step else {
                    return true;
                };

                // The file of an example has only one name, which has the number 0.
                hits.push(Hit {
                    rule,
                    step,
                    name: 0,
                });
            }

            // The rule is a correlation if it has hits. It fires when they complete a match.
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

/// The evaluation of one event.
struct Round<'a> {
    rules: &'a RuleSet,
    context: &'a OutputContext,
    program: &'a Program,
    group: &'a Group,
    counters: &'a mut [RuleCounter],
    scratch: &'a mut Scratch,
}

impl<'a> Round<'a> {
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

    /// Evaluates the event with one name of its file. `name` is 0 for the path that the program
    /// passed. For an alias, only the conditions that read the name are tested again. A matching
    /// rule adds an alert, and a matching step of a correlation adds a hit to `self.scratch`.
    fn evaluate<F: Fields>(&mut self, fields: &F, name: usize, alerts: &mut Vec<Alert>) {
        let Scratch {
            memo,
            candidates,
            fired,
            hits,
        } = &mut *self.scratch;

        // Forget the cached results of tests, which belong to another event or name.
        memo.begin(self.program);

        // With `Matching::First`, the first matching rule hides all later ones. Independent entries
        // (correlations and Sigma rules) neither hide others nor are hidden.
        let mut decided_by: Option<&Rule> = None;
        for entry in self.group.candidates(fields, candidates) {
            let is_already_tested = name > 0 && !entry.reads_name;
            let is_hidden = decided_by.is_some_and(|earlier| {
                !entry.is_independent && earlier.hides(&self.rules.rules()[entry.rule])
            });
            let is_skipped = is_already_tested || is_hidden;
            if is_skipped || !self.program.holds(entry.condition, fields, memo) {
                continue;
            }

            // A step or a rule counts once, even if it matches with several names of the file.
            let rule = entry.rule;
            if let Some(step) = entry.step {
                if !hits.iter().any(|hit| hit.rule == rule && hit.step == step) {
                    hits.push(Hit { rule, step, name });
                }
            } else if !fired.contains(&rule) {
                let raised = alert(&self.rules.rules()[rule], fields, Vec::new(), self.context);
                fired.push(rule);
                self.counters[rule].matches += 1;
                alerts.push(raised);
            }

            if !entry.is_independent && self.rules.matching() == Matching::First {
                decided_by = Some(&self.rules.rules()[rule]);
            }
        }
    }
}

#[cfg(test)]
mod audit_event_tests;
#[cfg(test)]
mod equivalence;
#[cfg(test)]
pub(crate) mod tests;
