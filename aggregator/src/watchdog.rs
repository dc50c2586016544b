//! Sends the watchdog, a periodic notification to an external dead man's switch. The watchdog is
//! delivered like any other notification, so it stops if there's no leader, no quorum or no
//! member that can reach the receiver. It's also withheld while nobody could be told of a failure.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use tiercel_aggregator_config::Watchdog;
use tiercel_alert::{InternalRule, Priority, Text};
use tiercel_health::{Check, State};
use tiercel_raft::Cluster;
use tiercel_state::{Audience, Command, Sender, StoredAlert, Target, UnixMillis, internal_alert};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error};

use crate::ingest::Parser;

/// How often to check whether a notification is due. The task polls because this member can become
/// the leader at any time.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Sends watchdog notifications while this member is the leader, until `stop` is canceled. Must be
/// called inside a tokio runtime.
pub fn start(cluster: Cluster, parser: Parser, stop: CancellationToken) {
    tokio::spawn(async move {
        let mut sent_at: Option<Instant> = None;
        while stop
            .run_until_cancelled(tokio::time::sleep(POLL_INTERVAL))
            .await
            .is_some()
        {
            let watchdog = parser.config().get().watchdog.clone();
            let Some(Watchdog { receiver, interval }) =
                watchdog.filter(|_| cluster.ensure_leader().is_ok())
            else {
                // Notify immediately after becoming the leader.
                sent_at = None;
                continue;
            };

            if sent_at.is_none_or(|at| at.elapsed() >= interval) && !is_mute(&cluster, &parser) {
                match send_watchdog(&cluster, &parser, &receiver).await {
                    Ok(()) => sent_at = Some(Instant::now()),
                    Err(error) => debug!(
                        error = format!("{error:#}"),
                        "failed to send watchdog, retrying"
                    ),
                }
            }
        }
    });
}

/// Returns whether an alert about a failure would be routed only to people whose receivers are
/// failing.
fn is_mute(cluster: &Cluster, parser: &Parser) -> bool {
    let failure = internal_alert(
        InternalRule::ComponentFailed,
        Priority::Error,
        "",
        cluster.now(),
    );
    let Ok(failure) = parser.parse_alert(&failure, Sender::cluster()) else {
        return false;
    };

    let checks = cluster.components().checks();
    let is_failing = |target: &Target| {
        let id = Check::Receiver.of(&target.receiver);
        checks
            .iter()
            .any(|check| check.id == id && check.state == State::Failed)
    };
    let targets = failure.targets.iter();
    let mut people = targets
        .filter(|target| target.audience != Audience::Integrations)
        .peekable();
    people.peek().is_some() && people.all(is_failing)
}

async fn send_watchdog(cluster: &Cluster, parser: &Parser, receiver: &Text) -> anyhow::Result<()> {
    let at = cluster.now();
    let alert = watchdog_alert(parser, receiver, at)
        .inspect_err(|error| error!(%error, "failed to create watchdog alert"))?;
    cluster
        .propose(Command::SendWatchdog {
            at,
            alert: alert.into(),
        })
        .await
        .context("failed to commit watchdog")
        .map(drop)
}

fn watchdog_alert(parser: &Parser, receiver: &Text, at: UnixMillis) -> anyhow::Result<StoredAlert> {
    let message =
        "The alert pipeline is working. If these notifications stop, check the aggregator cluster.";
    let alert = parser.parse_alert(
        &internal_alert(InternalRule::Watchdog, Priority::Informational, message, at),
        Sender::cluster(),
    )?;
    Ok(StoredAlert {
        targets: [Target::ungrouped(receiver.clone())].into(),
        muted_by: None,
        ..alert
    })
}
