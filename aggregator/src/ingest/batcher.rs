//! Combines submitted alert batches into Raft proposals, so that many alerts share one fsync. A
//! submission isn't delayed if no proposal is in flight.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tiercel_proto::Lane;
use tiercel_state::{Batch, Item, Numbering, is_reserved};

/// A proposal must be small enough to reach every member within one Raft heartbeat interval.
const PROPOSAL_BYTES_MAX: usize = 512 << 10;
/// Applying this many items takes a few milliseconds.
const PROPOSAL_ITEMS_MAX: usize = 2_000;

/// How long a submission waits to be combined with later ones while proposals are in flight. This
/// is about the duration of one fsync.
const LINGER: Duration = Duration::from_millis(5);

/// The maximum number of concurrent proposals on the leader: one being written, one being
/// replicated and two queued.
pub(super) const LEADER_IN_FLIGHT_MAX: usize = 4;
/// A follower forwards one proposal at a time. Concurrent proposals could be reordered, which would
/// look like a gap in an agent's sequence.
pub(super) const FOLLOWER_IN_FLIGHT_MAX: usize = 1;

/// The number of followers in a five-member cluster. Even a full queue accepts this many forwarded
/// proposals, so that the leader's own agents can't shut the followers out.
const FOLLOWERS_MAX: usize = 4;

/// Smaller items count as this size, because they take more space in memory than in the log.
pub(super) const ITEM_BYTES_MIN: usize = 200;

/// Submissions waiting to be proposed. `T` identifies each submission's caller.
#[derive(Debug)]
pub(super) struct Batcher<T> {
    /// Critical alerts have their own queue so that they don't get stuck behind an alert storm.
    critical: Queue<T>,
    normal: Queue<T>,
}

/// Selects one of the [`Batcher`]'s queues.
#[derive(Debug, Clone, Copy)]
pub(super) enum Urgency {
    Critical,
    Normal,
}

impl Urgency {
    /// Returns this queue's part of the batcher's capacity.
    pub(super) fn part_of(self, bytes_max: usize) -> usize {
        match self {
            Self::Critical => bytes_max / 4,
            Self::Normal => bytes_max / 4 * 3,
        }
    }
}

/// Submissions that are proposed in order.
#[derive(Debug)]
struct Queue<T> {
    linger: Duration,
    bytes_max: usize,
    pending: VecDeque<Submission<T>>,
    /// The total size of the pending submissions.
    size: Size,
    in_flight: usize,
    is_paused: bool,
}

/// Batches submitted together.
#[derive(Debug)]
pub(super) struct Submission<T> {
    pub(super) handle: T,
    pub(super) batches: Vec<Batch>,
    size: Size,
    enqueued_at: Instant,
    is_forwarded: bool,
}

#[derive(Debug, Clone, Copy, Default)]
struct Size {
    bytes: usize,
    items: usize,
}

impl<T> Batcher<T> {
    /// Creates a batcher for up to `bytes_max` of pending submissions. Past this limit, agents must
    /// keep their alerts on disk and retry later.
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            critical: Queue::new(Duration::ZERO, Urgency::Critical.part_of(bytes_max)),
            normal: Queue::new(LINGER, Urgency::Normal.part_of(bytes_max)),
        }
    }

    /// Adds a submission, or returns its handle if there is no room.
    pub(super) fn add(&mut self, handle: T, batches: Vec<Batch>, now: Instant) -> Result<(), T> {
        self.enqueue(Submission::new(handle, batches, now))
    }

    /// Like [`Self::add`], but for a follower's proposal, which goes ahead of local submissions. It
    /// has already waited in the follower's queue, and all of that follower's agents are behind it.
    pub(super) fn add_forwarded(
        &mut self,
        handle: T,
        batches: Vec<Batch>,
        now: Instant,
    ) -> Result<(), T> {
        self.enqueue(Submission {
            is_forwarded: true,
            ..Submission::new(handle, batches, now)
        })
    }

    fn enqueue(&mut self, submission: Submission<T>) -> Result<(), T> {
        let urgency = if submission.batches.iter().any(is_critical) {
            Urgency::Critical
        } else {
            Urgency::Normal
        };
        self.queue(urgency).add(submission)
    }

    /// Returns the submissions for the next proposal, if one is due. `in_flight_max` applies per
    /// queue.
    pub(super) fn take(
        &mut self,
        in_flight_max: usize,
        now: Instant,
    ) -> Option<(Urgency, Vec<Submission<T>>)> {
        let take = |urgency| Some((urgency, self.queue(urgency).take(in_flight_max, now)?));
        [Urgency::Critical, Urgency::Normal]
            .into_iter()
            .find_map(take)
    }

    /// Pauses or resumes non-critical alerts.
    pub(super) fn set_paused(&mut self, is_paused: bool) {
        self.normal.is_paused = is_paused;
    }

    pub(super) fn finish_proposal(&mut self, urgency: Urgency) {
        self.queue(urgency).in_flight -= 1;
    }

    /// Returns the time until the next non-critical proposal is due, or `None` if the normal queue
    /// is empty.
    pub(super) fn due_in(&self, now: Instant) -> Option<Duration> {
        self.normal.due_in(now)
    }

    /// Returns whether nothing is pending or in flight.
    pub(super) fn is_idle(&self) -> bool {
        [&self.critical, &self.normal]
            .iter()
            .all(|queue| queue.pending.is_empty() && queue.in_flight == 0)
    }

    fn queue(&mut self, urgency: Urgency) -> &mut Queue<T> {
        match urgency {
            Urgency::Critical => &mut self.critical,
            Urgency::Normal => &mut self.normal,
        }
    }
}

impl<T> Submission<T> {
    fn new(handle: T, batches: Vec<Batch>, now: Instant) -> Self {
        Self {
            handle,
            size: Size::from_batches(&batches),
            batches,
            enqueued_at: now,
            is_forwarded: false,
        }
    }
}

impl<T> Queue<T> {
    fn new(linger: Duration, bytes_max: usize) -> Self {
        Self {
            linger,
            bytes_max,
            pending: VecDeque::new(),
            size: Size::default(),
            in_flight: 0,
            is_paused: false,
        }
    }

    fn add(&mut self, submission: Submission<T>) -> Result<(), T> {
        let (position, is_exempt) = if submission.is_forwarded {
            let forwarded = self.pending.partition_point(|other| other.is_forwarded);
            (forwarded, forwarded < FOLLOWERS_MAX)
        } else {
            // An oversized submission would never get through if an empty queue rejected it.
            (self.pending.len(), self.pending.is_empty())
        };
        if !is_exempt && self.size.bytes + submission.size.bytes > self.bytes_max {
            return Err(submission.handle);
        }

        self.size = self.size.plus(submission.size);
        self.pending.insert(position, submission);
        Ok(())
    }

    fn take(&mut self, in_flight_max: usize, now: Instant) -> Option<Vec<Submission<T>>> {
        if self.is_paused
            || self.pending.is_empty()
            || self.in_flight >= in_flight_max
            || !self.is_due(now)
        {
            return None;
        }

        let mut taken = Vec::new();
        let mut size = Size::default();
        while let Some(next) = self.pending.front() {
            let combined = size.plus(next.size);
            if !taken.is_empty() && combined.exceeds_limit() {
                break;
            }
            size = combined;
            taken.extend(self.pending.pop_front());
        }

        self.size = self.size.minus(size);
        self.in_flight += 1;
        Some(taken)
    }

    fn due_in(&self, now: Instant) -> Option<Duration> {
        let first = self.pending.front()?;
        Some(if self.is_paused {
            self.linger
        } else {
            (first.enqueued_at + self.linger).saturating_duration_since(now)
        })
    }

    fn is_due(&self, now: Instant) -> bool {
        self.in_flight == 0 || self.size.is_full() || self.due_in(now) == Some(Duration::ZERO)
    }
}

impl Size {
    fn from_batches(batches: &[Batch]) -> Self {
        let mut size = Self::default();
        for batch in batches {
            size.items += batch.items.len();
            size.bytes += batch.items.iter().map(item_bytes).sum::<usize>();
        }
        size
    }

    fn plus(self, other: Self) -> Self {
        Self {
            bytes: self.bytes + other.bytes,
            items: self.items + other.items,
        }
    }

    fn minus(self, other: Self) -> Self {
        Self {
            bytes: self.bytes - other.bytes,
            items: self.items - other.items,
        }
    }

    fn is_full(self) -> bool {
        self.bytes >= PROPOSAL_BYTES_MAX || self.items >= PROPOSAL_ITEMS_MAX
    }

    fn exceeds_limit(self) -> bool {
        self.bytes > PROPOSAL_BYTES_MAX || self.items > PROPOSAL_ITEMS_MAX
    }
}

pub(super) fn item_bytes(item: &Item) -> usize {
    item.encoded_len().max(ITEM_BYTES_MIN)
}

/// Returns whether a batch belongs in the critical queue. For agents, this depends on the lane,
/// because batches within a lane must stay in order. The HTTP input submits only one batch at a
/// time, so reordering isn't a concern, and its batch is critical if it contains any critical
/// alert.
fn is_critical(batch: &Batch) -> bool {
    match &batch.numbering {
        Numbering::Spool { spool, lane, .. } if !is_reserved(*spool) => *lane == Lane::Critical,
        Numbering::Activity => false,
        Numbering::Spool { .. } | Numbering::Direct => batch.items.iter().any(|item| match item {
            Item::Alert(alert) => Lane::for_priority(alert.priority) == Lane::Critical,
            Item::Skip { .. } | Item::Invalid { .. } => false,
        }),
    }
}

#[cfg(test)]
mod tests {
    use tiercel_proto::envelope::{Generation, Sequence, SpoolId};

    use super::*;

    const PENDING_BYTES_MAX: usize = 64 << 20;
    const CRITICAL_BYTES_MAX: usize = PENDING_BYTES_MAX / 4;

    fn batch(lane: Lane, items: u64) -> Vec<Batch> {
        let numbering = Numbering::Spool {
            node: "web-1".into(),
            spool: SpoolId([1; 16]),
            generation: Generation(1),
            lane,
            first: Sequence(1),
            previous_time_nanos: None,
        };
        vec![Batch {
            numbering,
            items: (0..items)
                .map(|_| Item::Invalid { reason: "".into() })
                .collect(),
        }]
    }

    fn handles(taken: Option<(Urgency, Vec<Submission<u32>>)>) -> Vec<u32> {
        taken
            .into_iter()
            .flat_map(|(_, taken)| taken)
            .map(|submission| submission.handle)
            .collect()
    }

    #[test]
    fn single_submission_does_not_wait() {
        let now = Instant::now();
        let mut batcher = Batcher::new(PENDING_BYTES_MAX);
        batcher.add(1, batch(Lane::Rest, 1), now).unwrap();
        assert_eq!(handles(batcher.take(4, now)), [1]);
    }

    #[test]
    fn submissions_are_batched_while_a_proposal_is_in_flight() {
        let now = Instant::now();
        let mut batcher = Batcher::new(PENDING_BYTES_MAX);
        batcher.add(1, batch(Lane::Rest, 1), now).unwrap();
        batcher.take(4, now).unwrap();
        batcher.add(2, batch(Lane::Rest, 1), now).unwrap();
        batcher.add(3, batch(Lane::Rest, 1), now).unwrap();
        assert!(batcher.take(4, now).is_none());
        assert_eq!(batcher.due_in(now), Some(LINGER));
        assert_eq!(handles(batcher.take(4, now + LINGER)), [2, 3]);
        batcher.add(4, batch(Lane::Rest, 1), now).unwrap();
        batcher.finish_proposal(Urgency::Normal);
        batcher.finish_proposal(Urgency::Normal);
        assert_eq!(handles(batcher.take(4, now)), [4]);
    }

    #[test]
    fn followers_do_not_wait_behind_a_full_queue() {
        let now = Instant::now();
        let mut batcher = Batcher::new(4 * ITEM_BYTES_MIN);
        batcher.add(1, batch(Lane::Rest, 3), now).unwrap();
        assert_eq!(batcher.add(2, batch(Lane::Rest, 1), now), Err(2));

        let accepted = (3..100).filter(|handle| {
            batcher
                .add_forwarded(*handle, batch(Lane::Rest, 1), now)
                .is_ok()
        });

        assert_eq!(accepted.count(), FOLLOWERS_MAX);
        assert_eq!(handles(batcher.take(4, now)), [3, 4, 5, 6, 1]);
    }

    #[test]
    fn critical_submission_jumps_queue_without_lingering() {
        let now = Instant::now();
        let mut batcher = Batcher::new(PENDING_BYTES_MAX);
        batcher.add(1, batch(Lane::Rest, 1), now).unwrap();
        batcher.take(4, now).unwrap();
        batcher.add(2, batch(Lane::Rest, 1), now).unwrap();
        batcher.add(3, batch(Lane::Critical, 1), now).unwrap();
        assert_eq!(
            handles(batcher.take(1, now)),
            [3],
            "critical alerts should have their own in-flight limit"
        );
        batcher
            .add(4, batch(Lane::Critical, 1), now + LINGER)
            .unwrap();
        assert_eq!(handles(batcher.take(4, now + LINGER)), [4]);
        assert_eq!(handles(batcher.take(4, now + LINGER)), [2]);
    }

    #[test]
    fn pause_holds_back_all_but_critical_submissions() {
        let now = Instant::now();
        let mut batcher = Batcher::new(PENDING_BYTES_MAX);
        batcher.set_paused(true);
        batcher.add(1, batch(Lane::Rest, 1), now).unwrap();
        batcher.add(2, batch(Lane::Critical, 1), now).unwrap();
        assert_eq!(handles(batcher.take(4, now)), [2]);
        assert!(batcher.take(4, now + LINGER).is_none());
        assert_eq!(
            batcher.due_in(now + LINGER),
            Some(LINGER),
            "the timer should keep running"
        );
        batcher.set_paused(false);
        assert_eq!(handles(batcher.take(4, now + LINGER)), [1]);
    }

    #[test]
    fn proposals_respect_their_limits() {
        let now = Instant::now();
        let mut batcher = Batcher::new(PENDING_BYTES_MAX);
        for (handle, items) in [(1, 1_500), (2, 500), (3, 1), (4, 2_500), (5, 1)] {
            batcher.add(handle, batch(Lane::Rest, items), now).unwrap();
        }
        assert_eq!(handles(batcher.take(4, now)), [1, 2]);
        assert_eq!(handles(batcher.take(4, now)), [3]);
        assert_eq!(handles(batcher.take(4, now)), [4]);
        assert!(
            batcher.take(3, now).is_none(),
            "three proposals are already in flight"
        );
    }

    #[test]
    fn submission_above_the_limit_is_rejected() {
        let now = Instant::now();
        let mut batcher = Batcher::new(PENDING_BYTES_MAX);
        let per_submission = 20_000 * ITEM_BYTES_MIN;
        let capacity =
            u32::try_from((PENDING_BYTES_MAX - CRITICAL_BYTES_MAX) / per_submission).unwrap();
        for handle in 0..capacity {
            batcher.add(handle, batch(Lane::Rest, 20_000), now).unwrap();
        }
        assert_eq!(batcher.add(99, batch(Lane::Rest, 20_000), now), Err(99));
        batcher.take(4, now).unwrap();
        assert_eq!(batcher.add(99, batch(Lane::Rest, 20_000), now), Ok(()));
        let critical =
            (0..capacity).filter(|_| batcher.add(0, batch(Lane::Critical, 20_000), now).is_ok());
        assert_eq!(
            critical.count(),
            CRITICAL_BYTES_MAX / per_submission,
            "critical alerts should have reserved capacity"
        );
        assert!(batcher.critical.size.bytes + batcher.normal.size.bytes <= PENDING_BYTES_MAX);
    }
}
