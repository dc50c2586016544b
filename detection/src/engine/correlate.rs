//! The part of the engine that has state: hits in, alerts of correlations out.

use smallvec::SmallVec;
use tiercel_alert::{Alert, FieldValue, Priority, Text, Timestamp};

use super::{Engine, RuleCounter, add_context, alert};
use crate::correlation::{
    COUNT, CorrelationCounters, Correlator, DURATION, Eviction, Hit, Match, STEPS,
};
use crate::event::{Event, EventSource};
use crate::field::{EventView, Fields};
use crate::output_context::OutputContext;
use crate::rule::RuleSet;

const STATE_FULL: &str = "Correlation state full";

impl Engine {
    /// Advances the correlations, and appends their alerts. One engine must get the hits of all events, in their order.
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
        correlator.advance(
            EventSource::Syscall,
            event.time.0.saturating_sub(event.context.boot_offset_ns),
        );
        let found = correlator.correlate(hits, &names);
        let (earlier, matches) = (alerts.len(), found.0.len());
        alerts.extend(self::alerts(found, &names, rules, context, counters));
        alerts[earlier..][..matches]
            .iter_mut()
            .for_each(|alert| add_context(alert, event));
    }

    /// Takes over the partial matches of the correlations whose time, order, steps and stored fields have not changed.
    pub fn continue_from(&mut self, previous: &mut Self) {
        self.correlator.continue_from(&mut previous.correlator);
    }

    /// Returns what has happened to each enabled correlation since the last call.
    pub fn take_correlation_counters(
        &mut self,
    ) -> impl Iterator<Item = (&Text, CorrelationCounters)> {
        self.correlator.take_counters()
    }
}

/// Creates an empty state for the enabled correlations with these indexes.
pub(super) fn correlator(rules: &RuleSet, is_wanted: impl Fn(usize) -> bool) -> Correlator {
    let wanted = rules
        .rules()
        .iter()
        .enumerate()
        .filter(|(index, rule)| rule.enabled && is_wanted(*index));
    Correlator::new(
        wanted.filter_map(|(index, rule)| Some((index, rule.correlation.clone()?))),
        rules.correlation_memory,
    )
}

/// Returns the alerts for the matches, and then those for the evictions.
pub(super) fn alerts<F: Fields>(
    (matches, evictions): (Vec<Match>, Vec<Eviction>),
    names: &[F],
    rules: &RuleSet,
    context: &OutputContext,
    counters: &mut [RuleCounter],
) -> impl Iterator<Item = Alert> {
    let matches = matches.into_iter().map(move |found| {
        let Hit { rule, name, .. } = found.hit;
        counters[rule].matches += 1;
        alert(&rules.rules()[rule], &names[name], values(found), context)
    });
    matches.chain(
        evictions
            .into_iter()
            .map(|eviction| state_full(eviction, names[0].time(), context)),
    )
}

fn values(
    Match {
        steps,
        count,
        duration_ns,
        ..
    }: Match,
) -> Vec<(Text, FieldValue)> {
    let time =
        |time: Timestamp| jiff::Timestamp::from_nanosecond(time.0.into()).unwrap_or_default();
    let summaries = steps
        .iter()
        .map(|step| FieldValue::Text(format!("{:.3} {}", time(step.time), step.summary).into()));
    let mut values = vec![
        (COUNT.into(), FieldValue::Unsigned(count as u64)),
        (DURATION.into(), FieldValue::Unsigned(duration_ns)),
        (STEPS.into(), FieldValue::List(summaries.collect())),
    ];
    values.extend(steps.into_iter().flat_map(|step| step.values));
    values
}

fn state_full(
    Eviction { correlation, owner }: Eviction,
    time: Timestamp,
    context: &OutputContext,
) -> Alert {
    let message = format!(
        "{STATE_FULL}: '{correlation}' forgets the oldest events of {owner}, and may miss a match. Find the cause of the \
         flood, or raise rules.correlation_memory."
    );
    Alert {
        time,
        rule: STATE_FULL.into(),
        priority: Priority::Error,
        source: "internal".into(),
        hostname: context.hostname.clone(),
        output: format!(
            "{}: {} {message}",
            context.stamp(time),
            Priority::Error.name()
        )
        .into(),
        fields: vec![
            ("correlation".into(), FieldValue::Text(correlation)),
            ("owner".into(), FieldValue::Text(owner.into())),
        ],
        tags: [].into(),
        processes: Vec::new(),
    }
}
