//! Test notifications.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiercel_aggregator_config::SharedConfig;
use tiercel_alert::{InternalRule, Priority, Text};
use tiercel_proto::Sequence;
use tiercel_rest::MemberTest;
use tiercel_state::{Notification, Sender, UnixMillis, direct_id, internal_alert};
use uuid::Uuid;

/// Sends a test notification from every member.
pub trait TestReceiver: Send + Sync + 'static {
    fn test<'a>(&'a self, test: &'a TestNotification) -> BoxFuture<'a, Vec<MemberTest>>;
}

/// A test notification. It is identical on all members, so a paging service pages only once.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TestNotification {
    pub receiver: Text,
    /// The user who requested the test.
    pub author: String,
    /// Unique to this test, so that receivers don't deduplicate repeated tests.
    pub key: Uuid,
    pub at: UnixMillis,
    /// Whether the result may quote the receiver, whose response can contain secrets.
    pub may_quote: bool,
    /// A member with older secrets would test the wrong ones.
    pub secrets_version: u64,
}

impl TestNotification {
    /// Sends the notification from this member.
    pub async fn send(&self, config: &SharedConfig, member_name: &str) -> MemberTest {
        let started = Instant::now();
        let result = self.deliver(config).await;
        let reference = result.as_ref().ok().and_then(Option::as_deref);

        MemberTest {
            member: member_name.to_owned(),
            delivered: result.is_ok(),
            skipped: false,
            duration_ms: u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX),
            error: result.as_ref().err().map(ToString::to_string),
            reference: reference.filter(|_| self.may_quote).map(str::to_owned),
        }
    }

    async fn deliver(&self, config: &SharedConfig) -> anyhow::Result<Option<Text>> {
        let Self {
            receiver,
            author,
            key,
            at,
            may_quote,
            ..
        } = self;
        let notifier = config.receivers.notifier(receiver).context(
            "this member cannot use the receiver; run `tiercelctl cluster doctor` for the reason",
        )?;

        let text =
            format!("{author} sent this test notification to {receiver}. No action is required.");
        let rule = InternalRule::TestNotification;
        let alert = internal_alert(rule, Priority::Informational, &text, *at);
        let alert = config
            .router
            .route((&alert).into(), Sender::cluster(), *at)?;

        // The alert is not stored, so it has no sequence number.
        let id = direct_id(&alert, Sequence(0));
        let notification = Notification {
            key: *key,
            ..Notification::for_alert(id, &alert, receiver.clone(), *at)?
        };

        // The receiver's configured timeout still applies.
        match notifier.deliver_within(Duration::MAX, &notification).await {
            Ok(reference) => Ok(reference),
            Err(error) if *may_quote => Err(error.into()),
            Err(error) => bail!(
                "{}; an admin can run this test for details",
                error.summary()
            ),
        }
    }
}
