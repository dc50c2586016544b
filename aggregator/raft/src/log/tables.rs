//! The redb tables in the log file.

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
use crate::protocol::types::{Entry, LogId, MemberId, Vote};
use tiercel_state::codec::{self, UnknownFormat};

/// Encoded entries by log index.
const ENTRIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("entries");
/// Single values, such as the vote and the member ID.
const VALUES: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("values");

const VOTE: &str = "vote";
const COMMITTED: &str = "committed";
const PURGED: &str = "purged";
const MEMBER_ID: &str = "node";
const DISK_ID: &str = "disk";
const HAS_JOINED: &str = "invited";
/// Newest entry [format](tiercel_state::codec) ever written to the file.
const FORMAT: &str = "format";
/// The release that wrote this file's first entry in the format stored under [`FORMAT`].
const RELEASE: &str = "release";
/// Number of transactions committed to the file.
const WRITE_COUNT: &str = "writes";

/// Size of the checksum at the end of each entry and value.
const CHECKSUM_BYTES: usize = 4;

/// Page cache size. Every written page enters the cache, but few are read again: recent entries are
/// already in memory, and older ones are only read in sequence.
pub(super) const CACHE_BYTES: usize = 2 << 20;

/// The open log file.
#[derive(Debug)]
pub(super) struct Tables {
    database: Database,
    /// `None` if a test supplies the disk.
    marker: Option<Arc<WriteMarker>>,
}

/// The member that a log belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogOwner {
    /// The member ID, or `None` until one is assigned.
    pub member_id: Option<MemberId>,
    /// A random ID that is generated when the log file is created, so that peers can detect a log
    /// that was lost and recreated.
    pub disk_id: Uuid,
    /// Whether the member joined an existing cluster, in which case it must not bootstrap a new
    /// one.
    pub has_joined: bool,
}

/// The contents of the log file when it was opened.
#[derive(Debug, Default)]
pub(super) struct LogContents {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    /// Index and size in bytes of each entry.
    pub(super) sizes: Vec<(u64, usize)>,
    pub(super) last: Option<Entry>,
}

impl Tables {
    /// Opens or creates the log file and returns its owner. Fails if `member_id` is given and the
    /// log belongs to another member.
    pub(super) fn open(
        path: &Path,
        member_id: Option<MemberId>,
    ) -> Result<(Self, LogOwner), LogError> {
        Self::try_open(path, member_id).map_err(LogError::while_opening(path))
    }

    fn try_open(path: &Path, member_id: Option<MemberId>) -> Result<(Self, LogOwner), LogError> {
        let mut tables = Self::create(path, |builder| builder.create(path))?;
        if let Some((disk_id, write_count)) = tables.disk_and_write_count()? {
            let (_, is_latest) = open_marker(path, disk_id, write_count)?;
            if !is_latest {
                return Err(LogError::Reverted {
                    path: path.to_owned(),
                });
            }
        }

        let owner = tables.claim(path, member_id)?;
        let (marker, _) = open_marker(path, owner.disk_id, 0)?;
        tables.marker = Some(Arc::new(marker));
        Ok((tables, owner))
    }

    /// Opens a log on a test disk that can inject failures. There is no write marker.
    pub(super) fn open_on(
        disk: impl redb::StorageBackend,
        member_id: MemberId,
    ) -> Result<(Self, LogOwner), LogError> {
        let path = Path::new("test disk");
        let tables = Self::create(path, |builder| builder.create_with_backend(disk))?;
        let owner = tables.claim(path, Some(member_id))?;
        Ok((tables, owner))
    }

    fn create(
        path: &Path,
        create: impl FnOnce(&redb::Builder) -> Result<Database, redb::DatabaseError>,
    ) -> Result<Self, LogError> {
        // Corruption must be detected before this member votes or becomes the leader.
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
    fn disk_and_write_count(&self) -> Result<Option<(Uuid, u64)>, LogError> {
        let transaction = self.database.begin_read().map_err(LogError::read)?;
        let values = match transaction.open_table(VALUES) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(None),
            result => result.map_err(LogError::read)?,
        };
        let Some(disk_id) = get_value(&values, DISK_ID)? else {
            return Ok(None);
        };
        Ok(Some((
            disk_id,
            get_value(&values, WRITE_COUNT)?.unwrap_or_default(),
        )))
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

    /// Reads consecutive entries totaling at most `bytes_max`. The first entry is returned
    /// regardless of its size.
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

    /// Creates an empty log, for starting a new cluster from a snapshot. The term in `vote` must be
    /// higher than any previous term. The write marker isn't created until the log is opened.
    pub(super) fn create_new(
        path: &Path,
        member_id: MemberId,
        disk_id: Uuid,
        vote: &Vote,
    ) -> Result<(), LogError> {
        let tables = Self::create(path, |builder| builder.create(path))?;
        tables.claim(path, Some(member_id))?;
        let transaction = tables.begin()?;
        transaction.set(DISK_ID, &disk_id)?;
        transaction.set_vote(vote)?;
        transaction.commit()
    }

    /// Records that this member joined a cluster, along with its assigned ID.
    pub(super) fn set_joined(&self, member_id: MemberId) -> Result<(), LogError> {
        let transaction = self.begin()?;
        transaction.set(MEMBER_ID, &member_id)?;
        transaction.set(HAS_JOINED, &true)?;
        transaction.commit()
    }

    /// Records the owner of a new log. For an existing log, verifies that it belongs to `member_id`
    /// and that this release can read it. If `member_id` is `None`, any owner is accepted, and a
    /// new log gets only a disk ID.
    fn claim(&self, path: &Path, member_id: Option<MemberId>) -> Result<LogOwner, LogError> {
        let transaction = self.begin()?;
        let owner = {
            let mut values = transaction
                .changes
                .open_table(VALUES)
                .map_err(LogError::write)?;
            if let Some(format) = get_value(&values, FORMAT)? {
                // Another format may encode the release differently.
                let release: String = get_value(&values, RELEASE)
                    .ok()
                    .flatten()
                    .unwrap_or_default();
                UnknownFormat::check(format, format_args!("release {release}")).map_err(
                    |reason| LogError::UnknownFormat {
                        path: path.to_owned(),
                        reason,
                    },
                )?;
            }

            let stored_id = get_value::<MemberId>(&values, MEMBER_ID)?;
            if let (Some(found), Some(expected)) = (stored_id, member_id)
                && found != expected
            {
                return Err(LogError::WrongMember {
                    path: path.to_owned(),
                    found,
                    expected,
                });
            }

            let owner = LogOwner {
                member_id: stored_id.or(member_id),
                disk_id: get_value::<Uuid>(&values, DISK_ID)?.unwrap_or_else(Uuid::new_v4),
                has_joined: get_value::<bool>(&values, HAS_JOINED)?.unwrap_or_default(),
            };
            set_value(&mut values, DISK_ID, &owner.disk_id)?;
            if let Some(member_id) = owner.member_id {
                set_value(&mut values, MEMBER_ID, &member_id)?;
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

    pub(super) fn inspect(&self, path: &Path) -> Result<LogContents, LogError> {
        self.try_inspect(path)
            .map_err(LogError::while_opening(path))
    }

    fn try_inspect(&self, path: &Path) -> Result<LogContents, LogError> {
        let transaction = self.database.begin_read().map_err(LogError::read)?;
        let values = transaction.open_table(VALUES).map_err(LogError::read)?;
        let mut contents = LogContents {
            vote: get_value(&values, VOTE)?,
            committed: get_value(&values, COMMITTED)?,
            purged: get_value(&values, PURGED)?,
            ..LogContents::default()
        };
        inspect_entries(path, &transaction, &mut contents)?;
        Ok(contents)
    }
}

fn open_marker(
    path: &Path,
    disk_id: Uuid,
    write_count: u64,
) -> Result<(WriteMarker, bool), LogError> {
    WriteMarker::open(path, disk_id, write_count).map_err(|source| LogError::WriteMarker {
        path: path.to_owned(),
        source: source.into(),
    })
}

/// Records each entry's size and the last entry in `contents`. Fails if an entry is missing.
fn inspect_entries(
    path: &Path,
    transaction: &ReadTransaction,
    contents: &mut LogContents,
) -> Result<(), LogError> {
    let table = transaction.open_table(ENTRIES).map_err(LogError::read)?;
    for row in table.iter().map_err(LogError::read)? {
        let (index, value) = row.map_err(LogError::read)?;
        let index = index.value();
        if let Some((previous, _)) = contents.sizes.last()
            && index != previous + 1
        {
            return Err(LogError::Hole {
                path: path.to_owned(),
                missing: previous + 1,
            });
        }
        contents.sizes.push((index, value.value().len()));
    }

    if let Some((index, value)) = table.last().map_err(LogError::read)? {
        contents.last = Some(decode_entry(index.value(), value.value())?);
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
        if format > get_value(&values, FORMAT)?.unwrap_or_default() {
            set_value(&mut values, FORMAT, &format)?;
            set_value(&mut values, RELEASE, &codec::RELEASE)?;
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
        let write_count = {
            let mut values = self.changes.open_table(VALUES).map_err(LogError::write)?;
            let write_count = get_value::<u64>(&values, WRITE_COUNT)?.unwrap_or_default() + 1;
            set_value(&mut values, WRITE_COUNT, &write_count)?;
            write_count
        };
        self.changes.commit().map_err(LogError::write)?;
        if let Some(Err(error)) = self.marker.map(|marker| marker.set(write_count)) {
            warn!(%error, "failed to update write marker: a truncated log may not be detected");
        }
        Ok(())
    }

    fn set(&self, name: &str, value: &impl Serialize) -> Result<(), LogError> {
        let mut table = self
            .changes
            .open_table(VALUES)
            .map_err(|error: TableError| LogError::write(error))?;
        set_value(&mut table, name, value)
    }
}

/// Returns the format of the entry's command, or 0 if the entry has no command. Fails if this
/// release can't decode that format.
pub(super) fn entry_format(entry: &Entry) -> Result<u32, UnknownFormat> {
    let EntryPayload::Normal(encoded) = &entry.payload else {
        return Ok(0);
    };
    encoded.check().map(|()| encoded.format())
}

pub(super) fn encode_entry(entry: &Entry) -> Result<Vec<u8>, LogError> {
    let index = entry.log_id.index;
    let bytes =
        tiercel_codec::encode(entry).map_err(|source| LogError::Encode { index, source })?;
    Ok(with_checksum(&index.to_be_bytes(), bytes))
}

fn decode_entry(index: u64, bytes: &[u8]) -> Result<Entry, LogError> {
    decode(&index.to_be_bytes(), bytes, || format!("log entry {index}"))
}

/// Appends a checksum to `bytes`. The checksum also covers `key`, to detect values stored under the
/// wrong key.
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
            tiercel_codec::decode(body).map_err(LogError::decode(what()))
        }
        Some(_) | None => Err(LogError::ChecksumMismatch { what: what() }),
    }
}

fn get_value<T: DeserializeOwned>(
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

fn set_value(
    table: &mut redb::Table<'_, &'static str, &'static [u8]>,
    name: &str,
    value: &impl Serialize,
) -> Result<(), LogError> {
    let bytes = tiercel_codec::encode(value).map_err(LogError::decode(name))?;
    table
        .insert(name, with_checksum(name.as_bytes(), bytes).as_slice())
        .map_err(LogError::write)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_newer_format_and_names_required_release() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log.redb");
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
    fn rejects_development_build_log_without_modifying_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log.redb");
        let (tables, _) = Tables::open(&path, Some(1)).unwrap();
        let transaction = tables.begin().unwrap();
        transaction.append(&[(1, b"old".to_vec())], 4).unwrap();
        transaction.commit().unwrap();
        let writes = tables.disk_and_write_count().unwrap();
        drop(tables);

        let error = Tables::open(&path, Some(1)).unwrap_err().to_string();
        let prefix = format!("failed to open log {}: found format 4, ", path.display());
        assert!(
            error.starts_with(&prefix) && error.ends_with("start with an empty `data_dir`"),
            "{error}"
        );

        let tables = Tables::create(&path, |builder| builder.open(&path)).unwrap();
        assert_eq!(tables.disk_and_write_count().unwrap(), writes);
        let transaction = tables.database.begin_read().unwrap();
        let entries = transaction.open_table(ENTRIES).unwrap();
        assert_eq!(entries.get(1).unwrap().unwrap().value(), b"old");
    }

    #[test]
    fn rejects_reverted_or_swapped_log() {
        let dir = tempfile::tempdir().unwrap();
        let (path, copy) = (dir.path().join("log.redb"), dir.path().join("copy"));
        let vote = |term| {
            let transaction = Tables::open(&path, Some(1)).unwrap().0.begin().unwrap();
            transaction.set_vote(&Vote::new(term, 1)).unwrap();
            transaction.commit().unwrap();
        };
        vote(1);
        std::fs::copy(&path, &copy).unwrap();
        vote(2);
        vote(3);
        let other = dir.path().join("other.redb");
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
    fn rejects_corrupt_entry() {
        let entry = openraft::testing::blank_ent::<crate::TypeConfig>(2, 1, 7);
        let bytes = encode_entry(&entry).unwrap();
        assert_eq!(decode_entry(7, &bytes).unwrap(), entry);
        assert!(decode_entry(8, &bytes).is_err(), "wrong index");
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(decode_entry(7, &flipped).is_err(), "bit {bit}");
        }
    }
}
