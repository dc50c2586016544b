//! Finds routes and receivers that no alert can reach.
//!
//! The analysis compares matchers and never evaluates conditions, so it misses some unreachable
//! routes. Whatever it reports is certain.

use std::collections::{BTreeMap, BTreeSet};

use tiercel_alert::{Priority, Text};
use tiercel_detection::search::matcher::Matcher;
use tiercel_state::Route;

/// The parts of a route tree that alerts can and can't reach.
#[derive(Debug, Default)]
pub(crate) struct Reachability {
    /// The receivers that may get alerts.
    pub(crate) receivers: BTreeSet<Text>,
    /// The routes that make later siblings unreachable, by key, with those siblings' receivers.
    pub(crate) blocking_routes: BTreeMap<String, Vec<Text>>,
}

impl Reachability {
    pub(crate) fn of(root: &Route) -> Self {
        let mut reachability = Self::default();
        reachability.visit(root, "route", &[]);
        reachability
    }

    fn visit(&mut self, route: &Route, key: &str, ancestors: &[&Route]) {
        let path = [ancestors, &[route]].concat();
        let child_key = |index: usize| format!("{key}.routes[{index}]");
        let children = || route.children.iter().enumerate();

        for (index, child) in children() {
            let earlier = children().take(index);
            let stopping = earlier.filter(|(_, sibling)| !sibling.continue_matching);
            match find_last_needed(stopping, &[&*path, &[child]].concat()) {
                Some(blocker) => {
                    let blocked = self.blocking_routes.entry(child_key(blocker)).or_default();
                    blocked.push(child.receiver.clone());
                }
                None => self.visit(child, &child_key(index), &path),
            }
        }

        // A matching child takes an alert away from its parent, even with `continue`.
        if find_last_needed(children(), &path).is_none() {
            self.receivers.insert(route.receiver.clone());
        }
    }
}

/// If `candidates` together match every alert that all routes on `path` match, returns the index of
/// the last candidate that is needed for that.
fn find_last_needed<'a>(
    candidates: impl Iterator<Item = (usize, &'a Route)>,
    path: &[&Route],
) -> Option<usize> {
    let mut unmatched = Priority::ALL.to_vec();
    unmatched.retain(|priority| path.iter().all(|route| accepts(route, *priority)));

    for (index, candidate) in candidates {
        if is_implied_apart_from_priority(candidate, path) {
            unmatched.retain(|priority| !accepts(candidate, *priority));
            if unmatched.is_empty() {
                return Some(index);
            }
        }
    }
    None
}

fn accepts(route: &Route, priority: Priority) -> bool {
    let mut matchers = route.matchers.iter().filter(|matcher| is_priority(matcher));
    matchers.all(|matcher| matcher.accepts(priority.name()))
}

fn is_implied_apart_from_priority(candidate: &Route, path: &[&Route]) -> bool {
    let is_implied = |matcher: &Matcher| {
        let mut known = path.iter().flat_map(|route| &route.matchers);
        is_priority(matcher) || known.any(|known| implies(known, matcher))
    };
    let condition = |route: &Route| route.condition.as_deref().map(ToString::to_string);
    let has_same_condition = |route: &&Route| condition(route) == condition(candidate);

    candidate.matchers.iter().all(is_implied)
        && (candidate.condition.is_none() || path.iter().any(has_same_condition))
}

/// Returns whether every alert that matches `known` also matches `other`.
fn implies(known: &Matcher, other: &Matcher) -> bool {
    let (key, operator, value) = known.parts();
    let (other_key, ..) = other.parts();
    // An alert can have more tags than the one that `known` names.
    let is_only_value = operator == "=" && key != "tags";

    known.parts() == other.parts() || (is_only_value && key == other_key && other.accepts(value))
}

fn is_priority(matcher: &Matcher) -> bool {
    matches!(matcher.parts(), ("priority", ..))
}
