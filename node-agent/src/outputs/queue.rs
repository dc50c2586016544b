//! The queue of alerts waiting for one output. Like the spool, it has a separate *lane* for each
//! priority class.
//!
//! Alerts are dequeued in FIFO order while the output keeps up, and by priority once it falls
//! behind. Overflow policy: a full lane rejects new alerts, so a flood of low-priority alerts never
//! displaces higher-priority ones.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tiercel_alert::Alert;
use tiercel_proto::Lane;
use tokio::sync::Notify;

/// Maximum number of alerts per lane, enough for two minutes on a busy node. A full lane holds
/// about 8 MB, and the alerts are shared between outputs rather than copied.
pub(super) const LANE_ALERTS_MAX: usize = 8_192;

/// An alert that has been queued this long is overdue, and jumps ahead of lower-priority lanes.
const OVERDUE_AFTER: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct QueuedAlert {
    pub(super) alert: Arc<Alert>,
    pub(super) lane: Lane,
    /// When the first delivery attempt failed.
    pub(super) first_failed_at: Option<Instant>,
    sequence: u64,
    queued_at: Instant,
}

/// A single-consumer queue.
#[derive(Debug, Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// Ordered from highest to lowest priority.
    lanes: [VecDeque<QueuedAlert>; Lane::ALL.len()],
    last_sequence: u64,
    is_closed: bool,
}

impl Queue {
    /// Adds an alert. Returns false if the lane is full.
    pub(super) fn push(&self, alert: &Arc<Alert>, lane: Lane) -> bool {
        let mut state = self.state.lock();
        if state.lane(lane).len() >= LANE_ALERTS_MAX {
            return false;
        }
        state.last_sequence += 1;
        let queued = QueuedAlert {
            alert: Arc::clone(alert),
            lane,
            first_failed_at: None,
            sequence: state.last_sequence,
            queued_at: Instant::now(),
        };
        state.lane(lane).push_back(queued);
        self.changed.notify_one();
        true
    }

    /// Waits for the next alert. Returns `None` when the queue is closed and empty.
    pub(super) async fn pop(&self) -> Option<QueuedAlert> {
        loop {
            let is_closed = self.is_closed();
            let next = self.state.lock().pop(Instant::now());
            if next.is_some() || is_closed {
                return next;
            }
            self.changed.notified().await;
        }
    }

    /// Puts an alert back at the head of its lane.
    pub(super) fn requeue(&self, queued: QueuedAlert) {
        self.state.lock().lane(queued.lane).push_front(queued);
    }

    /// Returns whether any higher-priority lane has alerts.
    pub(super) fn has_alerts_above(&self, lane: Lane) -> bool {
        self.state.lock().lanes[..lane.index()]
            .iter()
            .any(|alerts| !alerts.is_empty())
    }

    pub(super) fn is_full(&self, lane: Lane) -> bool {
        self.state.lock().lane(lane).len() >= LANE_ALERTS_MAX
    }

    pub(super) fn len(&self) -> usize {
        self.state.lock().lanes.iter().map(VecDeque::len).sum()
    }

    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.changed.notify_one();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }
}

impl State {
    fn lane(&mut self, lane: Lane) -> &mut VecDeque<QueuedAlert> {
        &mut self.lanes[lane.number() as usize]
    }

    /// Pops the highest-priority overdue alert, or the oldest alert if none is overdue.
    fn pop(&mut self, now: Instant) -> Option<QueuedAlert> {
        let heads = || self.lanes.iter().filter_map(VecDeque::front);
        let overdue = heads().find(|head| now >= head.queued_at + OVERDUE_AFTER);
        let next = overdue.or_else(|| heads().min_by_key(|head| head.sequence))?;
        let lane = next.lane;
        self.lane(lane).pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::alert;
    use super::*;

    #[test]
    fn alerts_keep_their_order_unless_the_output_is_behind() {
        let order = |delay: Option<Duration>| {
            let (queue, start) = (Queue::default(), Instant::now());
            for lane in [
                Lane::Rest,
                Lane::Important,
                Lane::Critical,
                Lane::Rest,
                Lane::Critical,
            ] {
                assert!(queue.push(&Arc::new(alert("line")), lane));
            }
            let now = delay.map_or(start, |delay| Instant::now() + delay);
            std::iter::from_fn(|| Some(queue.state.lock().pop(now)?.sequence)).collect::<Vec<_>>()
        };
        assert_eq!(order(None), [1, 2, 3, 4, 5]);
        assert_eq!(order(Some(OVERDUE_AFTER)), [3, 5, 2, 1, 4]);
    }
}
