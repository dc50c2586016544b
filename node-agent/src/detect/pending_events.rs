//! Delays events from new containers until their metadata is available, so that alerts include the
//! image and pod. Host events are delayed the same way during username lookups.
//!
//! Overflow policy: if too many events are delayed, the oldest is evaluated without metadata. No
//! events are dropped.

use std::collections::VecDeque;

use tiercel_alert::Text;
use tiercel_detection::event::Event;

/// Maximum number of delayed events across all containers. At 50,000 events per second, the queue
/// fills in about 160 ms.
const EVENTS_MAX: usize = 8_192;

/// The pseudo container ID for the host.
pub(super) const HOST: &str = "";

/// Delayed event counters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PendingCounts {
    /// Events that were delayed.
    pub delayed: u64,
    /// Events that were evaluated without metadata.
    pub without_metadata: u64,
}

/// The delayed events, oldest first.
#[derive(Debug, Default)]
pub(super) struct PendingEvents {
    events: VecDeque<Event>,
    /// The IDs of containers whose metadata is pending, each with the number of ticks until the
    /// wait times out.
    containers: Vec<(Text, u32)>,
    timeout_ticks: u32,
    counts: PendingCounts,
}

impl PendingEvents {
    /// Creates a queue that delays events for at most `timeout_ticks` ticks; 0 disables the delay.
    pub(super) fn new(timeout_ticks: u32) -> Self {
        Self {
            timeout_ticks,
            ..Self::default()
        }
    }

    /// Delays an event whose metadata is pending. Returns the event instead if delays are disabled
    /// or the wait for its container's metadata has timed out.
    pub(super) fn delay(&mut self, event: Event) -> Option<Event> {
        if self.timeout_ticks == 0 {
            return Some(event);
        }

        let container = self
            .containers
            .iter()
            .find(|(id, _)| **id == *container_id(&event));
        match container {
            Some((_, 0)) => {
                self.counts.without_metadata += 1;
                return Some(event);
            }
            Some(_) => {}
            None => self
                .containers
                .push((container_id(&event).into(), self.timeout_ticks)),
        }

        self.counts.delayed += 1;
        self.events.push_back(event);
        None
    }

    /// Removes and returns the events that are done waiting, in order.
    pub(super) fn take_ready(
        &mut self,
        is_metadata_missing: impl Fn(&Event) -> bool,
    ) -> Vec<Event> {
        if self.events.is_empty() {
            return Vec::new();
        }

        let mut ready = Vec::new();
        let mut excess = self.events.len().saturating_sub(EVENTS_MAX);
        for event in std::mem::take(&mut self.events) {
            let is_missing = is_metadata_missing(&event);
            if is_missing && excess == 0 && self.has_time_left(&event) {
                self.events.push_back(event);
                continue;
            }
            excess = excess.saturating_sub(1);
            self.counts.without_metadata += u64::from(is_missing);
            ready.push(event);
        }
        ready
    }

    fn has_time_left(&self, event: &Event) -> bool {
        self.containers
            .iter()
            .any(|(id, ticks)| **id == *container_id(event) && *ticks > 0)
    }

    /// Advances time by one tick and stops tracking containers whose metadata has arrived.
    pub(super) fn tick(&mut self, is_metadata_missing: impl Fn(&Text) -> bool) {
        self.containers.retain_mut(|(id, ticks)| {
            *ticks = ticks.saturating_sub(1);
            is_metadata_missing(id)
        });
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.events.is_empty() || !self.containers.is_empty()
    }

    /// Returns the oldest delayed event's sequence number.
    pub(super) fn oldest(&self) -> Option<u64> {
        self.events.front().map(|event| event.number)
    }

    /// Removes and returns all delayed events. Used at shutdown.
    pub(super) fn drain(&mut self) -> Vec<Event> {
        self.counts.without_metadata += self.events.len() as u64;
        std::mem::take(&mut self.events).into()
    }

    pub(super) fn counts(&self) -> PendingCounts {
        self.counts
    }
}

/// Returns the event's container ID, or [`HOST`].
fn container_id(event: &Event) -> &str {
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

    fn event(number: u64, container_id: &str) -> Event {
        let container = Some(Arc::new(Container {
            full_id: container_id.into(),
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
            capture_details: None,
        }
    }

    fn numbers(events: &[Event]) -> Vec<u64> {
        events.iter().map(|event| event.number).collect()
    }

    fn is_in_container(event: &Event, id: &str) -> bool {
        event
            .process
            .container
            .as_ref()
            .is_some_and(|container| &*container.full_id == id)
    }

    #[test]
    fn releases_events_in_order_when_metadata_arrives() {
        let mut pending = PendingEvents::new(3);
        for (number, id) in [(1, "a"), (2, "b"), (3, "a")] {
            assert!(pending.delay(event(number, id)).is_none());
        }
        assert!(pending.take_ready(|_| true).is_empty());
        assert_eq!(
            numbers(&pending.take_ready(|event| is_in_container(event, "b"))),
            [1, 3]
        );
        assert_eq!(
            pending.counts(),
            PendingCounts {
                delayed: 3,
                without_metadata: 0
            }
        );
        assert_eq!(pending.events.len(), 1);
    }

    #[test]
    fn timeout_applies_once_per_container() {
        let mut pending = PendingEvents::new(2);
        assert!(pending.delay(event(1, "a")).is_none());
        pending.tick(|_| true);
        assert!(pending.take_ready(|_| true).is_empty());
        pending.tick(|_| true);
        assert_eq!(numbers(&pending.take_ready(|_| true)), [1]);
        assert_eq!(pending.delay(event(2, "a")).unwrap().number, 2);
        assert_eq!(
            pending.counts(),
            PendingCounts {
                delayed: 1,
                without_metadata: 2
            }
        );
        assert_eq!(pending.events.len(), 0);
    }

    #[test]
    fn releases_oldest_events_on_overflow() {
        let mut pending = PendingEvents::new(1);
        for number in 0..EVENTS_MAX as u64 + 2 {
            assert!(pending.delay(event(number, "a")).is_none());
        }
        assert_eq!(numbers(&pending.take_ready(|_| true)), [0, 1]);
        assert_eq!(pending.drain().len(), EVENTS_MAX);
    }

    #[test]
    fn delayed_host_events_time_out() {
        let host_event = || Event {
            process: Arc::new(Process::default()),
            ..event(1, "a")
        };
        assert!(PendingEvents::new(0).delay(host_event()).is_some());
        let mut pending = PendingEvents::new(1);
        assert!(pending.delay(host_event()).is_none());
        pending.tick(|id| **id == *HOST);
        assert_eq!(numbers(&pending.take_ready(|_| true)), [1]);
        assert!(pending.delay(host_event()).is_some());
    }
}
