//! Simulated receivers, whose response mode changes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use rand::Rng as _;
use tiercel_alert::Text;
use tiercel_notify::{DeliveryError, Notifier, Receiver};
use tiercel_state::Notification;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::invariant_checker::InvariantChecker;
use super::up_to;

/// Time limit of an attempt.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Behaviour of a receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Behaviour {
    /// Accepts all notifications.
    Well,
    /// Refuses connections.
    Down,
    /// Accepts all notifications, but never responds.
    Silent,
    /// Responds late, sometimes after the sender has timed out.
    Slow,
    /// Rejects requests with a retry delay.
    Busy,
}

impl Behaviour {
    pub(super) const ALL: [Self; 5] =
        [Self::Well, Self::Down, Self::Silent, Self::Slow, Self::Busy];
}

/// Current behaviour of one receiver. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct ResponseMode(Arc<AtomicU32>);

impl ResponseMode {
    pub(super) fn set(&self, behaviour: Behaviour) {
        self.0.store(behaviour as u32, Ordering::Relaxed);
    }

    pub(super) fn behaviour(&self) -> Behaviour {
        Behaviour::ALL[self.0.load(Ordering::Relaxed) as usize]
    }
}

/// Access to a receiver from one run of a node.
pub(super) struct SimulatedReceiver {
    pub(super) mode: ResponseMode,
    pub(super) checker: InvariantChecker,
    /// Whether the receiver permits duplicates.
    pub(super) may_duplicate: bool,
    /// Cancelled when the node loses power.
    pub(super) power: CancellationToken,
}

impl std::fmt::Debug for SimulatedReceiver {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.mode.fmt(formatter)
    }
}

fn failed(after: Option<Duration>, text: &'static str) -> Result<Option<Text>, DeliveryError> {
    Err(DeliveryError::Retryable {
        after,
        may_have_arrived: false,
        source: anyhow::anyhow!(text),
    })
}

impl Receiver for SimulatedReceiver {
    fn target(&self) -> String {
        "nowhere".to_owned()
    }

    fn timeout(&self) -> Duration {
        TIMEOUT
    }
}

impl Notifier for SimulatedReceiver {
    /// Simulates one attempt according to the current behaviour of the receiver, and reports its
    /// arrival to the checker. `power` is cancelled when the sending node loses power. A `Silent`
    /// receiver gets the notification but never responds. `up_to` is a random time in milliseconds.
    fn deliver<'a>(
        &'a self,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<Option<Text>, DeliveryError>> {
        Box::pin(async move {
            let behaviour = self.mode.behaviour();
            // Every receiver is slow at times, so that attempts of two leaders overlap.
            let is_slow = behaviour == Behaviour::Slow || rand::rng().random_ratio(1, 8);
            tokio::time::sleep(up_to(if is_slow { 6_000 } else { 10 })).await;

            // A sender that has lost power never learns the result, so its attempt never ends.
            match behaviour {
                _ if self.power.is_cancelled() => return std::future::pending().await,
                Behaviour::Down => return failed(None, "connection refused"),
                Behaviour::Busy => {
                    let retry_after = Duration::from_secs(2);
                    return failed(Some(retry_after), "too many requests");
                }
                Behaviour::Well | Behaviour::Silent | Behaviour::Slow => {}
            }

            // The request is already sent, so it arrives even if the sender loses power.
            let (answer, answered) = oneshot::channel();
            let checker = self.checker.clone();
            let message = notification.clone();
            let may_duplicate = self.may_duplicate;
            tokio::spawn(async move {
                tokio::time::sleep(up_to(10)).await;
                checker.arrived(&message, may_duplicate);
                if behaviour != Behaviour::Silent {
                    tokio::time::sleep(up_to(10)).await;
                    answer.send(()).ok();
                }
            });

            // If the receiver is silent or the power is lost by now, the attempt never ends.
            match answered.await {
                Ok(()) if !self.power.is_cancelled() => Ok(None),
                Ok(()) | Err(_) => std::future::pending().await,
            }
        })
    }
}
