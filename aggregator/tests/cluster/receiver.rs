//! A scripted mock receiver that records all notifications.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tiercel_alert::Text;
use tiercel_notify::{DeliveryError, Notifier, Receivers};
use tiercel_state::{Content, Notification};

/// How the receiver responds to a delivery attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Behavior {
    /// Accepts the notification.
    Accept,
    /// Refuses the connection, so the next member tries immediately.
    Fail,
    /// Fails to connect so slowly that only two members can try under one claim.
    FailSlowly,
    /// Asks for a later retry, which applies to all members.
    Defer,
    /// Fails with an unknown result: the notification may have arrived.
    LoseResponse,
    /// Rejects the notification permanently.
    Reject,
    /// Accepts the notification, but never responds.
    Hang,
}

/// A mock receiver. Clones share their state, so several members can deliver to the same receiver.
#[derive(Debug, Clone, Default)]
pub(crate) struct Receiver {
    script: Arc<Mutex<VecDeque<Behavior>>>,
    received: Arc<Mutex<Vec<Notification>>>,
    rejected_rules: &'static [&'static str],
}

impl Receiver {
    /// Creates a receiver that follows the script, and then accepts all notifications.
    pub(crate) fn new(script: impl IntoIterator<Item = Behavior>) -> Self {
        Self {
            script: Arc::new(Mutex::new(script.into_iter().collect())),
            ..Self::default()
        }
    }

    /// Creates a receiver that rejects all findings from the given rules.
    pub(crate) fn rejecting(rules: &'static [&'static str]) -> Self {
        Self {
            rejected_rules: rules,
            ..Self::default()
        }
    }

    /// Returns a member's receiver set, with this receiver registered as `hook`.
    pub(crate) fn receivers(&self) -> Receivers {
        let mut receivers = Receivers::default();
        receivers.insert_notifier("hook".to_owned(), Box::new(self.clone()));
        receivers
    }

    /// Returns the notification from every attempt, including failed attempts.
    pub(crate) fn received(&self) -> Vec<Notification> {
        self.received.lock().expect("lock poisoned").clone()
    }
}

impl tiercel_notify::Receiver for Receiver {
    fn target(&self) -> String {
        "test".to_owned()
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(2)
    }
}

impl Notifier for Receiver {
    fn deliver<'a>(
        &'a self,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<Option<Text>, DeliveryError>> {
        self.received
            .lock()
            .expect("lock poisoned")
            .push(notification.clone());
        let behavior = self
            .script
            .lock()
            .expect("lock poisoned")
            .pop_front()
            .unwrap_or(Behavior::Accept);
        let behavior = match &notification.content {
            Content::Finding(finding) if self.rejected_rules.contains(&&*finding.alert.rule) => {
                Behavior::Reject
            }
            Content::Finding(_) | Content::Group(_) | Content::RateLimitSummary(_) => behavior,
        };
        let source = anyhow::anyhow!("injected failure");
        async move {
            if matches!(behavior, Behavior::FailSlowly) {
                tokio::time::sleep(Duration::from_millis(1300)).await;
            }
            match behavior {
                Behavior::Accept => Ok(None),
                Behavior::Fail | Behavior::FailSlowly => Err(DeliveryError::Retryable {
                    after: None,
                    may_have_arrived: false,
                    source,
                }),
                Behavior::Defer => Err(DeliveryError::Retryable {
                    after: Some(Duration::from_secs(1)),
                    may_have_arrived: false,
                    source,
                }),
                Behavior::LoseResponse => Err(DeliveryError::Retryable {
                    after: None,
                    may_have_arrived: true,
                    source,
                }),
                Behavior::Reject => Err(DeliveryError::Permanent { source }),
                Behavior::Hang => std::future::pending().await,
            }
        }
        .boxed()
    }
}
