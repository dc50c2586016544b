//! Requests that overtake the events in the mailbox of detection. If a rollback waited in the
//! mailbox, a wrong rule could first raise an alert for each of some 100,000 events.

use tokio::sync::{mpsc, oneshot};

use super::files::LoadedRules;
use super::usage::Usage;

/// What detection does at its next tick.
#[derive(Debug)]
pub(crate) enum Request {
    TakeUsage(oneshot::Sender<Usage>),
    ReplaceRules(Box<LoadedRules>, oneshot::Sender<()>),
}

/// Sends requests, which are handled in their order.
#[derive(Debug, Clone)]
pub struct Express(mpsc::Sender<Request>);

impl Express {
    /// Creates a queue for one request. The sender waits while it is full.
    pub(crate) fn new() -> (Self, mpsc::Receiver<Request>) {
        let (sender, receiver) = mpsc::channel(1);
        (Self(sender), receiver)
    }

    /// Returns the usage since the previous call or change of the rules; `None` if detection has
    /// stopped.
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
