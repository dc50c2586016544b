//! Stores the activity that agents send for their incidents.
//!
//! Activity takes the way of alerts through Raft, but has the lowest priority: a member proposes only
//! a few messages at a time, and agents keep their entries until it is their turn.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use tiercel_alert::{FieldValue, Text};
use tiercel_proto::journal::{
    self, ACTIVITY_BYTES_MAX, ACTIVITY_ENTRIES_MAX, ENTRIES_FIELD, TEXT_BYTES_MAX,
};
use tiercel_proto::v1::activity_ack::Outcome;
use tiercel_proto::v1::{self, JournalEntry, OriginFields};
use tiercel_state::{Batch, Item, Numbering, Sender, SenderKind, StoredAlert};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::submit::AlertSubmitter;

/// Limit for the messages that a member proposes at a time. An alert waits behind at most these.
pub(super) const IN_FLIGHT_MAX: usize = 8;

/// A message that has not had its turn after this time is deferred.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Limit for a whole message: its entries with their framing, and its origin.
const MESSAGE_BYTES_MAX: usize = 2 * ACTIVITY_BYTES_MAX;

/// Limits for the hashes and URLs of a message by which related incidents are found.
const TAGS_MAX: usize = 64;
const TAG_BYTES_MAX: usize = 512;

/// Stores the activity of an agent with its incident, and returns the answer for the agent. If the
/// stream of the agent ends before the message has its turn, the message is dropped.
pub(super) async fn store(
    submitter: &AlertSubmitter,
    agent: &Text,
    activity: v1::Activity,
    stream_end: CancellationToken,
) -> Outcome {
    // However many streams an agent opens, only one of its messages competes with those of others.
    let turns = async {
        let own_turn = submitter.activity_turns.take(agent).await;
        (own_turn, submitter.activity_permits.acquire().await)
    };
    let _turns = tokio::select! {
        biased;
        turns = turns => turns,
        () = stream_end.cancelled() => return Outcome::Deferred,
        () = sleep(WAIT_MAX) => return Outcome::Deferred,
    };

    let Some(stored) = to_stored(submitter, agent, activity) else {
        return Outcome::NoIncident;
    };

    // A follower may not have applied the alert yet that has begun the incident.
    let cluster = &submitter.cluster;
    let is_wanted = || {
        let now = cluster.now();
        cluster.read(|state| state.incident_of_activity(&stored, now).is_some())
    };
    if !is_wanted() && cluster.catch_up().await.is_err() {
        return Outcome::Deferred;
    }
    if !is_wanted() {
        return Outcome::NoIncident;
    }

    let batch = Batch {
        numbering: Numbering::Activity,
        items: vec![Item::Alert(stored)],
    };
    match submitter.submit(vec![batch], false).await {
        Ok(_) => Outcome::Stored,
        Err(_) => Outcome::Deferred,
    }
}

/// Converts activity to the form of an alert, which is what the blocks of the history hold. The parser
/// derives its origin as it does for the alerts of this agent.
fn to_stored(
    submitter: &AlertSubmitter,
    agent: &Text,
    mut activity: v1::Activity,
) -> Option<StoredAlert> {
    for entry in &mut activity.entries {
        entry.origin.clear();
        entry.shorten(TEXT_BYTES_MAX);
    }

    // The agent can claim any fields as its origin. Converting them to `OriginFields` and back
    // drops those that are not fields of an origin.
    let claimed = activity.origin.unwrap_or_default().to_alert("");
    let mut alert = OriginFields::of(&claimed).to_alert(&activity.hostname);
    alert.tags = tags(&activity.entries);
    let entries = journal::pack(activity.entries);
    alert.add_field(ENTRIES_FIELD, FieldValue::Text(entries.into()));

    let sender = Sender {
        kind: SenderKind::Agent,
        name: agent.clone(),
    };
    Some(StoredAlert {
        targets: Arc::default(),
        inhibitions: Arc::default(),
        ..submitter.parser.validate(&alert, sender).ok()?
    })
}

/// Returns the URLs in the entries, and the hashes of their programs except those of the system.
fn tags(entries: &[JournalEntry]) -> Arc<[Text]> {
    let files = entries.iter().flat_map(JournalEntry::hashed_files);
    let hashes =
        files.filter_map(|(path, hash)| (!journal::is_system_program(path)).then_some(hash));
    let urls = entries
        .iter()
        .flat_map(|it| journal::urls(&it.command_line));

    let mut tags = BTreeSet::new();
    for tag in hashes.chain(urls).filter(|tag| tag.len() <= TAG_BYTES_MAX) {
        if tags.len() < TAGS_MAX {
            tags.insert(tag);
        }
    }
    tags.into_iter().map(Text::from).collect()
}

/// Returns whether a message is larger than any that an agent makes.
pub(super) fn is_too_large(activity: &v1::Activity) -> bool {
    activity.entries.len() > ACTIVITY_ENTRIES_MAX || activity.encoded_len() > MESSAGE_BYTES_MAX
}
