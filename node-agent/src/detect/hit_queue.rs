//! Restores the order of events for correlations: events that wait for metadata are evaluated after later ones.
//!
//! Overflow policy: the oldest event is correlated without the earlier ones that are still delayed. None is dropped.

use std::collections::VecDeque;

use smallvec::SmallVec;
use tiercel_detection::Event;
use tiercel_detection::correlation::Hit;

/// As many as can be delayed.
const EVENTS_MAX: usize = 8_192;

/// An event that has matched steps of correlations.
pub(super) type Matched = (Event, SmallVec<[Hit; 2]>);

#[derive(Debug, Default)]
pub(super) struct HitQueue {
    /// Sorted by the number of the event.
    events: VecDeque<Matched>,
    /// Events that have overtaken a delayed one, because the queue was full.
    pub(super) unordered: u64,
}

impl HitQueue {
    pub(super) fn add(&mut self, matched: Matched) {
        let position = self
            .events
            .partition_point(|(event, _)| event.number <= matched.0.number);
        self.events.insert(position, matched);
    }

    /// Returns the oldest event, unless it has to wait for the oldest delayed one, whose number is given.
    pub(super) fn next(&mut self, delayed: Option<u64>) -> Option<Matched> {
        let (oldest, _) = self.events.front()?;
        if delayed.is_some_and(|delayed| delayed < oldest.number) {
            if self.events.len() <= EVENTS_MAX {
                return None;
            }
            self.unordered += 1;
        }
        self.events.pop_front()
    }
}
