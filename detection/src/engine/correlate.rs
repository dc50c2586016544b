//! Creates the engine's correlator and turns its matches and evictions into alerts.

use smallvec::SmallVec;
use tiercel_alert::{Alert, FieldValue, InternalRule, Priority, Text, Timestamp};

use super::alert::{RuleCounter, build_alert};
use super::alert_steps::{AlertView, add_alert_hits};
use crate::correlation::{
    COUNT_FIELD, Correlator, DURATION_FIELD, Eviction, Hit, Match, STEPS_FIELD, Summary,
};
use crate::field::Fields;
use crate::output_context::OutputContext;
use crate::rule::{Rule, RuleSet};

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

/// Feeds one event's hits to the correlator, and returns the resulting alerts and evictions.
///
/// Correlations of events go first, so that correlations of alerts see their alerts too. Alerts from
/// that second round aren't correlated again.
pub(super) fn correlate_hits<F: Fields>(
    correlator: &mut Correlator,
    hits: &[Hit],
    views: &[F],
    rules: &RuleSet,
    context: &OutputContext,
    counters: &mut [RuleCounter],
) -> (Vec<Alert>, Vec<Eviction>) {
    let (event_hits, mut alert_hits): (SmallVec<[Hit; 8]>, _) = hits
        .iter()
        .copied()
        .partition(|hit| hit.alerting_rule.is_none());

    let (matches, mut evictions) = correlator.correlate(&event_hits, views);
    for completed in &matches {
        let Hit {
            rule_index,
            path_index,
            ..
        } = completed.hit;
        add_alert_hits(
            rules,
            rule_index,
            &views[path_index],
            path_index,
            completed.is_uncertain(),
            &mut alert_hits,
        );
    }
    let mut alerts = Vec::from_iter(match_alerts(matches, views, rules, context, counters));
    if alert_hits.is_empty() {
        return (alerts, evictions);
    }

    // An event can raise several alerts, so point each hit at a view of its own.
    alert_hits.sort_by_key(|hit| (hit.rule_index, hit.step));
    let mut alert_views = Vec::new();
    for (index, hit) in alert_hits.iter_mut().enumerate() {
        alert_views.push(AlertView {
            rule: &rules.rules()[hit.alerting_rule.expect("the hit matched an alert")],
            event: &views[hit.path_index],
        });
        hit.path_index = index;
    }

    let (matches, more_evictions) = correlator.correlate(&alert_hits, &alert_views);
    alerts.extend(match_alerts(
        matches,
        &alert_views,
        rules,
        context,
        counters,
    ));
    evictions.extend(more_evictions);
    (alerts, evictions)
}

/// Builds an alert for each match and updates the rule counters.
fn match_alerts<F: Fields>(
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
        let rule = &rules.rules()[rule_index];
        build_alert(
            rule,
            &views[path_index],
            match_fields(completed_match, rule),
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
fn match_fields(completed_match: Match, rule: &Rule) -> Vec<(Text, FieldValue)> {
    let Match {
        steps,
        count,
        duration_ns,
        ..
    } = completed_match;
    let summaries = steps.iter().map(|step| {
        let time = jiff::Timestamp::from_nanosecond(step.time.0.into()).unwrap_or_default();
        FieldValue::Text(format!("{time:.3} {}", step.summary.text).into())
    });

    let mut values = vec![
        (COUNT_FIELD.into(), FieldValue::Unsigned(count as u64)),
        (DURATION_FIELD.into(), FieldValue::Unsigned(duration_ns)),
        (STEPS_FIELD.into(), FieldValue::List(summaries.collect())),
    ];

    // An escalation has no event of its own, so the cluster describes it by those of its steps.
    if rule
        .correlation
        .as_ref()
        .is_some_and(|correlation| correlation.alert_steps > 0)
    {
        let parts = |part: fn(&Summary) -> &str| {
            let texts = steps
                .iter()
                .map(|step| FieldValue::Text(part(&step.summary).into()));
            FieldValue::List(texts.collect())
        };
        values.push(("correlation.actors".into(), parts(Summary::actor)));
        values.push(("correlation.objects".into(), parts(Summary::object)));
    }
    values.extend(steps.into_iter().flat_map(|step| step.values));
    values
}

fn eviction_alert(
    Eviction { correlation, owner }: Eviction,
    time: Timestamp,
    context: &OutputContext,
) -> Alert {
    let rule = InternalRule::CorrelationStateFull;
    let message = format!(
        "{rule}: '{correlation}' is evicting the oldest events from {owner} and may miss \
         matches. Investigate the event flood or increase rules.correlation_memory."
    );
    Alert {
        time,
        rule: rule.name().into(),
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
