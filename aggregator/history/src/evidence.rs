//! Decides which [evidence](crate::holds) is protected from eviction when the history is full.
//!
//! Part of the history is reserved for evidence. If there is more evidence than that, the reserve
//! is split fairly at each of several [levels](LEVELS), so that a flood only uses up its own quota.
//! Evidence that doesn't fit is evicted like any other alert.

use std::collections::BTreeMap;

use tiercel_proto::AlertId;
use tiercel_state::Sender;

use crate::block::AlertMetadata;
use crate::holds::{HoldReason, Holds};
use crate::quotas::{Usage, fair_quota, priority_class};

/// The reserve is the history's size divided by this value.
const RESERVE_DIVISOR: u64 = 2;
/// One sender's limit is the history's size divided by this value, even if the rest of the reserve
/// is unused. Unused space holds other senders' alerts.
const SENDER_DIVISOR: u64 = 4;

/// Alerts that share a quota. The fields are in the order of [`LEVELS`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    sender: Sender,
    reason: HoldReason,
    incident: AlertId,
    priority_class: usize,
}

/// Returns whether two groups share a quota at one level.
type Level = fn(&Group, &Group) -> bool;

/// The levels at which the reserve is split, outermost first.
const LEVELS: [Level; 5] = [
    // An HTTP input client can use any number of addresses.
    |left, right| left.sender.kind == right.sender.kind,
    |left, right| left.sender == right.sender,
    // A sender can open any number of incidents, but it can't triage them.
    |left, right| left.reason == right.reason,
    |left, right| left.incident == right.incident,
    |left, right| left.priority_class == right.priority_class,
];

impl Group {
    fn for_alert(alert: &AlertMetadata, holds: &Holds) -> Option<Self> {
        Some(Self {
            reason: holds.reason(alert)?,
            incident: alert.incident?,
            sender: alert.sender.clone(),
            priority_class: priority_class(alert),
        })
    }
}

/// Bytes of evidence per group.
#[derive(Debug, Default)]
pub(crate) struct Evidence(BTreeMap<Group, u64>);

impl Evidence {
    /// Adds an alert's size. Returns `false` if the alert isn't evidence.
    pub(crate) fn add(&mut self, alert: &AlertMetadata, holds: &Holds) -> bool {
        let Some(group) = Group::for_alert(alert, holds) else {
            return false;
        };
        *self.0.entry(group).or_default() += alert.size;
        true
    }

    /// Subtracts an alert's size. Returns `false` if its group has fewer bytes than that.
    pub(crate) fn subtract(&mut self, alert: &AlertMetadata, holds: &Holds) -> bool {
        let bytes = Group::for_alert(alert, holds).and_then(|group| self.0.get_mut(&group));
        let Some(bytes) = bytes.filter(|bytes| **bytes >= alert.size) else {
            return false;
        };
        *bytes -= alert.size;
        true
    }

    pub(crate) fn total(&self) -> u64 {
        self.0.values().sum()
    }

    /// Returns `usage` without this evidence.
    pub(crate) fn exclude_from(&self, usage: &Usage) -> Usage {
        let mut rest = usage.clone();
        for (group, bytes) in &self.0 {
            rest.release(&group.sender, group.priority_class, *bytes);
        }
        rest
    }
}

/// Returns how much evidence to protect in each part of a history that can hold `bytes_max`.
/// `parts` holds each part's evidence, oldest first.
///
/// A group that is over its quota keeps its oldest alerts, which show how the incident began.
pub(crate) fn protected(parts: &[&Evidence], bytes_max: u64) -> Vec<Evidence> {
    let mut remaining = quotas(parts, bytes_max);
    let mut protected = Vec::with_capacity(parts.len());
    for part in parts {
        let taken = part.0.iter().filter_map(|(group, bytes)| {
            let remaining = remaining.get_mut(group)?;
            let taken = (*bytes).min(*remaining);
            *remaining -= taken;
            (taken > 0).then(|| (group.clone(), taken))
        });
        protected.push(Evidence(taken.collect()));
    }
    protected
}

fn quotas<'a>(parts: &[&'a Evidence], bytes_max: u64) -> BTreeMap<&'a Group, u64> {
    let mut totals: BTreeMap<&Group, u64> = BTreeMap::new();
    for (group, bytes) in parts.iter().flat_map(|part| &part.0) {
        *totals.entry(group).or_default() += bytes;
    }

    let mut groups = Vec::from_iter(totals);
    for sender in groups.chunk_by_mut(|(left, _), (right, _)| left.sender == right.sender) {
        shrink_to_fit(sender, bytes_max / SENDER_DIVISOR, &LEVELS);
    }
    shrink_to_fit(&mut groups, bytes_max / RESERVE_DIVISOR, &LEVELS);
    groups.into_iter().collect()
}

/// Reduces the sorted groups' sizes to a total of `bytes_max`, with max-min fairness at each level.
fn shrink_to_fit(groups: &mut [(&Group, u64)], bytes_max: u64, levels: &[Level]) {
    let Some((share_quota, inner_levels)) = levels.split_first() else {
        for (_, bytes) in groups {
            *bytes = bytes_max.min(*bytes);
        }
        return;
    };

    let branches =
        Vec::from_iter(groups.chunk_by_mut(|(left, _), (right, _)| share_quota(left, right)));
    let sizes: Vec<u64> = branches
        .iter()
        .map(|branch| branch.iter().map(|(_, bytes)| bytes).sum())
        .collect();
    let quota = fair_quota(sizes.clone(), bytes_max);

    for (branch, size) in branches.into_iter().zip(sizes) {
        if size > quota {
            shrink_to_fit(branch, quota, inner_levels);
        }
    }
}
