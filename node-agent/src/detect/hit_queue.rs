//! Restores the order of events for correlations: events that wait for metadata are evaluated after
//! later ones.
//!
//! Overflow policy: if the queue is full, its oldest event is correlated although earlier events
//! are still delayed. No event is dropped.

use std::collections::VecDeque;

use smallvec::SmallVec;
use tiercel_detection::Event;
use tiercel_detection::correlation::Hit;

/// The limit of the queue: as many events as can wait for metadata.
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

    /// Removes and returns the oldest event, unless an earlier event is still delayed. `delayed` is
    /// the number of the oldest delayed event.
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
