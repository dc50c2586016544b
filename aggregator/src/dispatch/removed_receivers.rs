//! Announces removed receivers, and handles the notifications that are still addressed to them.
//!
//! A removed receiver gets no more alerts. It gets a last message, and its open pages are still
//! acknowledged and resolved. Both use its definition from an earlier configuration version.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tiercel_aggregator_config::{CurrentConfig, SharedConfig, read_shared};
use tiercel_alert::{Alert, FieldValue, InternalRule, Priority, Text};
use tiercel_notify::InstrumentedNotifier;
use tiercel_raft::Cluster;
use tiercel_state::{
    Admission, Batch, Command, ConfigVersion, Content, Item, Notification, NotificationEvent,
    Numbering, Sender, StoredAlert, Target, UnixMillis, internal_alert,
};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::attempt::{self, Delivered, Failure, Outcome};
use super::crash_guard::CrashGuard;
use super::failover::Contact;
use crate::ingest::Parser;

/// How often to look for removed receivers. This member can become the leader at any time.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Receivers are often removed because they no longer exist, so they get only a few attempts.
const ATTEMPTS_MAX: u32 = 4;

const FORGOTTEN_ERROR: &str =
    "the receiver was removed, and its definition is no longer stored; close the page manually";

/// Announces removed receivers while this member is the leader, until `stop` is canceled. Must be
/// called inside a tokio runtime.
pub fn announce_removals(cluster: Cluster, parser: Parser, stop: CancellationToken) {
    tokio::spawn(stop.run_until_cancelled_owned(async move {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if cluster.ensure_leader().is_ok()
                && let Err(error) = update_receivers(&cluster, &parser).await
            {
                debug!(%error, "failed to record the list of receivers, retrying");
            }
        }
    }));
}

/// Commits the list of receivers if it has changed, along with the announcements.
async fn update_receivers(cluster: &Cluster, parser: &Parser) -> anyhow::Result<()> {
    let active_version = parser.config().status().version;
    let config = parser.config().get();
    let names: BTreeSet<Text> = config.receivers.names().map(Text::from).collect();

    let change = cluster.read(|state| {
        let version = state.config().current()?;
        (version.number == active_version && *state.receivers() != names)
            .then(|| (version.clone(), state.receivers() - &names))
    });
    let Some((version, removed)) = change else {
        return Ok(());
    };

    let now = cluster.now();
    let mut batches = Vec::new();
    let mut last_messages = Vec::new();
    for receiver in removed {
        let alert = |priority| {
            parser.parse_alert(
                &removal_alert(&receiver, &version, priority, now),
                Sender::cluster(),
            )
        };
        batches.push(Batch {
            numbering: Numbering::Direct,
            items: vec![Item::Alert(alert(Priority::Warning)?)],
        });
        last_messages.push(StoredAlert {
            targets: [Target::ungrouped(receiver.clone())].into(),
            muted_by: None,
            ..alert(Priority::Informational)?
        });
    }

    let alerts = Admission {
        received_at: now,
        policy: config.policy,
        batches,
    };
    cluster
        .propose(Command::UpdateReceivers {
            names,
            alerts,
            last_messages,
        })
        .await?;
    Ok(())
}

fn removal_alert(
    receiver: &Text,
    version: &ConfigVersion,
    priority: Priority,
    now: UnixMillis,
) -> Alert {
    let ConfigVersion { number, author, .. } = version;
    let message = format!(
        "Receiver {receiver} gets no more alerts, because it is not in configuration version \
         {number}, which {author} applied. If it has open pages, resolve their incidents before \
         you revoke its secret. For details, run `tiercelctl config history`."
    );

    // The version keeps a later removal from being deduplicated against this one.
    let origin = format!("removal of receiver {receiver} in version {number}");
    Alert {
        fields: vec![
            ("origin.name".into(), FieldValue::Text(origin.into())),
            ("receiver.name".into(), FieldValue::Text(receiver.clone())),
        ],
        ..internal_alert(InternalRule::ReceiverRemoved, priority, &message, now)
    }
}

/// Whether a notification tells its receiver that it was removed. Unlike the alert for the other
/// receivers, it belongs to no incident.
pub(super) fn is_last_message(notification: &Notification) -> bool {
    matches!(&notification.content, Content::Finding(finding)
        if &*finding.alert.rule == InternalRule::ReceiverRemoved.name()
            && finding.sender == Sender::cluster()
            && finding.incident.is_none())
}

/// Paging services identify a message by its key, so their references are empty.
fn is_page(reference: Option<&str>) -> bool {
    reference == Some("")
}

/// Delivers the notifications of removed receivers.
pub(super) struct RemovedReceivers {
    cluster: Cluster,
    config: CurrentConfig,
    guard: CrashGuard,
    /// The stored configuration versions that have been parsed, by number.
    parsed: Mutex<BTreeMap<u64, Arc<SharedConfig>>>,
}

impl RemovedReceivers {
    pub(super) fn new(cluster: Cluster, config: CurrentConfig, guard: CrashGuard) -> Self {
        Self {
            cluster,
            config,
            guard,
            parsed: Mutex::default(),
        }
    }

    /// Sends a notification to its removed receiver, redirects it to `substitute`, or skips it.
    pub(super) async fn notify(
        &self,
        substitute: &InstrumentedNotifier,
        notification: &Notification,
        deadline: Instant,
        suspect_content: bool,
    ) -> Outcome<Delivered> {
        use NotificationEvent::{Acknowledged, Alert, Changed, Expired, Open, Resolved};

        match notification.event {
            Alert if is_last_message(notification) => {}
            Acknowledged { .. } | Resolved { .. } if is_page(notification.reference.as_deref()) => {
            }
            Alert => {
                // The substitute can't edit or reply to the removed receiver's messages.
                let message = Notification {
                    reference: None,
                    thread: None,
                    ..notification.clone()
                };
                return attempt::notify(
                    &self.guard,
                    substitute,
                    &message,
                    deadline,
                    suspect_content,
                )
                .await;
            }
            Open | Expired | Changed(_) | Acknowledged { .. } | Resolved { .. } => {
                return Outcome::unsent(Ok(Delivered::default()));
            }
        }

        let mut outcome = self.send(notification, deadline).await;
        if let Err(failure) = &mut outcome.result {
            failure.is_permanent |= notification.attempt >= ATTEMPTS_MAX;
        }
        outcome
    }

    async fn send(&self, notification: &Notification, deadline: Instant) -> Outcome<Delivered> {
        let receiver = &notification.receiver;
        let Some(config) = self.last_config_with(receiver).await else {
            return Outcome::unsent(Err(Failure::permanent(FORGOTTEN_ERROR.to_owned())));
        };

        match config.receivers.notifier(receiver) {
            Some(notifier) => {
                send_without_opening_page(&self.guard, notifier, notification, deadline).await
            }
            None if config.receivers.is_unavailable(receiver) => Outcome {
                result: Err(Failure {
                    message: "the receiver was removed, and its files can no longer be read"
                        .to_owned(),
                    ..Failure::default()
                }),
                contact: Contact::Unreachable,
                warning: None,
            },
            // Archives get only the alerts in the history.
            None => Outcome::unsent(Ok(Delivered::default())),
        }
    }

    /// Returns the newest stored configuration version that defines a receiver.
    async fn last_config_with(&self, receiver: &str) -> Option<Arc<SharedConfig>> {
        let texts: BTreeMap<u64, Text> = self.cluster.read(|state| {
            let versions = state.config().iter();
            versions
                .filter_map(|version| Some((version.number, version.text.clone()?)))
                .collect()
        });

        // A version with an unavailable receiver is parsed again, in case its files are back.
        let mut parsed = self.parsed.lock().await;
        parsed.retain(|number, config| {
            texts.contains_key(number) && !config.receivers.is_unavailable(receiver)
        });

        for (number, text) in texts.into_iter().rev() {
            let config = match parsed.get(&number) {
                Some(config) => config.clone(),
                None => Arc::new(self.parse(text).await?),
            };
            parsed.insert(number, config.clone());
            if config.receivers.contains(receiver) {
                return Some(config);
            }
        }
        None
    }

    async fn parse(&self, text: Text) -> Option<SharedConfig> {
        let directories = self.config.directories();
        let parse = move || read_shared("earlier shared configuration", &text, &directories).0;
        tokio::task::spawn_blocking(parse).await.ok()?
    }
}

/// Sends a notification. If that triggers a page, resolves the page, because nothing else would.
async fn send_without_opening_page(
    guard: &CrashGuard,
    notifier: &InstrumentedNotifier,
    notification: &Notification,
    deadline: Instant,
) -> Outcome<Delivered> {
    let suspect_content = false;
    let outcome = attempt::notify(guard, notifier, notification, deadline, suspect_content).await;
    let delivered = outcome.result.as_ref().ok();
    let reference = delivered.and_then(|delivered| delivered.reference.clone());
    if notification.event != NotificationEvent::Alert || !is_page(reference.as_deref()) {
        return outcome;
    }

    let resolution = Notification {
        // A receiver that deduplicates would ignore a second request with the same key.
        key: uuid::Uuid::new_v5(&notification.key, b"resolved"),
        event: NotificationEvent::Resolved {
            by: "Tiercel".into(),
            note: "the receiver was removed".into(),
            classification: None,
        },
        reference,
        ..notification.clone()
    };
    attempt::notify(guard, notifier, &resolution, deadline, suspect_content).await
}
