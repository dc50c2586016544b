//! Decides when to connect, which lane to send, when to pause it, and when to try another
//! aggregator.
//!
//! Pure: time and randomness are arguments, and the actions are returned as commands.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tiercel_proto::{Lane, Sequence};

use super::spool::StreamId;

/// The limit for the unacked batches of one lane. Four batches hide the latency of a quorum, and
/// limit the retransmission after a failure to 1,000 alerts per lane.
pub(super) const WINDOW_BATCHES_MAX: usize = 4;

/// Shortest delay before a reconnect: a failover stays unnoticed by users.
const RECONNECT_DELAY_MIN: Duration = Duration::from_millis(250);

/// Longest delay before a reconnect. With it, 10,000 agents make 300 attempts per second.
const RECONNECT_DELAY_MAX: Duration = Duration::from_secs(30);

/// Time without an ack after which the agent tries another aggregator. An election takes only a few
/// seconds.
const ACK_TIMEOUT: Duration = Duration::from_secs(20);

/// Longest pause of a lane that an aggregator can request.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Shortest pause after a rejection, so that the other batches in the window do not cause a
/// retransmission each.
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// The limit for the member addresses that are accepted from the cluster. A cluster has at most
/// five members.
const MEMBERS_MAX: usize = 16;

/// How often the agent sends a heartbeat.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

/// Everything that can happen to the uplink.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Input {
    /// Time has passed, or the spool has changed.
    Tick {
        /// Which lanes have unsent alerts.
        unsent: [bool; 3],
    },
    /// The requested connection is established.
    Connected,
    /// The cluster should get the next heartbeat now.
    StatusChanged,
    /// The requested connection failed or was closed.
    Disconnected {
        /// Determines the delay before the reconnect.
        jitter: Jitter,
    },
    /// A batch was sent.
    Sent {
        /// The stream of the batch.
        stream: StreamId,
        /// The sequence after its last item.
        end: Sequence,
    },
    /// The cluster has stored the stream up to and including the sequence.
    Acked {
        stream: StreamId,
        /// The last stored sequence.
        through: Sequence,
    },
    /// The cluster rejected a batch and all later batches of the lane.
    Rejected {
        lane: Lane,
        /// The stream of the batch; `None` stands for the stream of the oldest unacked batch.
        stream: Option<StreamId>,
        /// How long to pause the lane.
        pause: Duration,
        /// The sequence that the cluster expects, if the batch had another one.
        expected: Option<Sequence>,
    },
    /// The cluster sent its current members.
    Members {
        /// The addresses at which the members accept agents.
        addresses: Vec<String>,
    },
    /// The aggregator belongs to a cluster that was replaced by a recovered or restored one.
    Superseded,
}

/// A random number from 0 to 1, provided by the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Jitter(u16);

impl Jitter {
    /// Creates a value from 16 random bits.
    pub(super) fn from_bits(bits: u16) -> Self {
        Self(bits)
    }

    fn between(self, low: Duration, high: Duration) -> Duration {
        low + high.saturating_sub(low) * u32::from(self.0) / u32::from(u16::MAX)
    }
}

/// An action for the worker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Command {
    /// Connect to this aggregator.
    Connect {
        address: String,
    },
    /// Close the connection.
    Disconnect {
        /// The reason, for the log.
        reason: &'static str,
    },
    /// Send the next batch of the lane from the spool, and report it as [`Input::Sent`].
    Send(Lane),
    SendHeartbeat,
    /// Remove acked alerts from the spool.
    Ack {
        stream: StreamId,
        /// The last stored sequence.
        through: Sequence,
    },
    /// Continue the stream at the sequence that the cluster expects.
    Expect {
        stream: StreamId,
        /// The expected sequence.
        sequence: Sequence,
    },
    /// Continue the lane at the first unacked alert.
    Rewind(Lane),
}

/// The state of the uplink.
#[derive(Debug)]
pub(super) struct StateMachine {
    /// The configured addresses, then those that the cluster sent.
    addresses: Vec<String>,
    /// The number of configured addresses, which are never removed.
    configured: usize,
    /// The index of the current or next address.
    current: usize,
    phase: Phase,
    reconnect_delay: Duration,
    lanes: [Window; 3],
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    Disconnected {
        retry_at: Instant,
    },
    Connecting,
    Connected {
        /// When the last ack arrived, or when there was last nothing to ack.
        progress_at: Instant,
        heartbeat_at: Instant,
    },
    /// A disconnect was requested and is not confirmed yet.
    Closing,
}

/// The unacked batches of one lane.
#[derive(Debug, Default)]
struct Window {
    /// The stream of each unacked batch, and the sequence after its last item; oldest first.
    sent: VecDeque<(StreamId, Sequence)>,
    paused_until: Option<Instant>,
    /// The number of batches without a response, including those removed from `sent` by a
    /// rejection.
    unanswered: usize,
    /// How many of the unanswered batches were sent before the last ack arrived. While the leader
    /// changes, such a batch can reach the log before the acked batch. If it is then rejected, the
    /// sequence that the rejection expects may be out of date.
    older_than_ack: usize,
}

impl Window {
    fn may_send(&self, now: Instant) -> bool {
        self.sent.len() < WINDOW_BATCHES_MAX && self.paused_until.is_none_or(|until| now >= until)
    }
}

impl StateMachine {
    /// Creates a disconnected uplink with at least one address.
    pub(super) fn new(addresses: Vec<String>, now: Instant) -> Self {
        assert!(
            !addresses.is_empty(),
            "the configuration requires an address"
        );
        Self {
            configured: addresses.len(),
            addresses,
            current: 0,
            phase: Phase::Disconnected { retry_at: now },
            reconnect_delay: RECONNECT_DELAY_MIN,
            lanes: Default::default(),
        }
    }

    /// Applies one input and returns the actions that follow from it.
    pub(super) fn handle(&mut self, input: Input, now: Instant) -> Vec<Command> {
        match input {
            Input::Tick { unsent } => self.tick(unsent, now),
            Input::Connected => {
                self.phase = Phase::Connected {
                    progress_at: now,
                    heartbeat_at: now,
                };
                Vec::new()
            }
            Input::StatusChanged => {
                if let Phase::Connected { heartbeat_at, .. } = &mut self.phase {
                    // The next heartbeat carries the new status, so it becomes due at once.
                    *heartbeat_at = now;
                }
                Vec::new()
            }
            Input::Disconnected { jitter } => self.disconnected(jitter, now),
            Input::Sent { stream, end } => {
                let window = &mut self.lanes[stream.lane.index()];
                window.sent.push_back((stream, end));
                window.unanswered += 1;
                Vec::new()
            }
            Input::Acked { stream, through } => self.acked(stream, through, now),
            Input::Rejected {
                lane,
                stream,
                pause,
                expected,
            } => self.rejected(lane, stream, pause, expected, now),
            Input::Members { addresses } => {
                self.update_members(addresses);
                Vec::new()
            }
            Input::Superseded => {
                self.phase = Phase::Closing;
                vec![Command::Disconnect {
                    reason: "its cluster was replaced by a recovered or restored one",
                }]
            }
        }
    }

    /// Replaces the addresses that the cluster has sent, which follow the configured addresses. The
    /// agent needs them because all configured aggregators may be decommissioned some day.
    fn update_members(&mut self, members: Vec<String>) {
        // An aggregator that is not part of a cluster yet knows no members.
        if members.is_empty() {
            return;
        }

        let current = self.addresses[self.current].clone();
        self.addresses.truncate(self.configured);
        for member in members.into_iter().take(MEMBERS_MAX) {
            if !self.addresses.contains(&member) {
                self.addresses.push(member);
            }
        }
        self.current = self
            .addresses
            .iter()
            .position(|address| *address == current)
            .unwrap_or(0);
    }

    /// Returns when the next [`Input::Tick`] is due if nothing else happens.
    pub(super) fn next_tick(&self, now: Instant) -> Instant {
        let pauses = self
            .lanes
            .iter()
            .filter_map(|window| window.paused_until)
            .filter(|until| *until > now);
        let phase = match self.phase {
            Phase::Disconnected { retry_at } => Some(retry_at),
            Phase::Connected { heartbeat_at, .. } => Some(heartbeat_at),
            Phase::Connecting | Phase::Closing => None,
        };
        pauses
            .chain(phase)
            .min()
            .unwrap_or(now + HEARTBEAT_INTERVAL)
    }

    fn tick(&mut self, unsent: [bool; 3], now: Instant) -> Vec<Command> {
        match self.phase {
            Phase::Disconnected { retry_at } if now >= retry_at => {
                self.phase = Phase::Connecting;
                vec![Command::Connect {
                    address: self.addresses[self.current].clone(),
                }]
            }
            Phase::Disconnected { .. } | Phase::Connecting | Phase::Closing => Vec::new(),
            Phase::Connected {
                progress_at,
                heartbeat_at,
            } => self.tick_connected(unsent, progress_at, heartbeat_at, now),
        }
    }

    /// Closes a connection that has stalled. Otherwise sends a heartbeat if it is due, and a batch.
    /// `unsent` says for each lane whether it has alerts to send. `progress_at` is when the last
    /// ack arrived or there was last nothing to ack, and `heartbeat_at` is when the next heartbeat
    /// is due.
    fn tick_connected(
        &mut self,
        unsent: [bool; 3],
        progress_at: Instant,
        heartbeat_at: Instant,
        now: Instant,
    ) -> Vec<Command> {
        let is_idle =
            self.lanes.iter().all(|window| window.sent.is_empty()) && unsent == [false; 3];
        let progress_at = if is_idle { now } else { progress_at };
        if now >= progress_at + ACK_TIMEOUT {
            self.phase = Phase::Closing;
            return vec![Command::Disconnect {
                reason: "no ack within 20s",
            }];
        }

        let mut commands = Vec::new();
        let heartbeat_at = if now >= heartbeat_at {
            commands.push(Command::SendHeartbeat);
            now + HEARTBEAT_INTERVAL
        } else {
            heartbeat_at
        };
        self.phase = Phase::Connected {
            progress_at,
            heartbeat_at,
        };

        // Only one batch is sent, from the most urgent lane. The caller ticks again after each
        // batch.
        let lane = Lane::ALL
            .into_iter()
            .find(|lane| unsent[lane.index()] && self.lanes[lane.index()].may_send(now));
        commands.extend(lane.map(Command::Send));
        commands
    }

    fn disconnected(&mut self, jitter: Jitter, now: Instant) -> Vec<Command> {
        // Decorrelated jitter: agents that lost the same aggregator do not reconnect at the same
        // time.
        self.reconnect_delay = jitter
            .between(RECONNECT_DELAY_MIN, self.reconnect_delay * 3)
            .min(RECONNECT_DELAY_MAX);
        self.current = (self.current + 1) % self.addresses.len();
        self.phase = Phase::Disconnected {
            retry_at: now + self.reconnect_delay,
        };
        self.lanes = Default::default();
        Lane::ALL.map(Command::Rewind).into()
    }

    fn acked(&mut self, stream: StreamId, through: Sequence, now: Instant) -> Vec<Command> {
        // Only an ack proves that the connection works.
        self.reconnect_delay = RECONNECT_DELAY_MIN;
        if let Phase::Connected { progress_at, .. } = &mut self.phase {
            *progress_at = now;
        }

        let Window {
            sent,
            unanswered,
            older_than_ack,
            ..
        } = &mut self.lanes[stream.lane.index()];
        *unanswered = unanswered.saturating_sub(1);
        *older_than_ack = *unanswered;
        while sent
            .front()
            .is_some_and(|(front, end)| *front == stream && *end <= through.plus(1))
        {
            sent.pop_front();
        }
        vec![Command::Ack { stream, through }]
    }

    /// Pauses the lane, and makes it start again at its first unacked alert. `expected` is the
    /// sequence at which the cluster wants the stream to continue, if the rejection names one.
    fn rejected(
        &mut self,
        lane: Lane,
        stream: Option<StreamId>,
        pause: Duration,
        expected: Option<Sequence>,
        now: Instant,
    ) -> Vec<Command> {
        let window = &mut self.lanes[lane.index()];

        // `older_than_ack` counts the unanswered batches that were sent before the last ack
        // arrived. The sequence that the cluster expects is ignored in the rejection of such a
        // batch, because it may be out of date.
        let expected = expected.filter(|_| window.older_than_ack == 0);
        window.older_than_ack = window.older_than_ack.saturating_sub(1);
        window.unanswered = window.unanswered.saturating_sub(1);

        // The window is empty if an earlier rejection has already rewound the lane, so nothing is
        // left to do.
        let Some((oldest, _)) = window.sent.front().copied() else {
            return Vec::new();
        };

        window.sent.clear();
        window.paused_until = Some(now + pause.clamp(PAUSE_MIN, PAUSE_MAX));
        let mut commands = Vec::new();
        if let Some(sequence) = expected {
            commands.push(Command::Expect {
                stream: stream.unwrap_or(oldest),
                sequence,
            });
        }
        commands.push(Command::Rewind(lane));
        commands
    }
}
