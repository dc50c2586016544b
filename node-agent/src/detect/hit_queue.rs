//! Puts events that matched a step of a correlation rule (*hits*) back in their original order.
//! Events that wait for metadata are evaluated late, but correlation rules depend on event order.
//!
//! Overflow policy: if the queue is full, its oldest event is correlated even though earlier events
//! are still delayed. No events are dropped.

use std::collections::VecDeque;

use smallvec::SmallVec;
use tiercel_detection::Event;
use tiercel_detection::correlation::Hit;

/// Queue capacity. Matches the number of events that can wait for metadata.
const EVENTS_MAX: usize = 8_192;

/// An event and the correlation steps that it matched.
pub(super) type MatchedEvent = (Event, SmallVec<[Hit; 2]>);

#[derive(Debug, Default)]
pub(super) struct HitQueue {
    /// Sorted by event number.
    events: VecDeque<MatchedEvent>,
    /// Number of events released ahead of a delayed event because the queue was full.
    pub(super) out_of_order: u64,
}

impl HitQueue {
    pub(super) fn add(&mut self, matched: MatchedEvent) {
        let position = self
            .events
            .partition_point(|(event, _)| event.number <= matched.0.number);
        self.events.insert(position, matched);
    }

    /// Removes and returns the oldest event. Returns `None` if an earlier event is still delayed,
    /// unless the queue is over capacity.
    pub(super) fn pop_ready(&mut self, oldest_delayed: Option<u64>) -> Option<MatchedEvent> {
        let (oldest, _) = self.events.front()?;
        if oldest_delayed.is_some_and(|delayed| delayed < oldest.number) {
            if self.events.len() <= EVENTS_MAX {
                return None;
            }
            self.out_of_order += 1;
        }
        self.events.pop_front()
    }
}
