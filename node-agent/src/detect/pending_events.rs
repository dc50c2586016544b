//! Delays events of new containers until their metadata is available, so that alerts contain the
//! image and the pod. Events of the host are delayed in the same way while the name of their user
//! is looked up.
//!
//! Overflow policy: if too many events are delayed, the oldest is evaluated without metadata. No
//! event is dropped.

use std::collections::VecDeque;

use tiercel_alert::Text;
use tiercel_detection::event::Event;

/// The limit for the delayed events of all containers together. A container with 50,000 events per
/// second reaches it in a moment; the oldest events are then evaluated without metadata.
const EVENTS_MAX: usize = 8_192;

/// Stands for the host among the IDs of containers.
pub(super) const HOST: &str = "";

/// Counters of delayed events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PendingCounts {
    /// Events that were delayed.
    pub delayed: u64,
    /// Events that were evaluated without metadata.
    pub without_metadata: u64,
    /// Events that are delayed now.
    pub pending: u64,
}

/// The delayed events, oldest first.
#[derive(Debug, Default)]
pub(super) struct PendingEvents {
    events: VecDeque<Event>,
    /// The containers without metadata, each with the number of ticks for which its events may
    /// still be delayed.
    containers: Vec<(Text, u32)>,
    ticks_max: u32,
    counts: PendingCounts,
}

impl PendingEvents {
    /// Delays events for at most `ticks_max` ticks; 0 disables the delay.
    pub(super) fn new(ticks_max: u32) -> Self {
        Self {
            ticks_max,
            ..Self::default()
        }
    }

    /// Delays an event whose metadata is pending. Returns the event if it must not be delayed.
    pub(super) fn delay(&mut self, event: Event) -> Option<Event> {
        if self.ticks_max == 0 {
            return Some(event);
        }

        let container = self
            .containers
            .iter()
            .find(|(id, _)| **id == *place(&event));
        match container {
            Some((_, 0)) => {
                self.counts.without_metadata += 1;
                return Some(event);
            }
            Some(_) => {}
            None => self.containers.push((place(&event).into(), self.ticks_max)),
        }

        self.counts.delayed += 1;
        self.events.push_back(event);
        None
    }

    /// Returns the events that are not delayed any longer, in their order. `lacks_metadata` returns
    /// whether the metadata of an event is still missing.
    pub(super) fn ready(&mut self, lacks_metadata: impl Fn(&Event) -> bool) -> Vec<Event> {
        if self.events.is_empty() {
            return Vec::new();
        }

        let mut ready = Vec::new();
        let mut excess = self.events.len().saturating_sub(EVENTS_MAX);
        for event in std::mem::take(&mut self.events) {
            let lacks_metadata = lacks_metadata(&event);
            if lacks_metadata && excess == 0 && self.has_time_left(&event) {
                self.events.push_back(event);
                continue;
            }
            excess = excess.saturating_sub(1);
            self.counts.without_metadata += u64::from(lacks_metadata);
            ready.push(event);
        }
        ready
    }

    fn has_time_left(&self, event: &Event) -> bool {
        self.containers
            .iter()
            .any(|(id, ticks)| **id == *place(event) && *ticks > 0)
    }

    /// Advances the time by one tick, and removes the containers that have metadata now.
    pub(super) fn tick(&mut self, lacks_metadata: impl Fn(&Text) -> bool) {
        self.containers.retain_mut(|(id, ticks)| {
            *ticks = ticks.saturating_sub(1);
            lacks_metadata(id)
        });
    }

    /// Returns the number of the oldest delayed event.
    pub(super) fn oldest(&self) -> Option<u64> {
        self.events.front().map(|event| event.number)
    }

    /// Returns all delayed events, because the agent stops.
    pub(super) fn drain(&mut self) -> Vec<Event> {
        self.counts.without_metadata += self.events.len() as u64;
        std::mem::take(&mut self.events).into()
    }

    /// Returns the counters.
    pub(super) fn counts(&self) -> PendingCounts {
        PendingCounts {
            pending: self.events.len() as u64,
            ..self.counts
        }
    }
}

/// Returns the ID of the event's container, or [`HOST`].
fn place(event: &Event) -> &str {
    event
        .process
        .container
        .as_ref()
        .map_or(HOST, |container| &container.full_id)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tiercel_alert::Timestamp;
    use tiercel_detection::event::{
        Container, EventContext, Parameters, Process, SyscallInterface, Trust, kinds,
    };

    use super::*;

    /// Returns an arbitrary event with this number, from a process in the container `id`.
    fn event(number: u64, id: &str) -> Event {
        let container = Some(Arc::new(Container {
            full_id: id.into(),
            ..Container::default()
        }));
        let process = Arc::new(Process {
            container,
            ..Process::default()
        });
        Event {
            number,
            time: Timestamp(0),
            cpu: 0,
            kind: kinds::OPENAT,
            via: SyscallInterface::Syscall,
            trust: Trust::Kernel,
            thread_id: 1,
            virtual_thread_id: 1,
            process,
            lineage: Arc::from([]),
            result: None,
            parameters: Parameters::new(),
            fd: None,
            context: EventContext::default(),
            dns: None,
            path_aliases: Vec::new(),
            details: None,
        }
    }

    fn numbers(events: &[Event]) -> Vec<u64> {
        events.iter().map(|event| event.number).collect()
    }

    fn is(event: &Event, id: &str) -> bool {
        event
            .process
            .container
            .as_ref()
            .is_some_and(|container| &*container.full_id == id)
    }

    #[test]
    fn events_are_delayed_until_metadata_arrives_and_keep_their_order() {
        let mut pending = PendingEvents::new(3);
        for (number, id) in [(1, "a"), (2, "b"), (3, "a")] {
            assert!(pending.delay(event(number, id)).is_none());
        }
        assert!(pending.ready(|_| true).is_empty());
        assert_eq!(numbers(&pending.ready(|event| is(event, "b"))), [1, 3]);
        assert_eq!(
            pending.counts(),
            PendingCounts {
                delayed: 3,
                without_metadata: 0,
                pending: 1
            }
        );
    }

    #[test]
    fn delay_is_limited_once_per_container() {
        let mut pending = PendingEvents::new(2);
        assert!(pending.delay(event(1, "a")).is_none());
        pending.tick(|_| true);
        assert!(pending.ready(|_| true).is_empty());
        pending.tick(|_| true);
        assert_eq!(numbers(&pending.ready(|_| true)), [1]);
        assert_eq!(pending.delay(event(2, "a")).unwrap().number, 2);
        assert_eq!(
            pending.counts(),
            PendingCounts {
                delayed: 1,
                without_metadata: 2,
                pending: 0
            }
        );
    }

    #[test]
    fn oldest_events_are_released_above_the_limit() {
        let mut pending = PendingEvents::new(1);
        for number in 0..EVENTS_MAX as u64 + 2 {
            assert!(pending.delay(event(number, "a")).is_none());
        }
        assert_eq!(numbers(&pending.ready(|_| true)), [0, 1]);
        assert_eq!(pending.drain().len(), EVENTS_MAX);
    }

    #[test]
    fn events_of_the_host_are_delayed_for_a_limited_time() {
        let on_host = || Event {
            process: Arc::new(Process::default()),
            ..event(1, "a")
        };
        assert!(PendingEvents::new(0).delay(on_host()).is_some());
        let mut pending = PendingEvents::new(1);
        assert!(pending.delay(on_host()).is_none());
        pending.tick(|id| **id == *HOST);
        assert_eq!(numbers(&pending.ready(|_| true)), [1]);
        assert!(pending.delay(on_host()).is_some());
    }
}
