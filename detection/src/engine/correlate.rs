//! Creates the correlator of an engine, and turns its matches and evictions into alerts.

use tiercel_alert::{Alert, FieldValue, Priority, Text, Timestamp};

use super::alert::{RuleCounter, alert};
use crate::correlation::{COUNT, Correlator, DURATION, Eviction, Hit, Match, STEPS};
use crate::field::Fields;
use crate::output_context::OutputContext;
use crate::rule::RuleSet;

const STATE_FULL: &str = "Correlation state full";

/// Creates a correlator for the enabled correlations. `is_wanted` selects among them by their index
/// in the rule set.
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

/// Returns the alerts for the matches, except those that the filter of the context excludes.
pub(super) fn alerts<F: Fields>(
    matches: Vec<Match>,
    names: &[F],
    rules: &RuleSet,
    context: &OutputContext,
    counters: &mut [RuleCounter],
) -> impl Iterator<Item = Alert> {
    matches.into_iter().map(move |found| {
        let Hit { rule, name, .. } = found.hit;
        counters[rule].matches += 1;
        alert(&rules.rules()[rule], &names[name], values(found), context)
    })
}

/// Returns the alerts about partial matches that were evicted to make room for this event.
pub(super) fn eviction_alerts(
    evictions: Vec<Eviction>,
    event: &impl Fields,
    context: &OutputContext,
) -> impl Iterator<Item = Alert> {
    evictions
        .into_iter()
        .map(|eviction| state_full(eviction, event.time(), context))
}

/// Returns the fields that a match adds to its alert: `correlation.*` and the stored fields of
/// the steps.
fn values(found: Match) -> Vec<(Text, FieldValue)> {
    let Match {
        steps,
        count,
        duration_ns,
        ..
    } = found;
    let summaries = steps.iter().map(|step| {
        let time = jiff::Timestamp::from_nanosecond(step.time.0.into()).unwrap_or_default();
        FieldValue::Text(format!("{time:.3} {}", step.summary).into())
    });

    let mut values = vec![
        (COUNT.into(), FieldValue::Unsigned(count as u64)),
        (DURATION.into(), FieldValue::Unsigned(duration_ns)),
        (STEPS.into(), FieldValue::List(summaries.collect())),
    ];
    values.extend(steps.into_iter().flat_map(|step| step.values));
    values
}

/// Returns the alert that reports an eviction from the memory of a correlation.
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
