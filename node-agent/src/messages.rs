//! Actor messages that several modules send to the detection actor.

use actix::Message;
use tiercel_alert::Alert;

/// An alert about the agent itself.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct InternalAlert(pub Box<Alert>);
