//! A receiver that follows a script and records all notifications.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tiercel_alert::Text;
use tiercel_notify::{DeliveryError, Notifier, Receivers};
use tiercel_state::{Content, Notification};

/// Result of one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Behaviour {
    /// Accepts the notification.
    Take,
    /// Fails temporarily.
    Fail,
    /// Fails with an unknown result: the notification may have arrived.
    Lose,
    /// Rejects the notification permanently.
    Reject,
    /// Accepts the notification, but never responds.
    Hang,
}

/// A receiver that several nodes share. Clones are the same receiver.
#[derive(Debug, Clone, Default)]
pub(crate) struct Receiver {
    script: Arc<Mutex<VecDeque<Behaviour>>>,
    seen: Arc<Mutex<Vec<Notification>>>,
    rejected_rules: &'static [&'static str],
}

impl Receiver {
    /// Creates a receiver that follows the script, and then accepts all notifications.
    pub(crate) fn new(script: impl IntoIterator<Item = Behaviour>) -> Self {
        Self {
            script: Arc::new(Mutex::new(script.into_iter().collect())),
            ..Self::default()
        }
    }

    /// Creates a receiver that rejects all findings of these rules.
    pub(crate) fn rejecting(rules: &'static [&'static str]) -> Self {
        Self {
            rejected_rules: rules,
            ..Self::default()
        }
    }

    /// Returns the receivers of one node, with this one as `hook`.
    pub(crate) fn receivers(&self) -> Receivers {
        let mut receivers = Receivers::default();
        receivers.insert("hook".to_owned(), Box::new(self.clone()));
        receivers
    }

    /// Returns the notifications of all attempts, including failed ones.
    pub(crate) fn seen(&self) -> Vec<Notification> {
        self.seen.lock().expect("no test holds it").clone()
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
    /// Records the attempt, and responds with the next behaviour of the script. After the end of
    /// the script it accepts everything, but a finding of `rejected_rules` is always rejected.
    fn deliver<'a>(
        &'a self,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<Option<Text>, DeliveryError>> {
        self.seen
            .lock()
            .expect("no test holds it")
            .push(notification.clone());
        let behaviour = self
            .script
            .lock()
            .expect("no test holds it")
            .pop_front()
            .unwrap_or(Behaviour::Take);
        let behaviour = match &notification.content {
            Content::Finding(finding) if self.rejected_rules.contains(&&*finding.alert.rule) => {
                Behaviour::Reject
            }
            Content::Finding(_) | Content::Group(_) | Content::RateLimitSummary(_) => behaviour,
        };
        let source = anyhow::anyhow!("as the test wants");
        async move {
            match behaviour {
                Behaviour::Take => Ok(None),
                Behaviour::Fail => Err(DeliveryError::Retryable {
                    after: None,
                    may_have_arrived: false,
                    source,
                }),
                Behaviour::Lose => Err(DeliveryError::Retryable {
                    after: None,
                    may_have_arrived: true,
                    source,
                }),
                Behaviour::Reject => Err(DeliveryError::Permanent { source }),
                Behaviour::Hang => std::future::pending().await,
            }
        }
        .boxed()
    }
}
