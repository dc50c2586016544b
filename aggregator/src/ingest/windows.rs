//! Shares the batcher's queues among the agents by sizing their [send windows](SendWindow).
//!
//! The lanes that have batches in a queue get equal shares of half of it. The other half absorbs
//! new senders and windows that were granted before a rush. Nothing is set aside for an agent until
//! its batch has arrived, so a slow agent can't keep space from the others.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tiercel_alert::Text;
use tiercel_proto::{Lane, SendWindow};

use super::batcher::{ITEM_BYTES_MIN, Urgency};
use super::parse::ITEMS_MAX;

/// A window is at most this multiple of what the lane had in flight, so that the first agents in a
/// rush don't get large windows before the rest have arrived.
const GROWTH_FACTOR: usize = 4;

/// In a busy queue, a lane is deferred at this multiple of its share. The margin covers a share
/// that has shrunk since the last ack.
const OVERRUN_FACTOR: usize = 2;

/// An agent's name and lane. An agent gains nothing by opening more streams.
type LaneKey = (Text, Lane);

/// A shared handle to each agent's usage of the queues.
#[derive(Debug, Clone)]
pub(super) struct Windows {
    critical: Arc<Mutex<QueueUsage>>,
    normal: Arc<Mutex<QueueUsage>>,
}

#[derive(Debug)]
struct QueueUsage {
    target_bytes: usize,
    bytes: usize,
    by_lane: HashMap<LaneKey, usize>,
}

/// Counts a batch toward its lane's usage until dropped.
#[derive(Debug)]
pub(super) struct Reservation {
    queue: Arc<Mutex<QueueUsage>>,
    key: LaneKey,
    bytes: usize,
    /// The lane's usage when the batch arrived, including the batch.
    pub(super) lane_bytes: usize,
}

impl Windows {
    /// Creates the windows for a batcher that holds up to `queue_bytes`.
    pub(super) fn new(queue_bytes: usize) -> Self {
        let usage = |urgency: Urgency| {
            Arc::new(Mutex::new(QueueUsage {
                target_bytes: urgency.part_of(queue_bytes) / 2,
                bytes: 0,
                by_lane: HashMap::new(),
            }))
        };
        Self {
            critical: usage(Urgency::Critical),
            normal: usage(Urgency::Normal),
        }
    }

    /// Accounts for a batch. Returns `None` if the queue is full, or if it is busy and the agent
    /// is over its share.
    pub(super) fn reserve(
        &self,
        agent: &Text,
        lane: Lane,
        items: &[Bytes],
        encoded_bytes: usize,
    ) -> Option<Reservation> {
        // Tiny items take more space in the queue than on the wire.
        let item_count = items.len().clamp(1, ITEMS_MAX);
        let bytes = encoded_bytes.max(item_count * ITEM_BYTES_MIN);
        // The last item is allowed to exceed the window.
        let last_item_bytes = items.last().map_or(0, Bytes::len);
        let key = (agent.clone(), lane);

        let queue = self.queue(lane);
        let mut usage = queue.lock();
        let lane_bytes = usage.by_lane.get(&key).unwrap_or(&0) + bytes;
        let is_over_share = lane_bytes > usage.share() * OVERRUN_FACTOR + last_item_bytes;
        let is_full = usage.bytes >= 2 * usage.target_bytes;
        if is_full || (is_over_share && usage.bytes >= usage.target_bytes) {
            return None;
        }

        usage.bytes += bytes;
        usage.by_lane.insert(key.clone(), lane_bytes);
        Some(Reservation {
            queue: queue.clone(),
            key,
            bytes,
            lane_bytes,
        })
    }

    /// Returns the next window for a lane that had `lane_bytes` in flight.
    pub(super) fn grant(&self, lane: Lane, lane_bytes: usize) -> SendWindow {
        let share = self.queue(lane).lock().share();
        SendWindow::new(share.min(lane_bytes * GROWTH_FACTOR))
    }

    fn queue(&self, lane: Lane) -> &Arc<Mutex<QueueUsage>> {
        if lane == Lane::Critical {
            &self.critical
        } else {
            &self.normal
        }
    }
}

impl QueueUsage {
    fn share(&self) -> usize {
        SendWindow::new(self.target_bytes / self.by_lane.len().max(1)).bytes() as usize
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut usage = self.queue.lock();
        usage.bytes -= self.bytes;

        if let Some(lane_bytes) = usage.by_lane.get_mut(&self.key) {
            *lane_bytes -= self.bytes;
            if *lane_bytes == 0 {
                usage.by_lane.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const QUEUE_BYTES: usize = 48 << 20;
    const FULL_BATCH_BYTES: usize = 512 << 10;

    fn reserve(windows: &Windows, agent: usize, lane: Lane, bytes: usize) -> Option<Reservation> {
        windows.reserve(&agent.to_string().into(), lane, &[], bytes)
    }

    /// Lets agents with endless backlogs fill their windows in turn. Returns the last window.
    fn drain_backlogs(agents: usize) -> SendWindow {
        let windows = Windows::new(QUEUE_BYTES);
        let send = |agent, window: SendWindow| {
            reserve(&windows, agent, Lane::Rest, window.bytes() as usize).unwrap()
        };
        let mut window = SendWindow::INITIAL;
        let mut queue: VecDeque<_> = (0..agents).map(|agent| send(agent, window)).collect();

        for agent in (0..agents).cycle().take(5 * agents) {
            let lane_bytes = queue.pop_front().unwrap().lane_bytes;
            window = windows.grant(Lane::Rest, lane_bytes);
            queue.push_back(send(agent, window));
            assert!(windows.normal.lock().bytes < QUEUE_BYTES / 2);
        }

        drop(queue);
        assert!(windows.normal.lock().by_lane.is_empty());
        window
    }

    #[test]
    fn few_agents_get_full_windows_after_five_acks() {
        assert_eq!(drain_backlogs(4), SendWindow::MAX);
    }

    #[test]
    fn backlogs_of_a_whole_fleet_fit_in_the_queue_without_deferrals() {
        assert_eq!(drain_backlogs(5_000).batches(), 1);
    }

    #[test]
    fn large_alerts_from_many_agents_do_not_exceed_the_queue() {
        let windows = Windows::new(QUEUE_BYTES);
        let items = [Bytes::from(vec![0; FULL_BATCH_BYTES])];
        let reserved: Vec<_> = (0..1_000)
            .filter_map(|agent| {
                windows.reserve(
                    &agent.to_string().into(),
                    Lane::Rest,
                    &items,
                    FULL_BATCH_BYTES,
                )
            })
            .collect();

        assert_eq!(
            reserved.len() * FULL_BATCH_BYTES,
            Urgency::Normal.part_of(QUEUE_BYTES)
        );
    }

    #[test]
    fn agent_that_ignores_its_window_leaves_room_for_others() {
        let windows = Windows::new(QUEUE_BYTES);
        let flood: Vec<_> = (0..1_000)
            .filter_map(|_| reserve(&windows, 0, Lane::Rest, FULL_BATCH_BYTES))
            .collect();

        assert!(flood.len() * FULL_BATCH_BYTES < QUEUE_BYTES / 2);
        assert!(reserve(&windows, 1, Lane::Rest, FULL_BATCH_BYTES).is_some());
        assert!(reserve(&windows, 0, Lane::Critical, FULL_BATCH_BYTES).is_some());
    }
}
