//! The engine: events in, alerts out.

mod correlate;

use std::sync::Arc;

use tiercel_alert::{Alert, FieldValue, Text, Timestamp};

use crate::condition::{Memo, Program, with_deep_stack};
use crate::correlation::{Correlator, Hit};
use crate::event::{AuditEvent, Event, EventSource};
use crate::example::{Example, FieldMap};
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
        let (correlator, rules) = (correlate::correlator(&rules, |_| true), Arc::new(rules));
        Self {
            rules,
            context,
            rules_by_event,
            counters,
            correlator,
            scratch,
            evaluated: 0,
            reorder_at: REORDER_EVENTS_MIN,
        }
    }

    /// Creates an engine with the same rules and new counters, for another thread. Unchangeable data is shared. No
    /// event influences the result of [`Self::evaluate_rules`] for another, so every engine returns the same.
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

    /// Appends the alerts of rules, and returns the hits for [`Self::correlate`]. Events may come in any order.
    ///
    /// The event is evaluated with the path that the program passed, and then with each other name of the file. A rule
    /// causes at most one alert, which contains the name that matched. With [`Matching::First`] there is at most one
    /// alert per name, so that a harmless name cannot hide a match of another one.
    pub fn evaluate_rules(&mut self, event: &Event, alerts: &mut Vec<Alert>) -> &[Hit] {
        self.evaluated += 1;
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
        let view = EventView::new(event, context);
        let mut round = Round::new(rules, context, rules_by_event, counters, scratch, &view);
        if round.group.entries.is_empty() {
            return &[];
        }
        let earlier = alerts.len();
        round.evaluate(&view, 0, alerts);
        for (name, alias) in (1..).zip(view.aliases()) {
            round.evaluate(&alias, name, alerts);
        }
        alerts[earlier..]
            .iter_mut()
            .for_each(|alert| add_context(alert, event));
        scratch
            .hits
            .sort_unstable_by_key(|hit| (hit.rule, hit.step));
        &scratch.hits
    }

    /// Evaluates the next Kubernetes audit event and appends the alerts. For correlations, its time is at most `now`: one
    /// event from the future would stop their clock.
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
        let found = correlator.correlate(&scratch.hits, names);
        alerts.extend(correlate::alerts(found, names, rules, context, counters));
    }

    /// Reorders tests by cost and selectivity, measured with the events so far.
    fn reorder(&mut self) {
        self.rules_by_event.program.reorder(&mut self.scratch.memo);
        self.reorder_at =
            self.evaluated + self.evaluated.clamp(REORDER_EVENTS_MIN, REORDER_EVENTS_MAX);
    }

    /// Returns whether the event matches the rule at this index of [`RuleSet::rules`], or a step of it. Does not change the
    /// counters; used to measure the cost of single rules.
    pub fn would_fire(&mut self, rule: usize, event: &Event) -> bool {
        let entries = &self.rules_by_event.group(Some(event.kind)).entries;
        let mut entries = entries[entries.partition_point(|it| it.rule < rule)..]
            .iter()
            .take_while(|it| it.rule == rule);
        let program = &self.rules_by_event.program;
        let memo = &mut self.scratch.memo;
        let view = EventView::new(event, &self.context);
        entries.any(
            |Entry {
                 condition,
                 reads_name,
                 ..
             }| {
                let mut holds = |view: EventView<'_>| {
                    memo.begin(program);
                    program.holds(*condition, &view, memo)
                };
                holds(view) || *reads_name && view.aliases().any(holds)
            },
        )
    }

    /// Runs the examples of all enabled rules, each for its own rule only. Returns the number of examples and the
    /// failures.
    pub fn check_examples(&mut self) -> (usize, Vec<ExampleFailure>) {
        let mut run = 0;
        let mut failures = Vec::new();
        let Self {
            rules,
            rules_by_event,
            scratch: Scratch {
                memo, candidates, ..
            },
            ..
        } = self;
        let mut fires = |rule: usize, example: &Example| {
            let mut correlator = correlate::correlator(rules, |index| index == rule);
            example.events().any(|event| {
                memo.begin(&rules_by_event.program);
                let found = rules_by_event
                    .group(event.kind())
                    .candidates(&event, candidates);
                let found = found.filter(|it| {
                    it.rule == rule && rules_by_event.program.holds(it.condition, &event, memo)
                });
                let hits: Option<Vec<_>> = found
                    .map(|entry| {
                        Some(Hit {
                            rule,
                            step: entry.step?,
                            name: 0,
                        })
                    })
                    .collect();
                EventSource::ALL
                    .into_iter()
                    .for_each(|source| correlator.advance(source, event.time().0));
                // An entry without a step is the condition of a rule.
                hits.is_none_or(|hits| !correlator.correlate(&hits, &[event]).0.is_empty())
            })
        };
        for (place, rule) in rules
            .rules()
            .iter()
            .enumerate()
            .filter(|(_, rule)| rule.enabled)
        {
            for (list, examples, expected) in [
                ("fires", &rule.examples.fires, true),
                ("quiet", &rule.examples.quiet, false),
            ] {
                for (index, example) in examples.iter().enumerate() {
                    run += 1;
                    if fires(place, example) != expected {
                        let position = rule.position.clone();
                        let rule = rule.name.clone();
                        failures.push(ExampleFailure {
                            rule,
                            list,
                            number: index + 1,
                            position,
                        });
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

    /// Evaluates the event with one name of its file. With other names, only rules that use names can have a different
    /// result.
    fn evaluate<F: Fields>(&mut self, fields: &F, name: usize, alerts: &mut Vec<Alert>) {
        let Scratch {
            memo,
            candidates,
            fired,
            hits,
        } = &mut *self.scratch;
        memo.begin(self.program);
        let mut is_decided = false;
        for entry in self.group.candidates(fields, candidates) {
            let is_skipped = name > 0 && !entry.reads_name || is_decided && !entry.is_independent;
            if is_skipped || !self.program.holds(entry.condition, fields, memo) {
                continue;
            }
            match entry.step {
                Some(step)
                    if hits
                        .iter()
                        .any(|hit| (hit.rule, hit.step) == (entry.rule, step)) => {}
                Some(step) => hits.push(Hit {
                    rule: entry.rule,
                    step,
                    name,
                }),
                None if fired.contains(&entry.rule) => {}
                None => {
                    fired.push(entry.rule);
                    self.counters[entry.rule].matches += 1;
                    alerts.push(alert(
                        &self.rules.rules()[entry.rule],
                        fields,
                        Vec::new(),
                        self.context,
                    ));
                }
            }
            is_decided |= !entry.is_independent && self.rules.matching() == Matching::First;
        }
    }
}

/// Adds the processes and the fields that an alert has whatever the output of its rule is.
fn add_context(alert: &mut Alert, event: &Event) {
    alert.processes = event.process.summarise(&event.lineage);
    alert.processes[0].tree = Some(event.tree().to_string().into());
    alert.processes[0].origin = Some(event.origin().into());
    let mut add = |id: FieldId, value| {
        let name = id.field().name;
        if let Err(place) = alert
            .fields
            .binary_search_by(|(known, _)| (**known).cmp(name))
        {
            alert.fields.insert(place, (name.into(), value));
        }
    };
    if event.context.is_incomplete
        || event
            .context
            .host
            .as_ref()
            .is_some_and(|host| host.has_timed_out(event))
    {
        add(FieldId::EvtIsIncomplete, FieldValue::Bool(true));
    }
    let mut objects = event
        .process
        .container
        .iter()
        .flat_map(|container| &*container.pod_objects);
    if let Some(workload) = objects.find(|object| object.is_workload) {
        add(
            FieldId::K8smetaWorkloadKind,
            FieldValue::Text(workload.kind.clone()),
        );
        add(
            FieldId::K8smetaWorkloadName,
            FieldValue::Text(workload.name.clone()),
        );
    }
}

/// `values` are those that the event does not have.
fn alert<F: Fields>(
    rule: &Rule,
    fields: &F,
    mut values: Vec<(Text, FieldValue)>,
    context: &OutputContext,
) -> Alert {
    let time = fields.time();
    values.extend_from_slice(&rule.constants);
    let rendered = rule
        .format()
        .render_with(fields, &values)
        .expect("formats of rules accept missing fields");
    values.extend(rendered.fields);
    values.extend(rule.added_values(fields));
    values.push((
        Text::from(context.time_format.field()),
        FieldValue::Unsigned(time.0),
    ));
    values.sort_by(|left, right| left.0.cmp(&right.0));
    values.dedup_by(|later, earlier| later.0 == earlier.0);
    Alert {
        time,
        rule: rule.name.clone(),
        priority: rule.priority,
        source: rule.source.clone(),
        hostname: context.hostname.clone(),
        output: format!(
            "{}: {} {}",
            context.stamp(time),
            rule.priority.name(),
            rendered.text
        )
        .into(),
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
