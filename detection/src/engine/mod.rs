//! The engine: events in, alerts out.

use std::sync::Arc;

use tiercel_alert::{Alert, FieldValue, Text};

use crate::condition::{Memo, Program, with_deep_stack};
use crate::event::{AuditEvent, Event};
use crate::example::FieldMap;
use crate::field::{AuditEventView, EventView, FieldId, Fields};
use crate::output_context::OutputContext;
use crate::rule::index::Place;
use crate::rule::rules_by_event::{Entry, Group, RulesByEvent};
use crate::rule::{ExampleFailure, Matching, Rule, RuleSet};

/// Number of events after which tests are reordered for the first time. The limit then doubles up to
/// REORDER_EVENTS_MAX.
const REORDER_EVENTS_MIN: u64 = 8_192;

/// Maximum number of events between two reorderings.
const REORDER_EVENTS_MAX: u64 = 1 << 20;

/// Statistics of a rule.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RuleCounter {
    /// Number of alerts.
    pub matches: u64,
}

/// Evaluates events against rules.
#[derive(Debug)]
pub struct Engine {
    rules: Arc<RuleSet>,
    context: OutputContext,
    rules_by_event: RulesByEvent,
    counters: Vec<RuleCounter>,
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
}

impl Engine {
    /// Prepares the rules for evaluation.
    pub fn new(rules: RuleSet, context: OutputContext) -> Self {
        let rules_by_event = with_deep_stack(|| RulesByEvent::new(&rules, true));
        let counters = vec![RuleCounter::default(); rules.rules().len()];
        let scratch = Scratch::default();
        let context = OutputContext { static_fields: rules.static_fields(), ..context };
        let rules = Arc::new(rules);
        Self { rules, context, rules_by_event, counters, scratch, evaluated: 0, reorder_at: REORDER_EVENTS_MIN }
    }

    /// Creates an engine with the same rules and new counters, for another thread. Unchangeable data is shared. No
    /// event influences the result of another, so every engine returns the same alerts for an event.
    #[must_use]
    pub fn fork(&self) -> Self {
        Self {
            rules: Arc::clone(&self.rules),
            context: self.context.clone(),
            rules_by_event: self.rules_by_event.clone(),
            counters: vec![RuleCounter::default(); self.counters.len()],
            scratch: Scratch::default(),
            evaluated: 0,
            reorder_at: REORDER_EVENTS_MIN,
        }
    }

    /// Evaluates an event and appends the alerts.
    ///
    /// The event is evaluated with the path that the program passed, and then with each other name of the file. A rule
    /// causes at most one alert, which contains the name that matched. With [`Matching::First`] there is at most one
    /// alert per name, so that a harmless name cannot hide a match of another one.
    pub fn evaluate(&mut self, event: &Event, alerts: &mut Vec<Alert>) {
        self.evaluated += 1;
        if self.evaluated >= self.reorder_at {
            self.reorder();
        }
        let Self { rules, context, rules_by_event, counters, scratch, .. } = self;
        let view = EventView::new(event, context);
        let mut round = Round::new(rules, context, rules_by_event, counters, scratch, &view);
        if round.group.entries.is_empty() {
            return;
        }
        let earlier = alerts.len();
        round.evaluate(&view, false, alerts);
        for alias in view.aliases() {
            round.evaluate(&alias, true, alerts);
        }
        for alert in &mut alerts[earlier..] {
            alert.processes = event.process.summarise(&event.lineage);
            add_context(alert, event);
        }
    }

    /// Evaluates a Kubernetes audit event and appends the alerts.
    pub fn evaluate_audit_event(&mut self, event: &AuditEvent, alerts: &mut Vec<Alert>) {
        let Self { rules, context, rules_by_event, counters, scratch, .. } = self;
        let view = AuditEventView::new(event, context);
        Round::new(rules, context, rules_by_event, counters, scratch, &view).evaluate(&view, false, alerts);
    }

    /// Evaluates a field map and appends the alerts.
    pub fn evaluate_fields(&mut self, fields: &FieldMap, alerts: &mut Vec<Alert>) {
        let Self { rules, context, rules_by_event, counters, scratch, .. } = self;
        Round::new(rules, context, rules_by_event, counters, scratch, fields).evaluate(fields, false, alerts);
    }

    /// Reorders tests by cost and selectivity, measured with the events so far.
    fn reorder(&mut self) {
        self.rules_by_event.program.reorder(&mut self.scratch.memo);
        self.reorder_at = self.evaluated + self.evaluated.clamp(REORDER_EVENTS_MIN, REORDER_EVENTS_MAX);
    }

    /// Returns whether the event matches the rule at this index of [`RuleSet::rules`]. Does not change the counters;
    /// used to measure the cost of single rules.
    pub fn would_fire(&mut self, rule: usize, event: &Event) -> bool {
        let group = self.rules_by_event.group(Some(event.kind));
        let Ok(place) = group.entries.binary_search_by_key(&rule, |entry| entry.rule) else { return false };
        let Entry { condition, reads_name, .. } = group.entries[place];
        let program = &self.rules_by_event.program;
        let memo = &mut self.scratch.memo;
        let mut holds = |view: EventView<'_>| {
            memo.begin(program);
            program.holds(condition, &view, memo)
        };
        let view = EventView::new(event, &self.context);
        holds(view) || reads_name && view.aliases().any(holds)
    }

    /// Runs the examples of all enabled rules, each for its own rule only. Returns the number of examples and the
    /// failures.
    pub fn check_examples(&mut self) -> (usize, Vec<ExampleFailure>) {
        let mut run = 0;
        let mut failures = Vec::new();
        let Self { rules, rules_by_event, scratch: Scratch { memo, candidates, .. }, .. } = self;
        let mut fires = |place: usize, example: &FieldMap| {
            memo.begin(&rules_by_event.program);
            let mut found = rules_by_event.group(example.kind()).candidates(example, candidates);
            found.any(|entry| entry.rule == place && rules_by_event.program.holds(entry.condition, example, memo))
        };
        for (place, rule) in rules.rules().iter().enumerate().filter(|(_, rule)| rule.enabled) {
            for (list, examples, expected) in
                [("fires", &rule.examples.fires, true), ("quiet", &rule.examples.quiet, false)]
            {
                for (index, example) in examples.iter().enumerate() {
                    run += 1;
                    if fires(place, example) != expected {
                        let position = rule.position.clone();
                        let rule = rule.name.clone();
                        failures.push(ExampleFailure { rule, list, number: index + 1, position });
                    }
                }
            }
        }
        (run, failures)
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
        Self {
            rules,
            context,
            program: &rules_by_event.program,
            group: rules_by_event.group_for(fields),
            counters,
            scratch,
        }
    }

    /// Evaluates the event with one name of its file. With other names, only rules that use names can have a different
    /// result.
    fn evaluate<F: Fields>(&mut self, fields: &F, is_alias: bool, alerts: &mut Vec<Alert>) {
        let Scratch { memo, candidates, fired } = &mut *self.scratch;
        memo.begin(self.program);
        for entry in self.group.candidates(fields, candidates) {
            if is_alias && !entry.reads_name || !self.program.holds(entry.condition, fields, memo) {
                continue;
            }
            if !fired.contains(&entry.rule) {
                fired.push(entry.rule);
                self.counters[entry.rule].matches += 1;
                alerts.push(alert(&self.rules.rules()[entry.rule], fields, self.context));
            }
            if self.rules.matching() == Matching::First {
                return;
            }
        }
    }
}

/// Adds the fields that an alert has whatever the output of its rule is.
fn add_context(alert: &mut Alert, event: &Event) {
    let mut add = |id: FieldId, value| {
        let name = id.field().name;
        if let Err(place) = alert.fields.binary_search_by(|(known, _)| (**known).cmp(name)) {
            alert.fields.insert(place, (name.into(), value));
        }
    };
    if event.context.is_incomplete || event.context.host.as_ref().is_some_and(|host| host.has_timed_out(event)) {
        add(FieldId::EvtIsIncomplete, FieldValue::Bool(true));
    }
    let mut objects = event.process.container.iter().flat_map(|container| &*container.pod_objects);
    if let Some(workload) = objects.find(|object| object.is_workload) {
        add(FieldId::K8smetaWorkloadKind, FieldValue::Text(workload.kind.clone()));
        add(FieldId::K8smetaWorkloadName, FieldValue::Text(workload.name.clone()));
    }
}

fn alert<F: Fields>(rule: &Rule, fields: &F, context: &OutputContext) -> Alert {
    let time = fields.time();
    let rendered = rule.format().render(fields).expect("formats of rules accept missing fields");
    let mut values = rendered.fields;
    values.extend(rule.added_values(fields));
    values.push((Text::from(context.time_format.field()), FieldValue::Unsigned(time.0)));
    values.sort_by(|left, right| left.0.cmp(&right.0));
    values.dedup_by(|later, earlier| later.0 == earlier.0);
    Alert {
        time,
        rule: rule.name.clone(),
        priority: rule.priority,
        source: rule.source.clone(),
        hostname: context.hostname.clone(),
        output: format!("{}: {} {}", context.stamp(time), rule.priority.name(), rendered.text).into(),
        fields: values,
        tags: rule.tags.clone(),
        processes: Vec::new(),
    }
}

#[cfg(test)]
mod audit_event_tests;
#[cfg(test)]
mod equivalence;
#[cfg(test)]
pub(crate) mod tests;
