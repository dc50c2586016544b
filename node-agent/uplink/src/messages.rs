//! The messages that the worker and the connection exchange, and those that the handle sends to
//! the worker.

use std::time::Instant;

use tiercel_proto::v1;
use tokio::sync::oneshot;

use super::metrics::NodeReport;
use super::outgoing::Outgoing;

/// A message to the worker, from the handle or from the connection.
#[derive(Debug)]
pub(super) enum WorkerCommand {
    /// Append critical alerts to the spool and send them.
    AppendCritical(Vec<Outgoing>),
    /// Set the content of the next heartbeats.
    Report(NodeReport),
    /// Send entries of the journal after the alerts that are pending now.
    SendActivity(PendingActivity),
    Connection {
        attempt: Attempt,
        event: ConnectionEvent,
    },
    /// Write all alerts to disk. Answer with the number of pending alerts when there are none, or
    /// at the deadline.
    Flush {
        deadline: Instant,
        done: oneshot::Sender<u64>,
    },
    /// Announce a clean shutdown to the cluster and do not connect again.
    Goodbye(oneshot::Sender<()>),
}

/// A message of the journal that waits for its turn, or for the answer of the cluster. The journal
/// keeps the entries until it has that answer, so they need no place in the spool.
#[derive(Debug)]
pub(super) struct PendingActivity {
    pub(super) message: v1::Activity,
    pub(super) answer: oneshot::Sender<v1::activity_ack::Outcome>,
    /// How many alerts must have been acked or dropped before the message is sent. The worker sets it.
    pub(super) after_alerts: u64,
    /// The connection on which the message was sent. A later connection sends it again.
    pub(super) sent_on: Option<Attempt>,
}

/// A message from the worker to the connection.
#[derive(Debug)]
pub(super) enum ConnectionCommand {
    /// Connect and send the greeting.
    Connect {
        attempt: Attempt,
        address: String,
        hello: v1::Hello,
    },
    /// Send a request.
    Request {
        attempt: Attempt,
        request: Box<v1::ForwardRequest>,
    },
    /// Close the connection.
    Disconnect { attempt: Attempt },
    /// Announce a clean shutdown, close the connection and confirm it.
    Goodbye {
        attempt: Attempt,
        done: oneshot::Sender<()>,
    },
}

/// The number of a connection. Commands for and events of earlier connections are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Attempt(pub(super) u64);

/// What the connection reports to the worker.
#[derive(Debug)]
pub(super) enum ConnectionEvent {
    Connected,
    Response(v1::ForwardResponse),
    Disconnected { reason: String },
}
