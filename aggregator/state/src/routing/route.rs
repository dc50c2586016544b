//! Inhibition rules and the route tree, which selects an alert's receivers.
//!
//! The member that receives an alert evaluates the routes and inhibition rules and includes the
//! results in its Raft proposal, so the state machine never has to evaluate them.

use std::fmt;
use std::sync::Arc;

use tiercel_alert::{Alert, FieldValue, Text};
use tiercel_detection::search::SearchCondition;
use tiercel_detection::search::matcher::Matcher;

use super::time_interval::TimeInterval;
use crate::alert::{Audience, Grouping, Inhibition, SenderKind, Target};
use crate::keys::{GroupKey, InhibitionKey, hash_strings};
use crate::time::UnixMillis;

/// Maximum length of a label value in a notification. The group key uses the untruncated values.
const LABEL_BYTES_MAX: usize = 256;

/// A route and its child routes.
#[derive(Debug, Clone)]
pub struct Route {
    /// An alert must satisfy all matchers. The root has no matchers, so it matches every alert.
    pub matchers: Vec<Matcher>,
    /// An additional condition that the alert's output fields must satisfy.
    pub condition: Option<Arc<SearchCondition>>,
    /// If not empty, the route is muted outside these intervals.
    pub active_time_intervals: Vec<Arc<TimeInterval>>,
    /// The route is muted in these intervals. A muted route matches as usual, but does not notify
    /// its receiver.
    pub mute_time_intervals: Vec<Arc<TimeInterval>>,
    /// The receiver for alerts that no child matches.
    pub receiver: Text,
    /// How findings are grouped, or `None` to use the receiver's default grouping.
    pub group_by: Option<GroupBy>,
    pub audience: Audience,
    /// See [`Target::wants_changes`].
    pub wants_changes: bool,
    /// `continue`: whether to keep evaluating siblings after this route matches.
    pub continue_matching: bool,
    /// Child routes in evaluation order.
    pub children: Vec<Route>,
}

/// A route's grouping labels and timers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupBy {
    /// `rule`, `priority`, `hostname`, `source`, `tags` or output field names. Findings with equal
    /// values form a group. A missing label is treated as empty.
    pub labels: Vec<Text>,
    /// `group_wait`: delay between the first finding and the first notification.
    pub wait_ms: u64,
    /// `group_interval`: minimum time between notifications.
    pub interval_ms: u64,
    /// `repeat_interval`: time until a finding may be sent again.
    pub repeat_interval_ms: u64,
}

/// The result of routing an alert.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Targets {
    /// The receivers in tree order, without duplicates.
    pub receivers: Vec<Target>,
    /// The time interval that muted the selected routes, if all of them were muted.
    pub muted_by: Option<Text>,
}

/// The result of evaluating one route against an alert.
#[derive(Debug, Clone, PartialEq)]
pub enum RouteResult {
    /// The route selects its receiver.
    Selected(Target),
    /// The route would select its receiver, but this time interval mutes it.
    Muted(Text),
    /// The route matches, but one of its children selects the receiver.
    ChildMatched,
    /// This matcher or condition does not match.
    NotMatched(String),
    /// An earlier sibling without `continue` matched.
    NotReached,
}

impl Route {
    /// Creates a root route without `group_by`. Alerts that no child matches go to `receiver`.
    pub fn root(receiver: Text, children: Vec<Self>) -> Self {
        Self {
            matchers: Vec::new(),
            condition: None,
            active_time_intervals: Vec::new(),
            mute_time_intervals: Vec::new(),
            receiver,
            group_by: None,
            audience: Audience::Integrations,
            wants_changes: false,
            continue_matching: false,
            children,
        }
    }

    /// Returns the receivers to notify about the alert at time `now`.
    pub fn targets(&self, alert: &Alert, now: UnixMillis) -> Targets {
        let mut receivers: Vec<Target> = Vec::new();
        let mut muted_by = None;
        self.select(alert, &mut |route| {
            if let Some(interval) = route.muted_by(now) {
                muted_by.get_or_insert_with(|| interval.clone());
            } else if !receivers
                .iter()
                .any(|target| target.receiver == route.receiver)
            {
                receivers.push(route.target(alert));
            }
        });

        Targets {
            muted_by: muted_by.filter(|_| receivers.is_empty()),
            receivers,
        }
    }

    /// Returns this route and its descendants, each with the conditions on its path from the root.
    /// Children come before their parent, which selects its receiver only if no child matches.
    pub fn flatten(&self) -> Vec<(Vec<String>, &Self)> {
        let path = vec![self.conditions()];
        let descendants = self.children.iter().flat_map(Self::flatten);
        let mut routes: Vec<_> = descendants
            .map(|(rest, route)| ([&*path, &*rest].concat(), route))
            .collect();
        routes.push((path, self));
        routes
    }

    /// Visits the routes that select a receiver. Returns whether this route matched.
    pub fn select<'a>(&'a self, alert: &Alert, visit: &mut impl FnMut(&'a Self)) -> bool {
        if self.mismatch(alert).is_some() {
            return false;
        }

        let mut has_matching_child = false;
        for child in &self.children {
            if child.select(alert, visit) {
                has_matching_child = true;
                if !child.continue_matching {
                    break;
                }
            }
        }
        if !has_matching_child {
            visit(self);
        }
        true
    }

    /// Returns one entry per route, in tree order: the conditions on the route's path from the
    /// root, its receiver, and its result for the alert. Children of non-matching routes are
    /// omitted.
    pub fn explain(&self, alert: &Alert, now: UnixMillis) -> Vec<(Vec<String>, Text, RouteResult)> {
        let mut results = Vec::new();
        self.explain_subtree(alert, now, &[], &mut results);
        results
    }

    /// Appends the results for this route and its descendants. Returns whether this route matches.
    fn explain_subtree(
        &self,
        alert: &Alert,
        now: UnixMillis,
        parents: &[String],
        results: &mut Vec<(Vec<String>, Text, RouteResult)>,
    ) -> bool {
        let path = [parents, &[self.conditions()]].concat();

        // Record a matching route as `ChildMatched` for now, and fix it up if no child matches.
        let own_index = results.len();
        let mismatch = self
            .mismatch(alert)
            .map(|condition| RouteResult::NotMatched(condition.to_string()));
        let is_match = mismatch.is_none();
        results.push((
            path.clone(),
            self.receiver.clone(),
            mismatch.unwrap_or(RouteResult::ChildMatched),
        ));
        if !is_match {
            return false;
        }

        let mut has_matching_child = false;
        let mut skip_remaining = false;
        for child in &self.children {
            if skip_remaining {
                let path = [&*path, &[child.conditions()]].concat();
                results.push((path, child.receiver.clone(), RouteResult::NotReached));
            } else if child.explain_subtree(alert, now, &path, results) {
                has_matching_child = true;
                skip_remaining = !child.continue_matching;
            }
        }

        // Without a matching child, the route itself selects the receiver.
        if !has_matching_child {
            let (_, _, result) = &mut results[own_index];
            *result = match self.muted_by(now) {
                Some(interval) => RouteResult::Muted(interval.clone()),
                None => RouteResult::Selected(self.target(alert)),
            };
        }
        true
    }

    /// Returns the first matcher or condition that doesn't match.
    fn mismatch(&self, alert: &Alert) -> Option<&dyn fmt::Display> {
        if let Some(matcher) = self.matchers.iter().find(|matcher| !matcher.matches(alert)) {
            return Some(matcher);
        }
        match self.condition.as_deref() {
            Some(condition) if !condition.matches_alert(alert) => Some(condition),
            Some(_) | None => None,
        }
    }

    /// Returns the name of the interval that mutes the route at `now`. This is a mute interval that
    /// contains `now` or, if `now` is outside all of the route's active intervals, the first active
    /// interval.
    fn muted_by(&self, now: UnixMillis) -> Option<&Text> {
        let mute = self
            .mute_time_intervals
            .iter()
            .find(|interval| interval.contains(now));
        let is_active = self
            .active_time_intervals
            .iter()
            .any(|interval| interval.contains(now));
        let inactive = self.active_time_intervals.first().filter(|_| !is_active);
        mute.or(inactive).map(|interval| &interval.name)
    }

    fn target(&self, alert: &Alert) -> Target {
        let group = self
            .group_by
            .as_ref()
            .map(|group_by| Arc::new(self.grouping(group_by, alert)));

        Target {
            receiver: self.receiver.clone(),
            audience: self.audience,
            wants_changes: self.wants_changes,
            group,
        }
    }

    /// Returns the alert's group, keyed by the receiver, conditions and label values.
    fn grouping(&self, group_by: &GroupBy, alert: &Alert) -> Grouping {
        let labels: Vec<(Text, Text)> = group_by
            .labels
            .iter()
            .map(|name| (name.clone(), label_value(alert, name)))
            .collect();

        let conditions = self.conditions();
        let key_parts = labels
            .iter()
            .flat_map(|(name, value)| [name, value])
            .map(AsRef::as_ref);
        let key = GroupKey(hash_strings(
            0,
            [&*self.receiver, &conditions].into_iter().chain(key_parts),
        ));

        let truncate = |text: Text| tiercel_alert::truncate(&text, LABEL_BYTES_MAX).into();
        Grouping {
            key,
            labels: labels
                .into_iter()
                .map(|(name, value)| (name, truncate(value)))
                .collect(),
            wait_ms: group_by.wait_ms,
            interval_ms: group_by.interval_ms,
            repeat_interval_ms: group_by.repeat_interval_ms,
        }
    }

    fn conditions(&self) -> String {
        let matchers = self.matchers.iter().map(ToString::to_string);
        matchers
            .chain(self.condition.iter().map(ToString::to_string))
            .collect::<Vec<_>>()
            .join(", ")
    }
}

/// An entry in `inhibit_rules`. While an alert that matches `source` is active, alerts that match
/// `target` are suppressed.
#[derive(Debug, Clone)]
pub struct InhibitRule {
    pub source: Vec<Matcher>,
    pub target: Vec<Matcher>,
    /// Labels that must be equal in the source and target alerts.
    pub equal: Vec<Text>,
    /// Whether a label missing from both alerts counts as equal, as in Alertmanager.
    pub equal_if_missing: bool,
    /// How long a source alert is active.
    pub for_ms: u64,
}

impl InhibitRule {
    /// Evaluates the rule. Returns `None` if the alert is neither a source nor a target, or if it's
    /// missing an `equal` label and `equal_if_missing` is false.
    ///
    /// The inhibition key includes the sender kind, so that an untrusted alert posted to the HTTP
    /// input can't inhibit an agent's alert.
    pub fn evaluate(&self, alert: &Alert, sender: SenderKind) -> Option<Inhibition> {
        let matches = |matchers: &[Matcher]| matchers.iter().all(|matcher| matcher.matches(alert));
        let is_source = matches(&self.source);
        let is_target = matches(&self.target);
        if !is_source && !is_target {
            return None;
        }

        let conditions = self
            .source
            .iter()
            .chain(&self.target)
            .map(ToString::to_string);

        let values: Vec<String> = self
            .equal
            .iter()
            .map(|name| label_value(alert, name).to_string())
            .collect();
        if !self.equal_if_missing && values.iter().any(String::is_empty) {
            return None;
        }

        let key_parts: Vec<String> = conditions.chain(values).collect();
        let key = InhibitionKey(hash_strings(
            0,
            [sender.name()]
                .into_iter()
                .chain(key_parts.iter().map(String::as_str)),
        ));
        Some(Inhibition {
            key,
            source_for_ms: is_source.then_some(self.for_ms),
            is_target,
        })
    }
}

/// Returns a label's value, or an empty string if it is missing. Some Falco versions send `<NA>`
/// for a missing field.
fn label_value(alert: &Alert, name: &str) -> Text {
    match name {
        "rule" => alert.rule.clone(),
        "priority" => alert.priority.name().into(),
        "hostname" => alert.hostname.clone(),
        "source" => alert.source.clone(),
        "tags" => alert.tags.join(", ").into(),
        field => match alert.field(field) {
            None | Some(FieldValue::Missing) => "".into(),
            Some(FieldValue::Text(text)) if &**text == "<NA>" => "".into(),
            Some(FieldValue::Text(text)) => text.clone(),
            Some(value) => value.to_string().into(),
        },
    }
}

#[cfg(test)]
mod tests {
    use tiercel_alert::{Priority, Timestamp};

    use super::*;
    use crate::Period;

    const NOW: UnixMillis = UnixMillis(0);

    fn route(
        matchers: &[&str],
        receiver: &str,
        continue_matching: bool,
        children: Vec<Route>,
    ) -> Route {
        let matchers = matchers
            .iter()
            .map(|text| Matcher::parse(text).unwrap())
            .collect();
        Route {
            matchers,
            continue_matching,
            ..Route::root(receiver.into(), children)
        }
    }

    fn alert(rule: &str, priority: Priority, hostname: &str) -> Alert {
        Alert {
            time: Timestamp(0),
            rule: rule.into(),
            priority,
            source: "syscall".into(),
            hostname: hostname.into(),
            output: rule.into(),
            fields: Vec::new(),
            tags: [].into_iter().collect(),
            processes: Vec::new(),
        }
    }

    #[track_caller]
    fn check(rule: &str, priority: Priority, hostname: &str, expected: &[&str]) {
        let database = route(&["hostname =~ \"db-.*\""], "databases", false, Vec::new());
        let root = Route::root(
            "default".into(),
            vec![
                route(&[], "audit", true, Vec::new()),
                route(&["priority <= critical"], "pager", false, vec![database]),
                route(&["rule = Noise"], "pager", false, Vec::new()),
                route(&["rule = Noise"], "never evaluated", false, Vec::new()),
            ],
        );
        let targets = root
            .targets(&alert(rule, priority, hostname), NOW)
            .receivers;
        assert_eq!(
            targets
                .iter()
                .map(|target| &*target.receiver)
                .collect::<Vec<_>>(),
            expected
        );
    }

    #[test]
    fn first_matching_route_wins_unless_it_continues() {
        check("Shell", Priority::Critical, "web-1", &["audit", "pager"]);
        check("Noise", Priority::Notice, "web-1", &["audit", "pager"]);
        check("Other", Priority::Notice, "web-1", &["audit"]);
    }

    #[test]
    fn child_route_overrides_its_parent() {
        check("Shell", Priority::Alert, "db-7", &["audit", "databases"]);
    }

    #[test]
    fn root_receives_alerts_without_matching_route() {
        let root = Route::root(
            "default".into(),
            vec![route(&["rule = X"], "x", true, Vec::new())],
        );
        assert_eq!(
            root.targets(&alert("Y", Priority::Debug, "h"), NOW)
                .receivers,
            [Target::ungrouped("default")]
        );
    }

    #[test]
    fn receiver_selected_twice_is_notified_once() {
        let both = vec![
            route(&[], "audit", true, Vec::new()),
            route(&[], "audit", true, Vec::new()),
        ];
        let root = Route::root("default".into(), both);
        assert_eq!(
            root.targets(&alert("Y", Priority::Debug, "h"), NOW)
                .receivers,
            [Target::ungrouped("audit")]
        );
    }

    #[test]
    fn findings_with_equal_labels_share_a_group() {
        let labels = vec!["rule".into(), "fd.name".into()];
        let group_by = Some(GroupBy {
            labels,
            wait_ms: 0,
            interval_ms: 1,
            repeat_interval_ms: 2,
        });
        let root = Route {
            group_by,
            ..Route::root("default".into(), Vec::new())
        };
        let group = |rule, hostname| {
            root.targets(&alert(rule, Priority::Error, hostname), NOW)
                .receivers
                .remove(0)
                .group
                .unwrap()
        };

        // The route groups by rule but not by host. A missing field becomes an empty label.
        assert_eq!(group("A", "web-1"), group("A", "web-2"));
        assert_ne!(group("A", "web-1").key, group("B", "web-1").key);
        assert_eq!(
            group("A", "h").labels,
            [("rule".into(), "A".into()), ("fd.name".into(), "".into())]
        );
    }

    /// `chat` matches but is muted by the `night` interval. `shells` requires a field that the
    /// alert doesn't have. `pager` matches and its child doesn't, so `pager` is selected and
    /// evaluation stops.
    #[test]
    fn explanation_has_a_reason_for_each_route() {
        let condition = SearchCondition::parse("proc.name = sh").unwrap();
        let night = Arc::new(TimeInterval {
            name: "night".into(),
            periods: vec![Period::always()],
        });
        let never = Arc::new(TimeInterval {
            name: "never".into(),
            periods: Vec::new(),
        });

        let database = route(&["hostname =~ db.*"], "databases", false, Vec::new());
        let root = Route::root(
            "default".into(),
            vec![
                Route {
                    mute_time_intervals: vec![never.clone(), night],
                    ..route(&[], "chat", true, Vec::new())
                },
                Route {
                    condition: Some(Arc::new(condition)),
                    ..route(&["rule = A"], "shells", false, Vec::new())
                },
                route(
                    &["rule = A", "priority <= error"],
                    "pager",
                    false,
                    vec![database],
                ),
                route(&[], "rest", false, Vec::new()),
            ],
        );

        let alert = alert("A", Priority::Error, "web");
        let results = root.explain(&alert, NOW);
        let results: Vec<_> = results
            .iter()
            .map(|(path, receiver, result)| format!("{receiver} {path:?} {result:?}"))
            .collect();
        expect_test::expect![[r#"
            default [""] ChildMatched
            chat ["", ""] Muted("night")
            shells ["", "rule = A, proc.name = sh"] NotMatched("proc.name = sh")
            pager ["", "rule = A, priority <= error"] Selected(Target { receiver: "pager", audience: Integrations, wants_changes: false, group: None })
            databases ["", "rule = A, priority <= error", "hostname =~ db.*"] NotMatched("hostname =~ db.*")
            rest ["", ""] NotReached"#]].assert_eq(&results.join("\n"));

        // `flatten` lists children before their parent. The number is the path length.
        let routes: Vec<_> = root
            .flatten()
            .into_iter()
            .map(|(path, route)| format!("{} {}", route.receiver, path.len()))
            .collect();
        assert_eq!(
            routes,
            [
                "chat 2",
                "shells 2",
                "databases 3",
                "pager 2",
                "rest 2",
                "default 1"
            ]
        );

        // Routing agrees with the explanation: only the pager is selected.
        assert_eq!(
            root.targets(&alert, NOW),
            Targets {
                receivers: vec![Target::ungrouped("pager")],
                muted_by: None
            }
        );

        // A route is also muted outside its active time intervals.
        let inactive = Route {
            active_time_intervals: vec![never],
            ..root
        };
        let inactive = Route {
            children: Vec::new(),
            ..inactive
        };
        assert_eq!(
            inactive.targets(&alert, NOW),
            Targets {
                receivers: Vec::new(),
                muted_by: Some("never".into())
            }
        );
    }

    #[test]
    fn inhibition_needs_equal_labels() {
        let matchers = |text: &str| vec![Matcher::parse(text).unwrap()];
        let rule = InhibitRule {
            source: matchers("rule = A"),
            target: matchers("rule =~ [AB]"),
            equal: vec!["hostname".into()],
            equal_if_missing: false,
            for_ms: 5,
        };
        let evaluate_from = |sender, rule_name, hostname| {
            rule.evaluate(&alert(rule_name, Priority::Error, hostname), sender)
        };
        let evaluate = |rule_name, hostname| evaluate_from(SenderKind::Agent, rule_name, hostname);
        let (source, target) = (evaluate("A", "h").unwrap(), evaluate("B", "h").unwrap());
        assert_eq!((source.source_for_ms, source.is_target), (Some(5), true));
        assert_eq!(
            (target.source_for_ms, target.is_target, target.key),
            (None, true, source.key)
        );
        assert_ne!(evaluate("B", "other").unwrap().key, source.key);
        assert_ne!(
            evaluate_from(SenderKind::HttpInput, "A", "h").unwrap().key,
            target.key
        );
        assert_eq!(evaluate("C", "h"), None);
    }

    #[test]
    fn missing_labels_are_equal_only_if_configured() {
        let matchers = |text: &str| vec![Matcher::parse(text).unwrap()];

        // Every way that a label can be missing.
        let missing = [
            None,
            Some(FieldValue::Missing),
            Some(FieldValue::Text("".into())),
            Some(FieldValue::Text("<NA>".into())),
        ];
        for label in ["k8s.pod.name", "container.id", "tags", "hostname"] {
            for value in &missing {
                let fields = value
                    .iter()
                    .map(|value| (label.into(), value.clone()))
                    .collect();
                let unlabeled = Alert {
                    fields,
                    ..alert("A", Priority::Error, "")
                };

                // The alert matches both sides of the rule, so only the missing label matters.
                let evaluate = |equal_if_missing| {
                    let (source, target) = (matchers("rule = A"), matchers("priority <= error"));
                    let equal = vec!["rule".into(), label.into()];
                    InhibitRule {
                        source,
                        target,
                        equal,
                        equal_if_missing,
                        for_ms: 5,
                    }
                    .evaluate(&unlabeled, SenderKind::Agent)
                };
                assert_eq!(evaluate(false), None, "{label} {value:?}");
                assert!(evaluate(true).is_some(), "{label} {value:?}");
            }
        }
    }
}
