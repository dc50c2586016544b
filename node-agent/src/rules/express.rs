//! An express lane for requests that must bypass the detection actor's mailbox. If a rollback had
//! to wait in the mailbox, a bad rule could first alert on about 100,000 queued events.

use tokio::sync::{mpsc, oneshot};

use super::files::LoadedRules;
use super::usage::Usage;

/// A request for the detection actor to handle on its next tick.
#[derive(Debug)]
pub(crate) enum Request {
    TakeUsage(oneshot::Sender<Usage>),
    ReplaceRules(Box<LoadedRules>, oneshot::Sender<()>),
}

/// The sending half of the express lane. Requests are handled in order.
#[derive(Debug, Clone)]
pub struct ExpressLane(mpsc::Sender<Request>);

impl ExpressLane {
    /// Creates a channel with a capacity of one. Senders wait while it is full.
    pub(crate) fn new() -> (Self, mpsc::Receiver<Request>) {
        let (sender, receiver) = mpsc::channel(1);
        (Self(sender), receiver)
    }

    /// Returns the rules' usage (alerts, CPU time and dropped events) since the last call or rule
    /// change, or `None` if detection has stopped.
    pub(crate) async fn take_usage(&self) -> Option<Usage> {
        let (sender, usage) = oneshot::channel();
        self.0.send(Request::TakeUsage(sender)).await.ok()?;
        usage.await.ok()
    }

    /// Replaces the rules, and waits until they are active. Returns false if detection has stopped.
    pub(crate) async fn replace_rules(&self, rules: LoadedRules) -> bool {
        let (sender, replaced) = oneshot::channel();
        let request = Request::ReplaceRules(Box::new(rules), sender);
        self.0.send(request).await.is_ok() && replaced.await.is_ok()
    }
}
