//! Decides when to connect, which lane to send from, when to pause a lane, and when to try another
//! aggregator.
//!
//! The state machine is pure: time and randomness are passed in, and actions are returned as
//! commands.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tiercel_proto::{Lane, SendWindow, Sequence};

use super::addresses::Addresses;
use super::spool::StreamId;

/// The minimum reconnect delay, short enough that users don't notice a failover.
const RECONNECT_DELAY_MIN: Duration = Duration::from_millis(250);

/// The maximum total delay while trying each address once. At this rate, 10,000 agents make about
/// 300 attempts per second to each member, and all are back before `agents.offline_after`.
const RECONNECT_DELAY_MAX: Duration = Duration::from_secs(30);

/// How long to wait for an ack before trying another aggregator. This is long enough to ride out a
/// leader election, which takes only a few seconds.
const ACK_TIMEOUT: Duration = Duration::from_secs(20);

/// The longest that an aggregator can ask the agent to pause a lane.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The minimum pause after a rejection, so that the other batches in the window don't each trigger
/// a retransmission.
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// How long a connection must stay open to count as working. A member that can't reach the leader
/// accepts connections, but closes them at the first heartbeat.
const STABLE_AFTER: Duration = Duration::from_secs(5);

/// Bounds on the delay before the agent probes its preferred member. The delay doubles with each
/// probe, so an unreachable or flapping member costs little. Jitter adds up to 100%.
const REBALANCE_DELAY_MIN: Duration = Duration::from_secs(30);
const REBALANCE_DELAY_MAX: Duration = Duration::from_mins(4);

/// How often the agent sends a heartbeat.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

/// An event that drives the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Input {
    /// Time has passed, or the spool has changed.
    Tick {
        /// Which lanes have unsent alerts that the aggregator has room for.
        unsent: [bool; 3],
    },
    /// The requested connection is established.
    Connected,
    /// The agent's status changed, so a heartbeat is due now.
    StatusChanged,
    /// The requested connection failed or was closed.
    Disconnected {
        /// Randomizes the reconnect delay.
        jitter: Jitter,
    },
    /// A batch was sent.
    Sent {
        stream: StreamId,
        /// One past the last item's sequence number.
        end: Sequence,
    },
    /// The cluster stored the stream up to and including `through`.
    Acked { stream: StreamId, through: Sequence },
    /// The cluster rejected a batch, along with all later batches in the lane.
    Rejected {
        lane: Lane,
        /// The batch's stream. Defaults to the oldest unacked batch's stream.
        stream: Option<StreamId>,
        /// How long to pause the lane.
        pause: Duration,
        /// The sequence number that the cluster expects next, if the batch was rejected for being
        /// out of order.
        expected: Option<Sequence>,
    },
    /// The cluster sent its current members.
    Members {
        /// The addresses where the members listen for agents.
        addresses: Vec<String>,
    },
    /// The aggregator belongs to a cluster that was replaced by a recovered or restored one.
    ClusterReplaced,
    /// A [`Command::Probe`] succeeded.
    ProbeSucceeded { address: String },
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
    /// Connect to this aggregator, replacing any open connection.
    Connect {
        address: String,
    },
    /// Check whether this member is ready for the agent, without closing the connection.
    Probe {
        address: String,
    },
    /// Close the connection.
    Disconnect {
        /// The reason, for the log.
        reason: &'static str,
    },
    /// Send the lane's next batch from the spool, and report it as [`Input::Sent`].
    Send(Lane),
    SendHeartbeat,
    /// Remove acked alerts from the spool.
    Ack {
        stream: StreamId,
        /// The last sequence number stored.
        through: Sequence,
    },
    /// Rewind the stream to the sequence number that the cluster expects.
    RewindToExpected {
        stream: StreamId,
        sequence: Sequence,
    },
    /// Rewind the lane to its first unacked alert.
    Rewind(Lane),
}

/// The state of the uplink.
#[derive(Debug)]
pub(super) struct StateMachine {
    addresses: Addresses,
    phase: Phase,
    reconnect_delay: Duration,
    connected_at: Instant,
    last_contact_at: Instant,
    rebalanced_at: Instant,
    rebalance_delay: Duration,
    rebalance_jitter: Jitter,
    windows: [Window; 3],
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    Disconnected {
        retry_at: Instant,
    },
    Connecting,
    Connected {
        /// The last time that an ack arrived or the connection was idle.
        progress_at: Instant,
        heartbeat_at: Instant,
    },
    /// A disconnect was requested but hasn't been confirmed yet.
    Closing,
}

/// One lane's send window.
#[derive(Debug, Default)]
struct Window {
    /// Each unacked batch's stream and exclusive end sequence number, oldest first.
    unacked: VecDeque<(StreamId, Sequence)>,
    paused_until: Option<Instant>,
    /// The number of batches awaiting a response, including any removed from `unacked` by a
    /// rejection.
    in_flight: usize,
    /// How many in-flight batches were sent before the last ack arrived. During a leader change,
    /// such a batch can reach the Raft log ahead of the acked batch and be rejected as out of
    /// order. The expected sequence number in that rejection is stale, because it doesn't reflect
    /// the acked batch.
    sent_before_last_ack: usize,
}

impl Window {
    fn may_send(&self, now: Instant) -> bool {
        self.unacked.len() < SendWindow::BATCHES_MAX
            && self.paused_until.is_none_or(|until| now >= until)
    }
}

impl StateMachine {
    /// Creates a state machine in the disconnected state.
    pub(super) fn new(addresses: Addresses, rebalance_jitter: Jitter, now: Instant) -> Self {
        Self {
            addresses,
            phase: Phase::Disconnected { retry_at: now },
            reconnect_delay: RECONNECT_DELAY_MIN,
            connected_at: now,
            last_contact_at: now,
            rebalanced_at: now,
            rebalance_delay: REBALANCE_DELAY_MIN,
            rebalance_jitter,
            windows: Default::default(),
        }
    }

    /// Applies one input and returns the resulting commands.
    pub(super) fn handle(&mut self, input: Input, now: Instant) -> Vec<Command> {
        match input {
            Input::Tick { unsent } => self.tick(unsent, now),
            Input::Connected => {
                self.connected_at = now;
                self.rebalanced_at = now;
                self.phase = Phase::Connected {
                    progress_at: now,
                    heartbeat_at: now,
                };
                Vec::new()
            }
            Input::StatusChanged => {
                if let Phase::Connected { heartbeat_at, .. } = &mut self.phase {
                    // Send the new status right away.
                    *heartbeat_at = now;
                }
                Vec::new()
            }
            Input::Disconnected { jitter } => self.on_disconnect(jitter, now),
            Input::Sent { stream, end } => {
                let window = &mut self.windows[stream.lane.index()];
                window.unacked.push_back((stream, end));
                window.in_flight += 1;
                Vec::new()
            }
            Input::Acked { stream, through } => self.on_ack(stream, through, now),
            Input::Rejected {
                lane,
                stream,
                pause,
                expected,
            } => self.on_rejection(lane, stream, pause, expected, now),
            Input::Members { addresses } => {
                self.addresses.set_members(addresses);
                Vec::new()
            }
            Input::ProbeSucceeded { address } => self.move_to(address),
            Input::ClusterReplaced => {
                self.phase = Phase::Closing;
                vec![Command::Disconnect {
                    reason: "aggregator belongs to a cluster that was replaced by a recovered or \
                         restored one",
                }]
            }
        }
    }

    /// Returns when the agent last had a working connection.
    pub(super) fn last_contact_at(&self) -> Instant {
        self.last_contact_at
    }

    pub(super) fn unacked_batches(&self, lane: Lane) -> usize {
        self.windows[lane.index()].unacked.len()
    }

    /// Returns when the next [`Input::Tick`] is due if nothing else happens.
    pub(super) fn next_tick(&self, now: Instant) -> Instant {
        let pauses = self
            .windows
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
                    address: self.addresses.current().to_owned(),
                }]
            }
            Phase::Disconnected { .. } | Phase::Connecting | Phase::Closing => Vec::new(),
            Phase::Connected {
                progress_at,
                heartbeat_at,
            } => self.tick_connected(unsent, progress_at, heartbeat_at, now),
        }
    }

    /// Closes the connection if it has stalled. Otherwise, sends the next batch, preceded by a
    /// heartbeat if one is due.
    fn tick_connected(
        &mut self,
        unsent: [bool; 3],
        progress_at: Instant,
        heartbeat_at: Instant,
        now: Instant,
    ) -> Vec<Command> {
        let is_idle =
            self.windows.iter().all(|window| window.unacked.is_empty()) && unsent == [false; 3];
        let progress_at = if is_idle { now } else { progress_at };
        if now >= progress_at + ACK_TIMEOUT {
            self.phase = Phase::Closing;
            return vec![Command::Disconnect {
                reason: "no ack within 20s",
            }];
        }

        // An agent without alerts never gets an ack.
        if is_idle && now >= self.connected_at + STABLE_AFTER {
            self.record_contact(now);
        }

        let mut commands = Vec::from_iter(self.probe_if_due(now));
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

        // Send only one batch, from the most urgent lane. The caller ticks again after each batch.
        let lane = Lane::ALL
            .into_iter()
            .find(|lane| unsent[lane.index()] && self.windows[lane.index()].may_send(now));
        commands.extend(lane.map(Command::Send));
        commands
    }

    /// Records that the connection works, which opening it doesn't prove.
    fn record_contact(&mut self, now: Instant) {
        self.last_contact_at = now;
        self.reconnect_delay = RECONNECT_DELAY_MIN;
    }

    fn probe_if_due(&mut self, now: Instant) -> Option<Command> {
        let delay = self.rebalance_delay;
        if now < self.rebalanced_at + self.rebalance_jitter.between(delay, delay * 2) {
            return None;
        }
        self.rebalanced_at = now;

        let Some(address) = self.addresses.better_member().map(str::to_owned) else {
            self.rebalance_delay = REBALANCE_DELAY_MIN;
            return None;
        };
        self.rebalance_delay = (delay * 2).min(REBALANCE_DELAY_MAX);
        Some(Command::Probe { address })
    }

    /// Moves the connection to another member, unless that would cause retransmissions.
    fn move_to(&mut self, address: String) -> Vec<Command> {
        let has_unacked = self.windows.iter().any(|window| !window.unacked.is_empty());
        if has_unacked || !matches!(self.phase, Phase::Connected { .. }) {
            return Vec::new();
        }

        self.addresses.switch_to(address.clone());
        self.phase = Phase::Connecting;
        self.windows = Default::default();
        vec![Command::Connect { address }]
    }

    fn on_disconnect(&mut self, jitter: Jitter, now: Instant) -> Vec<Command> {
        // Decorrelated jitter keeps agents that lost the same aggregator from reconnecting in
        // lockstep.
        self.reconnect_delay = jitter
            .between(RECONNECT_DELAY_MIN, self.reconnect_delay * 3)
            .min(RECONNECT_DELAY_MAX / self.addresses.count());
        self.addresses.advance();
        self.phase = Phase::Disconnected {
            retry_at: now + self.reconnect_delay,
        };
        self.windows = Default::default();
        Lane::ALL.map(Command::Rewind).into()
    }

    fn on_ack(&mut self, stream: StreamId, through: Sequence, now: Instant) -> Vec<Command> {
        self.record_contact(now);
        if let Phase::Connected { progress_at, .. } = &mut self.phase {
            *progress_at = now;
        }

        let Window {
            unacked,
            in_flight,
            sent_before_last_ack,
            ..
        } = &mut self.windows[stream.lane.index()];
        *in_flight = in_flight.saturating_sub(1);
        *sent_before_last_ack = *in_flight;
        while unacked
            .front()
            .is_some_and(|(front, end)| *front == stream && *end <= through.plus(1))
        {
            unacked.pop_front();
        }
        vec![Command::Ack { stream, through }]
    }

    /// Pauses the lane and rewinds it to its first unacked alert. If the rejection has an
    /// `expected` sequence number that can't be stale, also requests a rewind to that number.
    fn on_rejection(
        &mut self,
        lane: Lane,
        stream: Option<StreamId>,
        pause: Duration,
        expected: Option<Sequence>,
        now: Instant,
    ) -> Vec<Command> {
        let window = &mut self.windows[lane.index()];

        // If the batch was sent before the last ack, the expected sequence number may be stale, so
        // ignore it.
        let expected = expected.filter(|_| window.sent_before_last_ack == 0);
        window.sent_before_last_ack = window.sent_before_last_ack.saturating_sub(1);
        window.in_flight = window.in_flight.saturating_sub(1);

        // An empty window means that an earlier rejection already rewound the lane.
        let Some((oldest, _)) = window.unacked.front().copied() else {
            return Vec::new();
        };

        window.unacked.clear();
        window.paused_until = Some(now + pause.clamp(PAUSE_MIN, PAUSE_MAX));
        let mut commands = Vec::new();
        if let Some(sequence) = expected {
            commands.push(Command::RewindToExpected {
                stream: stream.unwrap_or(oldest),
                sequence,
            });
        }
        commands.push(Command::Rewind(lane));
        commands
    }
}
