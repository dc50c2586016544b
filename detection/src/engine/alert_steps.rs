//! Feeds alerts to the correlations whose steps match alerts instead of events.
//!
//! These steps are evaluated only when an alert is raised, so they don't affect what the kernel
//! captures.

use tiercel_alert::Timestamp;

use crate::correlation::Hit;
use crate::event::EventKind;
use crate::field::{FieldId, FieldRef, Fields, Value};
use crate::rule::{Rule, RuleSet};

/// An event's fields, plus the `alert.*` fields of a rule that alerted on it.
pub(super) struct AlertView<'a, F> {
    pub(super) rule: &'a Rule,
    pub(super) event: &'a F,
}

/// Appends a hit for each step that matches the alert that `alerting_rule` raised on `event`.
pub(super) fn add_alert_hits<F: Fields>(
    rules: &RuleSet,
    alerting_rule: usize,
    event: &F,
    path_index: usize,
    is_uncertain: bool,
    hits: &mut impl Extend<Hit>,
) {
    let rule = &rules.rules()[alerting_rule];
    let alert = AlertView { rule, event };
    let is_incomplete =
        event.value(&FieldRef::plain(FieldId::EvtIsIncomplete)) == Some(Value::Bool(true));

    for &rule_index in &rules.alert_correlations {
        let correlation = &rules.rules()[rule_index];
        for (step, condition) in correlation.alert_steps().iter().enumerate() {
            if correlation.source == rule.source && rules.plan().holds(condition.root, &alert) {
                hits.extend([Hit {
                    rule_index,
                    step,
                    path_index,
                    is_uncertain: is_uncertain || is_incomplete,
                    alerting_rule: Some(alerting_rule),
                }]);
            }
        }
    }
}

impl<F: Fields> Fields for AlertView<'_, F> {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other fields come from the event"
    )]
    fn value(&self, field: &FieldRef) -> Option<Value<'_>> {
        match field.id {
            FieldId::AlertRule => Some(Value::text(&self.rule.name)),
            FieldId::AlertPriority => Some(Value::text(self.rule.priority.name())),
            FieldId::AlertTags => {
                let tags = self.rule.tags.iter().map(|tag| Value::text(tag));
                Some(Value::List(tags.collect()))
            }
            _ => self.event.value(field),
        }
    }

    fn any_value(&self, field: &FieldRef, test: impl FnMut(&Value<'_>) -> bool) -> bool {
        if field.id.describes_alert() {
            self.value(field).as_ref().is_some_and(test)
        } else {
            self.event.any_value(field, test)
        }
    }

    fn kind(&self) -> Option<EventKind> {
        self.event.kind()
    }

    fn time(&self) -> Timestamp {
        self.event.time()
    }
}
