//! An express lane for requests that must bypass the detection actor's mailbox. If a rollback had
//! to wait in the mailbox, a bad rule could first alert on about 100,000 queued events.

use std::sync::Arc;

use tokio::sync::{Notify, mpsc, oneshot};

use super::files::LoadedRules;
use super::usage::Usage;

/// A request for the detection actor to handle after its current batch.
#[derive(Debug)]
pub(crate) enum Request {
    TakeUsage(oneshot::Sender<Usage>),
    ReplaceRules(Box<LoadedRules>, oneshot::Sender<()>),
}

/// The sending half of the express lane. Requests are handled in order.
#[derive(Debug, Clone)]
pub struct ExpressLane {
    sender: mpsc::Sender<Request>,
    queued: Arc<Notify>,
}

impl ExpressLane {
    /// Creates a channel with a capacity of one. Senders wait while it is full.
    pub(crate) fn new() -> (Self, mpsc::Receiver<Request>) {
        let (sender, receiver) = mpsc::channel(1);
        let queued = Arc::default();
        (Self { sender, queued }, receiver)
    }

    /// Returns a handle that is notified when there is a new request.
    pub(crate) fn request_queued(&self) -> Arc<Notify> {
        Arc::clone(&self.queued)
    }

    /// Returns the rules' usage (alerts, CPU time and dropped events) since the last call or rule
    /// change, or `None` if detection has stopped.
    pub(crate) async fn take_usage(&self) -> Option<Usage> {
        let (sender, usage) = oneshot::channel();
        self.send(Request::TakeUsage(sender)).await?;
        usage.await.ok()
    }

    /// Replaces the rules, and waits until they are active. Returns false if detection has stopped.
    pub(crate) async fn replace_rules(&self, rules: LoadedRules) -> bool {
        let (sender, replaced) = oneshot::channel();
        let request = Request::ReplaceRules(Box::new(rules), sender);
        self.send(request).await.is_some() && replaced.await.is_ok()
    }

    async fn send(&self, request: Request) -> Option<()> {
        self.sender.send(request).await.ok()?;
        self.queued.notify_one();
        Some(())
    }
}
