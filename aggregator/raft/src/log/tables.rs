//! The tables of the log file.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use openraft::EntryPayload;
use redb::{
    Database, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition, TableError,
    WriteTransaction,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tracing::warn;
use uuid::Uuid;

use super::error::LogError;
use super::write_marker::WriteMarker;
use crate::protocol::types::{Entry, LogId, NodeId, Vote};
use tiercel_state::codec::{self, UnknownFormat};

/// Encoded entries by log index.
const ENTRIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("entries");
/// Single values, such as the vote and the node ID.
const VALUES: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("values");

const VOTE: &str = "vote";
const COMMITTED: &str = "committed";
const PURGED: &str = "purged";
const NODE: &str = "node";
const DISK: &str = "disk";
const HAS_JOINED: &str = "invited";
/// Newest [format](tiercel_state::codec) of all entries that were ever written to the file.
const FORMAT: &str = "format";
/// Release that wrote the first entry of that format.
const RELEASE: &str = "release";
/// Number of transactions committed to the file.
const WRITES: &str = "writes";

/// Size of the checksum at the end of each entry and value.
const CHECKSUM_BYTES: usize = 4;

/// Size of the page cache. The latest entries are in memory anyway; the file is read only after a
/// restart and for peers that lag far behind.
const CACHE_BYTES: usize = 16 << 20;

/// The open log file.
#[derive(Debug)]
pub(super) struct Tables {
    database: Database,
    /// `None` if a test supplies the disk.
    marker: Option<Arc<WriteMarker>>,
}

/// The node that a log belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogOwner {
    /// ID of the node; `None` until one is assigned.
    pub node: Option<NodeId>,
    /// ID created with the log file. It reveals to peers that a log was lost and created again.
    pub disk: Uuid,
    /// Whether the node joined an existing cluster. Such a node must not bootstrap a new one.
    pub has_joined: bool,
}

/// Contents of the log file at the time when it is opened.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    /// Index and size in bytes of each entry.
    pub(super) sizes: Vec<(u64, usize)>,
    pub(super) last: Option<Entry>,
}

impl Tables {
    /// Opens or creates the log file and returns its owner. Fails if `node` is given and the log
    /// belongs to another node.
    pub(super) fn open(path: &Path, node: Option<NodeId>) -> Result<(Self, LogOwner), LogError> {
        Self::try_open(path, node).map_err(LogError::while_opening(path))
    }

    fn try_open(path: &Path, node: Option<NodeId>) -> Result<(Self, LogOwner), LogError> {
        let mut tables = Self::create(path, |builder| builder.create(path))?;
        if let Some((disk, writes)) = tables.writes()? {
            let (_, is_latest) = open_marker(path, disk, writes)?;
            if !is_latest {
                return Err(LogError::Reverted {
                    path: path.to_owned(),
                });
            }
        }

        let owner = tables.claim(path, node)?;
        let (marker, _) = open_marker(path, owner.disk, 0)?;
        tables.marker = Some(Arc::new(marker));
        Ok((tables, owner))
    }

    /// Opens a log on a disk that is supplied by a test and can fail. There is no write marker.
    pub(super) fn open_on(
        disk: impl redb::StorageBackend,
        node: NodeId,
    ) -> Result<(Self, LogOwner), LogError> {
        let path = Path::new("disk of a test");
        let tables = Self::create(path, |builder| builder.create_with_backend(disk))?;
        let owner = tables.claim(path, Some(node))?;
        Ok((tables, owner))
    }

    fn create(
        path: &Path,
        create: impl FnOnce(&redb::Builder) -> Result<Database, redb::DatabaseError>,
    ) -> Result<Self, LogError> {
        // Corruption must be detected before this node votes or becomes the leader.
        let database = create(
            Database::builder()
                .set_cache_size(CACHE_BYTES)
                .set_check_integrity_on_open(true),
        )
        .map_err(|error| LogError::Open {
            path: path.to_owned(),
            source: redb::Error::from(error).into(),
        })?;
        Ok(Self {
            database,
            marker: None,
        })
    }

    /// Returns the disk ID and the number of writes; `None` if the log is new.
    fn writes(&self) -> Result<Option<(Uuid, u64)>, LogError> {
        let transaction = self.database.begin_read().map_err(LogError::read)?;
        let values = match transaction.open_table(VALUES) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(None),
            opened => opened.map_err(LogError::read)?,
        };
        let Some(disk) = value(&values, DISK)? else {
            return Ok(None);
        };
        Ok(Some((disk, value(&values, WRITES)?.unwrap_or_default())))
    }

    pub(super) fn begin(&self) -> Result<Transaction, LogError> {
        let mut changes = self.database.begin_write().map_err(LogError::write)?;
        changes
            .set_durability(redb::Durability::Immediate)
            .map_err(LogError::write)?;
        Ok(Transaction {
            changes,
            marker: self.marker.clone(),
        })
    }

    /// Reads consecutive entries with a total size of at most `bytes_max`, but at least one entry.
    pub(super) fn read(
        &self,
        indexes: RangeInclusive<u64>,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, LogError> {
        let transaction = self.database.begin_read().map_err(LogError::read)?;
        let table = transaction.open_table(ENTRIES).map_err(LogError::read)?;
        let mut entries = Vec::new();
        let mut bytes = 0;
        for row in table.range(indexes).map_err(LogError::read)? {
            let (index, value) = row.map_err(LogError::read)?;
            bytes += value.value().len();
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(decode_entry(index.value(), value.value())?);
        }
        Ok(entries)
    }

    /// Creates an empty log with a new disk ID, for a node that starts a new cluster from a
    /// snapshot. The term of `vote` must be higher than all terms before. The marker is created
    /// when the log is opened.
    pub(super) fn create_new(
        path: &Path,
        node: NodeId,
        disk: Uuid,
        vote: &Vote,
    ) -> Result<(), LogError> {
        let tables = Self::create(path, |builder| builder.create(path))?;
        tables.claim(path, Some(node))?;
        let transaction = tables.begin()?;
        transaction.set(DISK, &disk)?;
        transaction.set_vote(vote)?;
        transaction.commit()
    }

    /// Records that the node joined a cluster, which assigned this ID.
    pub(super) fn set_joined(&self, node: NodeId) -> Result<(), LogError> {
        let transaction = self.begin()?;
        transaction.set(NODE, &node)?;
        transaction.set(HAS_JOINED, &true)?;
        transaction.commit()
    }

    /// Records the owner of a new log. For an existing log, verifies that it belongs to `node` and
    /// that this release can read it. If `node` is `None`, the log may belong to any node, and a
    /// new log gets only its disk ID.
    fn claim(&self, path: &Path, node: Option<NodeId>) -> Result<LogOwner, LogError> {
        let transaction = self.begin()?;
        let owner = {
            let mut values = transaction
                .changes
                .open_table(VALUES)
                .map_err(LogError::write)?;
            if let Some(format) = value(&values, FORMAT)? {
                let release: String = value(&values, RELEASE)?.unwrap_or_default();
                UnknownFormat::check(format, format_args!("release {release}")).map_err(
                    |reason| LogError::UnknownFormat {
                        path: path.to_owned(),
                        reason,
                    },
                )?;
            }

            let known = value::<NodeId>(&values, NODE)?;
            if let (Some(found), Some(expected)) = (known, node)
                && found != expected
            {
                return Err(LogError::OtherNode {
                    path: path.to_owned(),
                    found,
                    expected,
                });
            }

            let owner = LogOwner {
                node: known.or(node),
                disk: value::<Uuid>(&values, DISK)?.unwrap_or_else(Uuid::new_v4),
                has_joined: value::<bool>(&values, HAS_JOINED)?.unwrap_or_default(),
            };
            set(&mut values, DISK, &owner.disk)?;
            if let Some(node) = owner.node {
                set(&mut values, NODE, &node)?;
            }

            // Opening the table creates it in a new log.
            transaction
                .changes
                .open_table(ENTRIES)
                .map_err(LogError::write)?;
            owner
        };

        transaction.commit()?;
        Ok(owner)
    }

    pub(super) fn inspect(&self, path: &Path) -> Result<Found, LogError> {
        self.try_inspect(path)
            .map_err(LogError::while_opening(path))
    }

    fn try_inspect(&self, path: &Path) -> Result<Found, LogError> {
        let transaction = self.database.begin_read().map_err(LogError::read)?;
        let values = transaction.open_table(VALUES).map_err(LogError::read)?;
        let mut found = Found {
            vote: value(&values, VOTE)?,
            committed: value(&values, COMMITTED)?,
            purged: value(&values, PURGED)?,
            ..Found::default()
        };
        inspect_entries(path, &transaction, &mut found)?;
        Ok(found)
    }
}

fn open_marker(path: &Path, disk: Uuid, writes: u64) -> Result<(WriteMarker, bool), LogError> {
    WriteMarker::open(path, disk, writes).map_err(|source| LogError::WriteMarker {
        path: path.to_owned(),
        source: source.into(),
    })
}

/// Adds the sizes of all entries and the last entry to `found`. Fails if an entry is missing.
fn inspect_entries(
    path: &Path,
    transaction: &ReadTransaction,
    found: &mut Found,
) -> Result<(), LogError> {
    let table = transaction.open_table(ENTRIES).map_err(LogError::read)?;
    for row in table.iter().map_err(LogError::read)? {
        let (index, value) = row.map_err(LogError::read)?;
        let index = index.value();
        if let Some((previous, _)) = found.sizes.last()
            && index != previous + 1
        {
            return Err(LogError::Hole {
                path: path.to_owned(),
                missing: previous + 1,
            });
        }
        found.sizes.push((index, value.value().len()));
    }

    if let Some((index, value)) = table.last().map_err(LogError::read)? {
        found.last = Some(decode_entry(index.value(), value.value())?);
    }
    Ok(())
}

/// Changes that become durable together.
pub(super) struct Transaction {
    changes: WriteTransaction,
    marker: Option<Arc<WriteMarker>>,
}

impl Transaction {
    /// Appends encoded entries. `format` is the newest format among them.
    pub(super) fn append(&self, entries: &[(u64, Vec<u8>)], format: u32) -> Result<(), LogError> {
        let mut values = self.changes.open_table(VALUES).map_err(LogError::write)?;
        if format > value(&values, FORMAT)?.unwrap_or_default() {
            set(&mut values, FORMAT, &format)?;
            set(&mut values, RELEASE, &codec::RELEASE)?;
        }
        let mut table = self.changes.open_table(ENTRIES).map_err(LogError::write)?;
        for (index, bytes) in entries {
            table
                .insert(index, bytes.as_slice())
                .map_err(LogError::write)?;
        }
        Ok(())
    }

    pub(super) fn remove_from(&self, first: u64) -> Result<(), LogError> {
        let mut table = self.changes.open_table(ENTRIES).map_err(LogError::write)?;
        table
            .retain_in(first.., |_, _| false)
            .map_err(LogError::write)
    }

    pub(super) fn purge(&self, through: &LogId) -> Result<(), LogError> {
        let mut table = self.changes.open_table(ENTRIES).map_err(LogError::write)?;
        table
            .retain_in(..=through.index, |_, _| false)
            .map_err(LogError::write)?;
        self.set(PURGED, through)
    }

    pub(super) fn set_vote(&self, vote: &Vote) -> Result<(), LogError> {
        self.set(VOTE, vote)
    }

    pub(super) fn set_committed(&self, committed: &LogId) -> Result<(), LogError> {
        self.set(COMMITTED, committed)
    }

    /// Makes the changes durable, then updates the write marker.
    pub(super) fn commit(self) -> Result<(), LogError> {
        let writes = {
            let mut values = self.changes.open_table(VALUES).map_err(LogError::write)?;
            let writes = value::<u64>(&values, WRITES)?.unwrap_or_default() + 1;
            set(&mut values, WRITES, &writes)?;
            writes
        };
        self.changes.commit().map_err(LogError::write)?;
        if let Some(Err(error)) = self.marker.map(|marker| marker.set(writes)) {
            warn!(%error, "failed to update write marker: a truncated log may not be detected");
        }
        Ok(())
    }

    fn set(&self, name: &str, to: &impl Serialize) -> Result<(), LogError> {
        let mut table = self
            .changes
            .open_table(VALUES)
            .map_err(|error: TableError| LogError::write(error))?;
        set(&mut table, name, to)
    }
}

/// Returns the format of the command in an entry, if this release can decode it.
pub(super) fn entry_format(entry: &Entry) -> Result<u32, UnknownFormat> {
    let EntryPayload::Normal(encoded) = &entry.payload else {
        return Ok(0);
    };
    encoded.check().map(|()| encoded.format())
}

pub(super) fn encode_entry(entry: &Entry) -> Result<Vec<u8>, LogError> {
    let index = entry.log_id.index;
    let bytes = postcard::to_stdvec(entry).map_err(|source| LogError::Encode { index, source })?;
    Ok(with_checksum(&index.to_be_bytes(), bytes))
}

fn decode_entry(index: u64, bytes: &[u8]) -> Result<Entry, LogError> {
    decode(&index.to_be_bytes(), bytes, || format!("log entry {index}"))
}

/// Appends a checksum of key and bytes, which also detects bytes that are stored under a wrong key.
fn with_checksum(key: &[u8], mut bytes: Vec<u8>) -> Vec<u8> {
    let checksum = checksum(key, &bytes);
    bytes.extend(checksum);
    bytes
}

fn checksum(key: &[u8], bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(key);
    hasher.update(bytes);
    hasher.finalize().to_be_bytes()
}

fn decode<T: DeserializeOwned>(
    key: &[u8],
    bytes: &[u8],
    what: impl Fn() -> String,
) -> Result<T, LogError> {
    match bytes.split_last_chunk() {
        Some((body, found)) if *found == checksum(key, body) => {
            postcard::from_bytes(body).map_err(LogError::decode(what()))
        }
        Some(_) | None => Err(LogError::Damaged { what: what() }),
    }
}

fn value<T: DeserializeOwned>(
    table: &impl ReadableTable<&'static str, &'static [u8]>,
    name: &str,
) -> Result<Option<T>, LogError> {
    let Some(bytes) = table.get(name).map_err(LogError::read)? else {
        return Ok(None);
    };
    decode(name.as_bytes(), bytes.value(), || {
        format!("`{name}` in the log")
    })
    .map(Some)
}

fn set(
    table: &mut redb::Table<'_, &'static str, &'static [u8]>,
    name: &str,
    to: &impl Serialize,
) -> Result<(), LogError> {
    let bytes = postcard::to_stdvec(to).map_err(LogError::decode(name))?;
    table
        .insert(name, with_checksum(name.as_bytes(), bytes).as_slice())
        .map_err(LogError::write)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_of_a_newer_format_is_rejected_with_the_release_that_reads_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log.redb");
        let (tables, _) = Tables::open(&path, Some(1)).unwrap();
        for (format, is_known) in [
            (codec::FORMAT, true),
            (codec::FORMAT + 1, false),
            (codec::FORMAT, false),
        ] {
            let transaction = tables.begin().unwrap();
            transaction.append(&[], format).unwrap();
            transaction.commit().unwrap();
            match tables.claim(&path, Some(1)) {
                Ok(_) => assert!(is_known, "format {format}"),
                Err(error) => assert!(
                    !is_known && error.to_string().contains("; install release "),
                    "{error}"
                ),
            }
        }
    }

    #[test]
    fn log_of_a_development_build_is_rejected_and_keeps_its_contents() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log.redb");
        let (tables, _) = Tables::open(&path, Some(1)).unwrap();
        let transaction = tables.begin().unwrap();
        transaction.append(&[(1, b"old".to_vec())], 4).unwrap();
        transaction.commit().unwrap();
        let writes = tables.writes().unwrap();
        drop(tables);

        let error = Tables::open(&path, Some(1)).unwrap_err().to_string();
        let start = format!("failed to open log {}: it has format 4, ", path.display());
        assert!(
            error.starts_with(&start) && error.ends_with("start with an empty `data_dir`"),
            "{error}"
        );

        let tables = Tables::create(&path, |builder| builder.open(&path)).unwrap();
        assert_eq!(tables.writes().unwrap(), writes);
        let transaction = tables.database.begin_read().unwrap();
        let entries = transaction.open_table(ENTRIES).unwrap();
        assert_eq!(entries.get(1).unwrap().unwrap().value(), b"old");
    }

    #[test]
    fn log_without_its_latest_writes_and_that_of_another_node_are_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let (path, copy) = (folder.path().join("log.redb"), folder.path().join("copy"));
        let vote = |term| {
            let transaction = Tables::open(&path, Some(1)).unwrap().0.begin().unwrap();
            transaction.set_vote(&Vote::new(term, 1)).unwrap();
            transaction.commit().unwrap();
        };
        vote(1);
        std::fs::copy(&path, &copy).unwrap();
        vote(2);
        vote(3);
        let other = folder.path().join("other.redb");
        Tables::open(&other, Some(1)).unwrap();
        for replacement in [copy, other] {
            std::fs::copy(replacement, &path).unwrap();
            for _ in 0..2 {
                let error = Tables::open(&path, Some(1)).unwrap_err();
                assert!(matches!(error, LogError::Reverted { .. }), "{error}");
            }
        }
    }

    #[test]
    fn damaged_entry_is_rejected() {
        let entry = openraft::testing::blank_ent::<crate::TypeConfig>(2, 1, 7);
        let bytes = encode_entry(&entry).unwrap();
        assert_eq!(decode_entry(7, &bytes).unwrap(), entry);
        assert!(decode_entry(8, &bytes).is_err(), "it belongs elsewhere");
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(decode_entry(7, &flipped).is_err(), "bit {bit}");
        }
    }
}
