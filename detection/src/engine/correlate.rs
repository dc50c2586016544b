//! Creates the engine's correlator and turns its matches and evictions into alerts.

use tiercel_alert::{Alert, FieldValue, Priority, Text, Timestamp};

use super::alert::{RuleCounter, build_alert};
use crate::correlation::{
    COUNT_FIELD, Correlator, DURATION_FIELD, Eviction, Hit, Match, STEPS_FIELD,
};
use crate::field::Fields;
use crate::output_context::OutputContext;
use crate::rule::RuleSet;

const STATE_FULL: &str = "Correlation state full";

/// Creates a correlator for the enabled correlations whose rule index passes `include`.
pub(super) fn new_correlator(rules: &RuleSet, include: impl Fn(usize) -> bool) -> Correlator {
    let selected_rules = rules
        .rules()
        .iter()
        .enumerate()
        .filter(|(index, rule)| rule.enabled && include(*index));
    Correlator::new(
        selected_rules.filter_map(|(index, rule)| Some((index, rule.correlation.clone()?))),
        rules.correlation_memory,
    )
}

/// Builds an alert for each match and updates the rule counters.
pub(super) fn match_alerts<F: Fields>(
    matches: Vec<Match>,
    views: &[F],
    rules: &RuleSet,
    context: &OutputContext,
    counters: &mut [RuleCounter],
) -> impl Iterator<Item = Alert> {
    matches.into_iter().map(move |completed_match| {
        let Hit {
            rule_index,
            path_index,
            ..
        } = completed_match.hit;
        counters[rule_index].matches += 1;
        build_alert(
            &rules.rules()[rule_index],
            &views[path_index],
            match_fields(completed_match),
            context,
        )
    })
}

/// Returns alerts for the evictions that made room for `event`.
pub(super) fn eviction_alerts(
    evictions: Vec<Eviction>,
    event: &impl Fields,
    context: &OutputContext,
) -> impl Iterator<Item = Alert> {
    evictions
        .into_iter()
        .map(|eviction| eviction_alert(eviction, event.time(), context))
}

/// Returns the fields that a match adds to its alert: `correlation.*` and each step's stored
/// fields.
fn match_fields(completed_match: Match) -> Vec<(Text, FieldValue)> {
    let Match {
        steps,
        count,
        duration_ns,
        ..
    } = completed_match;
    let summaries = steps.iter().map(|step| {
        let time = jiff::Timestamp::from_nanosecond(step.time.0.into()).unwrap_or_default();
        FieldValue::Text(format!("{time:.3} {}", step.summary).into())
    });

    let mut values = vec![
        (COUNT_FIELD.into(), FieldValue::Unsigned(count as u64)),
        (DURATION_FIELD.into(), FieldValue::Unsigned(duration_ns)),
        (STEPS_FIELD.into(), FieldValue::List(summaries.collect())),
    ];
    values.extend(steps.into_iter().flat_map(|step| step.values));
    values
}

fn eviction_alert(
    Eviction { correlation, owner }: Eviction,
    time: Timestamp,
    context: &OutputContext,
) -> Alert {
    let message = format!(
        "{STATE_FULL}: '{correlation}' is evicting the oldest events from {owner} and may miss \
         matches. Investigate the event flood or increase rules.correlation_memory."
    );
    Alert {
        time,
        rule: STATE_FULL.into(),
        priority: Priority::Error,
        source: "internal".into(),
        hostname: context.hostname.clone(),
        output: format!(
            "{}: {} {message}",
            context.format_timestamp(time),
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
