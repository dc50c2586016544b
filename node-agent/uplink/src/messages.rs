//! Messages between the handle, the worker and the connection.

use std::time::Instant;

use tiercel_proto::v1;
use tokio::sync::oneshot;

use super::metrics::NodeReport;
use super::outgoing::OutgoingAlert;

/// A message to the worker, from the handle or from the connection.
#[derive(Debug)]
pub(super) enum WorkerCommand {
    /// Append critical alerts to the spool and send them.
    AppendCritical(Vec<OutgoingAlert>),
    /// Set the report to include in future heartbeats.
    Report(NodeReport),
    /// Send journal entries after the currently pending alerts.
    SendActivity(PendingActivity),
    Connection {
        attempt: Attempt,
        event: ConnectionEvent,
    },
    /// Write all alerts to disk. Reply with false if the disk is failing and alerts are unacked.
    Sync(oneshot::Sender<bool>),
    /// Write all alerts to disk. Reply with the pending alert count once it reaches zero or the
    /// deadline passes.
    Flush {
        deadline: Instant,
        done: oneshot::Sender<u64>,
    },
    /// Announce a clean shutdown to the cluster and don't reconnect.
    Goodbye {
        cause: v1::goodbye::Cause,
        done: oneshot::Sender<()>,
    },
}

/// An activity message (a batch of journal entries) that is waiting to be sent or acked. The
/// journal retains the entries until the cluster responds, so they don't need to be spooled.
#[derive(Debug)]
pub(super) struct PendingActivity {
    pub(super) message: v1::Activity,
    pub(super) reply: oneshot::Sender<v1::activity_ack::Outcome>,
    /// How many alerts must be acked or dropped before the message is sent. Set by the worker.
    pub(super) after_alerts: u64,
    /// The connection that the message was sent on. The message is resent after a reconnect.
    pub(super) sent_on: Option<Attempt>,
}

/// A message from the worker to the connection.
#[derive(Debug)]
pub(super) enum ConnectionCommand {
    /// Connect and send `hello`.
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
    /// Probe another member in the background.
    Probe { attempt: Attempt, address: String },
    /// Close the connection.
    Disconnect { attempt: Attempt },
    /// Announce a clean shutdown, close the connection and signal `done`.
    Goodbye {
        attempt: Attempt,
        cause: v1::goodbye::Cause,
        done: oneshot::Sender<()>,
    },
}

/// Identifies a connection attempt. Commands and events for earlier attempts are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Attempt(pub(super) u64);

/// An event that the connection reports to the worker.
#[derive(Debug)]
pub(super) enum ConnectionEvent {
    /// The agent got a new certificate, possibly from another cluster.
    Enrolled {
        members: Vec<String>,
    },
    Connected {
        /// The name in the agent's certificate.
        name: String,
    },
    Response(Box<v1::forward_response::Kind>),
    /// The aggregator sent a message or request of an unknown type.
    UnknownMessage,
    /// Another member is ready for the agent.
    ProbeSucceeded {
        address: String,
    },
    Disconnected {
        reason: String,
    },
}
