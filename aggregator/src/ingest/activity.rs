//! Stores incident activity: the journal entries that an agent sends to show what an incident's
//! processes did.
//!
//! Activity goes through Raft like alerts do, but at the lowest priority. A member proposes only a
//! few activity messages at a time. If a message has to wait too long, it's deferred, and the agent
//! sends it again later.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use tiercel_alert::{FieldValue, Text};
use tiercel_linux::{is_packaged_program, is_private_address};
use tiercel_proto::journal::{
    self, ACTIVITY_BYTES_MAX, ACTIVITY_ENTRIES_MAX, ENTRIES_FIELD, TEXT_BYTES_MAX,
};
use tiercel_proto::v1::activity_ack::Outcome;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::{self, JournalEntry, OriginFields};
use tiercel_state::{Batch, Item, Numbering, Sender, SenderKind, StoredAlert};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::parse::Parser;
use super::submit::AlertSubmitter;

/// How long a message waits for its turn before it's deferred.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// The maximum message size, including the entries, their framing and the origin.
const MESSAGE_BYTES_MAX: usize = 2 * ACTIVITY_BYTES_MAX;

/// Per-message limits on tags. Tags are the indicators used to find related incidents.
const TAGS_MAX: usize = 64;
const TAG_BYTES_MAX: usize = 512;

/// Stores an agent's activity with its incident and returns the outcome to send back. Drops the
/// message if the agent's stream closes while the message is waiting.
pub(super) async fn store(
    submitter: &AlertSubmitter,
    agent: &Text,
    activity: v1::Activity,
    stream_closed: CancellationToken,
) -> Outcome {
    // Each agent can have only one message competing for a permit, however many streams it opens.
    let acquire_permits = async {
        let agent_guard = submitter.activity_locks.acquire(agent).await;
        (agent_guard, submitter.activity_permits.acquire().await)
    };
    let _permits = tokio::select! {
        biased;
        permits = acquire_permits => permits,
        () = stream_closed.cancelled() => return Outcome::Deferred,
        () = sleep(WAIT_MAX) => return Outcome::Deferred,
    };

    let wrap = || wrap_in_alert(&submitter.parser, agent, activity);
    let Ok(Some(alert)) = tiercel_panic::contain(format_args!("activity from {agent}"), wrap)
    else {
        return Outcome::NoIncident;
    };

    // A follower may not have applied the alert that opened the incident yet.
    let cluster = &submitter.cluster;
    let has_incident = || {
        let now = cluster.now();
        cluster.read(|state| state.incident_for_activity(&alert, now).is_some())
    };
    if !has_incident() && cluster.catch_up().await.is_err() {
        return Outcome::Deferred;
    }
    if !has_incident() {
        return Outcome::NoIncident;
    }

    let batch = Batch {
        numbering: Numbering::Activity,
        items: vec![Item::Alert(alert)],
    };
    match submitter.submit(vec![batch], false).await {
        Ok(_) => Outcome::Stored,
        Err(_) => Outcome::Deferred,
    }
}

/// Wraps activity in an alert, since history blocks hold only alerts. The parser derives the origin
/// the same way as for the agent's real alerts.
pub(super) fn wrap_in_alert(
    parser: &Parser,
    agent: &Text,
    mut activity: v1::Activity,
) -> Option<StoredAlert> {
    for entry in &mut activity.entries {
        entry.origin.clear();
        entry.truncate(TEXT_BYTES_MAX);
    }

    // The agent can put arbitrary fields in the origin. A round trip through `OriginFields` drops
    // any that don't belong.
    let claimed = activity.origin.unwrap_or_default().to_alert("");
    let mut alert = OriginFields::from_alert(&claimed).to_alert(&activity.hostname);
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
        ..parser.parse_alert(&alert, sender).ok()?
    })
}

/// Collects the lineage's URLs, outside addresses and program hashes, except for programs in system
/// directories or images.
fn tags(entries: &[JournalEntry]) -> Arc<[Text]> {
    // Other incidents would present an inferred process's activity as this origin's own.
    let is_tracked = |entry: &&JournalEntry| entry.relation() == v1::Relation::Descendant;
    // An implant that runs as a unit is its own incident's server.
    let files = entries
        .iter()
        .filter(|entry| is_tracked(entry) || entry.relation() == v1::Relation::Server)
        .filter(|entry| !entry.is_from_image())
        .flat_map(JournalEntry::hashed_files);
    let entries = || entries.iter().filter(is_tracked);
    let hashes = files.filter_map(|(path, hash)| (!is_packaged_program(path)).then_some(hash));
    let urls = entries().flat_map(|entry| journal::urls(&entry.command_line));
    let servers = entries()
        .filter(|entry| entry.kind() == Kind::Connect)
        .filter_map(|entry| entry.target.parse::<SocketAddr>().ok())
        .map(|server| server.ip());
    let clients = entries().filter_map(|entry| entry.server_client.parse::<IpAddr>().ok());
    let addresses = servers
        .chain(clients)
        .map(|address| address.to_canonical())
        .filter(|address| !is_private_address(*address))
        .map(|address| Text::from(address.to_string()));

    let mut tags = BTreeSet::new();
    for tag in hashes.chain(urls).map(Text::from).chain(addresses) {
        if tag.len() <= TAG_BYTES_MAX && tags.len() < TAGS_MAX {
            tags.insert(tag);
        }
    }
    tags.into_iter().collect()
}

/// Returns whether a message is larger than a well-behaved agent would send.
pub(super) fn is_too_large(activity: &v1::Activity) -> bool {
    activity.entries.len() > ACTIVITY_ENTRIES_MAX || activity.encoded_len() > MESSAGE_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_skip_private_addresses_system_programs_and_bystanders() {
        let connect = |relation: v1::Relation, target: &str| JournalEntry {
            kind: Kind::Connect.into(),
            relation: relation.into(),
            target: target.to_owned(),
            script: "/usr/share/postgresql-common/pg_wrapper".to_owned(),
            script_sha256: "a".repeat(64),
            ..JournalEntry::default()
        };
        let entries = [
            connect(v1::Relation::Descendant, "[::ffff:203.0.113.80]:80"),
            connect(v1::Relation::Inferred, "198.51.100.2:443"),
            connect(v1::Relation::Descendant, "10.0.0.7:22"),
            connect(v1::Relation::Server, "198.51.100.1:443"),
        ];
        assert_eq!(*tags(&entries), [Text::from("203.0.113.80")]);
    }
}
