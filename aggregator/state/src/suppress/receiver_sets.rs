//! Sets of receivers that were notified about a finding. There are many findings but few distinct
//! sets, so each set is stored once.

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use crate::Target;

/// Limit for sets. Their number depends on the routes. Beyond it a finding counts as notified for
/// all receivers.
const RECEIVER_SETS_MAX: usize = 4_096;

/// Index of a set of receivers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReceiverSet(u16);

impl ReceiverSet {
    const ALL: Self = Self(u16::MAX);
}

/// All sets in the order of creation.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct ReceiverSets(Vec<Vec<Text>>);

impl ReceiverSets {
    /// Returns the set of the receivers of `targets`.
    pub(crate) fn of(&mut self, targets: &[Target]) -> ReceiverSet {
        self.find(targets.iter().map(|target| &target.receiver))
    }

    /// Returns the targets whose receivers are not in the set.
    pub(crate) fn missing(&self, set: ReceiverSet, targets: &[Target]) -> Vec<Target> {
        let Some(known) = self.0.get(usize::from(set.0)) else {
            return Vec::new();
        };
        targets
            .iter()
            .filter(|target| !known.contains(&target.receiver))
            .cloned()
            .collect()
    }

    /// Returns the set extended by the receivers of `targets`, none of which is in it.
    pub(crate) fn with(&mut self, set: ReceiverSet, targets: &[Target]) -> ReceiverSet {
        let Some(known) = self.0.get(usize::from(set.0)) else {
            return set;
        };
        let added = targets.iter().map(|target| &target.receiver);
        let receivers: Vec<Text> = known.iter().chain(added).cloned().collect();
        self.find(receivers.iter())
    }

    /// Returns the set without `receiver`.
    pub(crate) fn without(&mut self, set: ReceiverSet, receiver: &Text) -> ReceiverSet {
        let Some(known) = self.0.get(usize::from(set.0)) else {
            return set;
        };
        let receivers: Vec<Text> = known
            .iter()
            .filter(|other| *other != receiver)
            .cloned()
            .collect();
        self.find(receivers.iter())
    }

    /// Returns the index of the set, and adds the set if the limit permits.
    fn find<'a>(&mut self, receivers: impl Iterator<Item = &'a Text> + Clone) -> ReceiverSet {
        let known = self
            .0
            .iter()
            .position(|known| known.iter().eq(receivers.clone()));
        let index = known.unwrap_or(self.0.len());
        if index >= RECEIVER_SETS_MAX {
            return ReceiverSet::ALL;
        }
        if known.is_none() {
            self.0.push(receivers.cloned().collect());
        }
        u16::try_from(index).map_or(ReceiverSet::ALL, ReceiverSet)
    }
}
