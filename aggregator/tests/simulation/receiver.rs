//! Simulated receivers whose behavior can change during a run.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use rand::RngExt as _;
use tiercel_alert::Text;
use tiercel_notify::{DeliveryError, Notifier, Receiver};
use tiercel_state::Notification;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::invariant_checker::InvariantChecker;
use super::up_to;

/// The timeout for one delivery attempt.
const TIMEOUT: Duration = Duration::from_secs(4);

/// How a receiver responds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Behavior {
    /// Accepts all notifications.
    Healthy,
    /// Refuses connections.
    Down,
    /// Accepts all notifications, but never responds.
    Silent,
    /// Responds late, sometimes after the sender has timed out.
    Slow,
    /// Rejects requests with a retry delay.
    Busy,
}

impl Behavior {
    pub(super) const ALL: [Self; 5] = [
        Self::Healthy,
        Self::Down,
        Self::Silent,
        Self::Slow,
        Self::Busy,
    ];
}

/// A receiver's current behavior. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(super) struct SharedBehavior(Arc<AtomicU32>);

impl SharedBehavior {
    pub(super) fn set(&self, behavior: Behavior) {
        self.0.store(behavior as u32, Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> Behavior {
        Behavior::ALL[self.0.load(Ordering::Relaxed) as usize]
    }
}

/// A member's handle to a receiver. The member gets a new handle each time it starts.
pub(super) struct SimulatedReceiver {
    pub(super) behavior: SharedBehavior,
    pub(super) checker: InvariantChecker,
    pub(super) allows_duplicates: bool,
    /// Canceled when the member loses power.
    pub(super) power: CancellationToken,
}

impl std::fmt::Debug for SimulatedReceiver {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.behavior.fmt(formatter)
    }
}

fn retryable_error(
    after: Option<Duration>,
    message: &'static str,
) -> Result<Option<Text>, DeliveryError> {
    Err(DeliveryError::Retryable {
        after,
        may_have_arrived: false,
        source: anyhow::anyhow!(message),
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
    /// Simulates one delivery attempt and reports any arrival to the checker.
    fn deliver<'a>(
        &'a self,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<Option<Text>, DeliveryError>> {
        Box::pin(async move {
            let behavior = self.behavior.get();
            // Every receiver is occasionally slow, so that attempts by two leaders can overlap.
            let is_slow = behavior == Behavior::Slow || rand::rng().random_ratio(1, 8);
            tokio::time::sleep(up_to(if is_slow { 6_000 } else { 10 })).await;

            // A sender that lost power never sees the result, so its attempt hangs.
            match behavior {
                _ if self.power.is_cancelled() => return std::future::pending().await,
                Behavior::Down => return retryable_error(None, "connection refused"),
                Behavior::Busy => {
                    let retry_after = Duration::from_secs(2);
                    return retryable_error(Some(retry_after), "too many requests");
                }
                Behavior::Healthy | Behavior::Silent | Behavior::Slow => {}
            }

            // The request is now in flight, so it arrives even if the sender loses power.
            let (response_tx, response_rx) = oneshot::channel();
            let checker = self.checker.clone();
            let message = notification.clone();
            let allows_duplicates = self.allows_duplicates;
            tokio::spawn(async move {
                tokio::time::sleep(up_to(10)).await;
                checker.on_arrival(&message, allows_duplicates);
                if behavior != Behavior::Silent {
                    tokio::time::sleep(up_to(10)).await;
                    response_tx.send(()).ok();
                }
            });

            // The attempt hangs if the receiver is silent or the sender has since lost power.
            match response_rx.await {
                Ok(()) if !self.power.is_cancelled() => Ok(None),
                Ok(()) | Err(_) => std::future::pending().await,
            }
        })
    }
}
