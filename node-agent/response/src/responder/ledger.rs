//! What the responder must know after a restart: the budget, the active actions, the origins that have
//! alerted, and the records that the agent may not have stored.
//!
//! An action is written to the ledger before it is taken. A full disk must not stop an action, so
//! each write overwrites a spare file whose disk blocks are already allocated, and then exchanges
//! that file with the ledger. The files are not synced, because a power failure also ends every
//! pause and isolation.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use ring::digest::{SHA256, digest};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde::{Deserialize, Serialize};
use tiercel_agent_host::clock::now;
use tiercel_proto::response::{Action, Outcome, Record};

use super::cgroups::{Cgroup, CgroupRoot};
use crate::messages::{Entry, Origin, Verdict};

const FILE: &str = "ledger.json";
const SPARE_FILE: &str = "ledger.spare";

/// Both files have at least this size, which is room for a usual ledger with all its offenders.
const FILE_BYTES_MIN: usize = 128 << 10;

/// How long a responder waits for the previous one, which is undoing its actions.
const LOCK_WAIT: Duration = Duration::from_secs(5);

const HOUR_SECONDS: u64 = 3_600;
const OFFENCE_SECONDS: u64 = 24 * HOUR_SECONDS;

/// Beyond these limits, the oldest offender and the oldest record are forgotten.
const OFFENDERS_MAX: usize = 2_048;
const UNREPORTED_MAX: usize = 256;

/// A pause or an isolation.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Active {
    pub(super) entry: Entry,
    pub(super) cgroups: Vec<Cgroup>,
    pub(super) ends_boot_ns: u64,
}

/// The content of the file. Times are in seconds since 1970.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Content {
    /// When each action of the last hour was taken.
    pub(super) spent: Vec<u64>,
    /// When the ledger was found damaged. Nobody knows what was spent in the hour before.
    damaged_at: Option<u64>,
    /// When the last alert about the budget was raised.
    alarmed_at: Option<u64>,
    pub(super) is_suspended: bool,
    pub(super) active: Vec<Active>,
    /// The digest of each origin, with the time of an alert.
    offenders: BTreeMap<String, u64>,
    /// The records that the agent has not confirmed yet, by their receipts.
    unreported: BTreeMap<u64, Entry>,
    last_receipt: u64,
}

impl Content {
    /// Reads the file without its lock. A missing file is an empty ledger.
    pub(super) fn read(directory: &Path) -> io::Result<Self> {
        match fs::read(directory.join(FILE)) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map_err(|it| io::Error::new(ErrorKind::InvalidData, it)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error),
        }
    }
}

/// The ledger of a directory, which only one process has open.
#[derive(Debug)]
pub(super) struct Ledger {
    directory: PathBuf,
    _lock: File,
    content: Content,
    is_saved: bool,
    write_error: Option<String>,
}

impl Ledger {
    pub(super) fn open(directory: &Path) -> anyhow::Result<Self> {
        let deadline = Instant::now() + LOCK_WAIT;
        while Instant::now() < deadline {
            if let Some(ledger) = Self::try_open(directory)? {
                return Ok(ledger);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        bail!(
            "another responder uses {}; give each agent its own `response.directory`",
            directory.display()
        )
    }

    /// Returns `None` if another process has the ledger open.
    pub(super) fn try_open(directory: &Path) -> anyhow::Result<Option<Self>> {
        let failed = || format!("failed to use the directory {}", directory.display());
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)
            .with_context(failed)?;

        let lock = File::open(directory).with_context(failed)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(error)) => return Err(error).with_context(failed),
        }

        let content = match Content::read(directory) {
            Err(error) if error.kind() == ErrorKind::InvalidData => Content {
                damaged_at: Some(seconds_now()),
                ..Content::default()
            },
            content => content.with_context(failed)?,
        };
        let mut ledger = Self {
            directory: directory.to_owned(),
            _lock: lock,
            content,
            is_saved: false,
            write_error: None,
        };

        // Saving twice allocates the disk blocks of both the ledger and its spare file.
        ledger.save_if_possible();
        ledger.save_if_possible();
        Ok(Some(ledger))
    }

    pub(super) fn problem(&self) -> Option<String> {
        let damage = "the ledger was damaged, so the budget counts as used up for an hour";
        let damage = self.content.damaged_at.map(|_| damage.to_owned());
        self.write_error.clone().or(damage)
    }

    pub(super) fn active(&self) -> &[Active] {
        &self.content.active
    }

    /// Returns whether an action is in effect on all of these cgroups.
    pub(super) fn is_active(&self, action: Action, cgroups: &[Cgroup]) -> bool {
        let same_action = self
            .active()
            .iter()
            .filter(|it| it.entry.record.action == action);
        let covered = Vec::from_iter(same_action.flat_map(|it| &it.cgroups));
        !cgroups.is_empty() && cgroups.iter().all(|cgroup| covered.contains(&cgroup))
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.content.is_suspended
    }

    pub(super) fn set_suspended(&mut self, is_suspended: bool) {
        self.content.is_suspended = is_suspended;
        self.save_if_possible();
    }

    pub(super) fn spent_in_last_hour(&self) -> usize {
        match self.content.damaged_at {
            Some(_) => usize::MAX,
            None => self.content.spent.len(),
        }
    }

    /// Returns true at most once in an hour.
    pub(super) fn take_budget_alarm(&mut self) -> bool {
        let is_due = self.content.alarmed_at.is_none();
        if is_due {
            self.content.alarmed_at = Some(seconds_now());
            self.save_if_possible();
        }
        is_due
    }

    pub(super) fn has_offended(&self, origin: &Origin) -> bool {
        self.content.offenders.contains_key(&digest_of(origin))
    }

    pub(super) fn note_offender(&mut self, origin: &Origin) {
        let offenders = &mut self.content.offenders;
        offenders.insert(digest_of(origin), seconds_now());
        if offenders.len() > OFFENDERS_MAX
            && let Some((oldest, _)) = offenders.iter().min_by_key(|(_, at)| **at)
        {
            offenders.remove(&oldest.clone());
        }
        self.is_saved = false;
    }

    /// Writes the intent to act, and charges the budget. Returns the receipt of the record.
    pub(super) fn begin(&mut self, entry: &Entry, active: Option<Active>) -> anyhow::Result<u64> {
        let unknown = Verdict::failed(
            "the responder ended while it acted, so the action may have been taken",
        );
        let receipt = self.keep(entry.clone().ending(unknown));
        self.content.spent.push(seconds_now());
        self.content.active.extend(active);

        if let Err(error) = self.save() {
            self.content.spent.pop();
            self.confirm(receipt);
            self.deactivate(&entry.record.id);
            return Err(error);
        }
        Ok(receipt)
    }

    /// Replaces the intent by the result.
    pub(super) fn complete(&mut self, receipt: u64, entry: &Entry) {
        self.content.unreported.insert(receipt, entry.clone());
        self.save_if_possible();
    }

    pub(super) fn deactivate(&mut self, id: &str) {
        self.content.active.retain(|it| it.entry.record.id != id);
    }

    /// Ends the active action with the ID of `request`, and returns its record with the receipt. A pause
    /// that cannot be ended stays active, and expires again at `retry_boot_ns`.
    pub(super) fn undo(
        &mut self,
        request: Record,
        verdict: Verdict,
        root: Option<&CgroupRoot>,
        retry_boot_ns: u64,
    ) -> Option<(u64, Entry)> {
        let active = self
            .content
            .active
            .iter_mut()
            .find(|it| it.entry.record.id == request.id)?;
        let entry = Entry {
            record: Record {
                target: active.entry.record.target.clone(),
                ..request
            },
            origin: active.entry.origin.clone(),
        };

        let entry = match thaw(active, root) {
            Ok(()) => {
                self.deactivate(&entry.record.id);
                entry.ending(verdict)
            }
            Err(error) => {
                active.ends_boot_ns = retry_boot_ns;
                entry.ending(Verdict::new(
                    Outcome::Failed,
                    format!("it is still paused: {error}"),
                ))
            }
        };
        let receipt = self.keep(entry.clone());
        self.save_if_possible();
        Some((receipt, entry))
    }

    fn keep(&mut self, entry: Entry) -> u64 {
        let content = &mut self.content;
        if content.unreported.len() >= UNREPORTED_MAX {
            content.unreported.pop_first();
        }
        content.last_receipt += 1;
        content.unreported.insert(content.last_receipt, entry);
        content.last_receipt
    }

    pub(super) fn unreported(&self) -> BTreeMap<u64, Entry> {
        self.content.unreported.clone()
    }

    pub(super) fn confirm(&mut self, receipt: u64) {
        self.content.unreported.remove(&receipt);
        self.is_saved = false;
    }

    /// Forgets what is too old, and saves the minor changes.
    pub(super) fn maintain(&mut self) {
        self.content.forget_until(seconds_now());
        if !self.is_saved {
            self.save_if_possible();
        }
    }

    /// A failure shows in health, and the next tick tries again.
    fn save_if_possible(&mut self) {
        drop(self.save());
    }

    fn save(&mut self) -> anyhow::Result<()> {
        let file = self.directory.join(FILE);
        let written = self
            .write(&file)
            .with_context(|| format!("failed to write {}", file.display()));
        self.is_saved = written.is_ok();
        self.write_error = written.as_ref().err().map(|error| format!("{error:#}"));
        written
    }

    fn write(&self, file: &Path) -> io::Result<()> {
        let spare_path = self.directory.join(SPARE_FILE);
        let mut options = OpenOptions::new();
        let spare = options
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&spare_path)?;

        let mut bytes = serde_json::to_vec(&self.content)?;
        let old_length = usize::try_from(spare.metadata()?.len()).map_err(io::Error::other)?;
        bytes.resize(bytes.len().max(old_length).max(FILE_BYTES_MIN), b' ');
        spare.write_all_at(&bytes, 0)?;

        // The exchange fails at the first write, and on a few file systems.
        renameat_with(CWD, &spare_path, CWD, file, RenameFlags::EXCHANGE)
            .or_else(|_| fs::rename(&spare_path, file))
    }
}

impl Content {
    /// Removes the spent actions, offenders and other times that have expired by `now`. A time in
    /// the future is changed to `now`, so that a clock that was set back blocks nothing for long.
    pub(super) fn forget_until(&mut self, now: u64) {
        let is_within = |at: &mut u64, seconds| {
            *at = now.min(*at);
            now - *at < seconds
        };
        self.spent.retain_mut(|at| is_within(at, HOUR_SECONDS));
        self.offenders
            .retain(|_, at| is_within(at, OFFENCE_SECONDS));
        self.alarmed_at.take_if(|at| !is_within(at, HOUR_SECONDS));
        self.damaged_at.take_if(|at| !is_within(at, HOUR_SECONDS));
    }
}

fn thaw(active: &Active, root: Option<&CgroupRoot>) -> io::Result<()> {
    if active.entry.record.action != Action::Pause {
        return Ok(());
    }
    let root = root.ok_or_else(|| io::Error::other("there is no writable mount of cgroup v2"))?;
    active
        .cgroups
        .iter()
        .try_for_each(|cgroup| root.thaw(cgroup))
}

pub(super) fn seconds_now() -> u64 {
    Duration::from_nanos(now().0).as_secs()
}

fn digest_of(origin: &Origin) -> String {
    let json = serde_json::to_vec(origin).expect("texts are valid JSON");
    hex::encode(&digest(&SHA256, &json).as_ref()[..12])
}

#[cfg(test)]
mod tests {
    use tiercel_proto::response::Requester;

    use super::*;

    fn entry() -> Entry {
        let rule = "Miner".to_owned();
        Entry {
            record: Record::new("a".to_owned(), Action::Kill, Requester::Policy { rule }),
            origin: Origin::new(),
        }
    }

    #[test]
    fn intent_budget_and_offenders_survive_a_crash_and_age() {
        let directory = tempfile::tempdir().unwrap();
        let mut ledger = Ledger::open(directory.path()).unwrap();
        ledger.note_offender(&Origin::new());
        ledger.begin(&entry(), None).unwrap();
        assert!(Ledger::try_open(directory.path()).unwrap().is_none());
        drop(ledger);

        let mut ledger = Ledger::open(directory.path()).unwrap();
        assert!(
            ledger.unreported()[&1]
                .record
                .detail
                .contains("may have been taken")
        );
        assert_eq!(ledger.spent_in_last_hour(), 1);

        // The clock is set back by a year, and then runs on.
        let past = seconds_now() - 365 * OFFENCE_SECONDS;
        ledger.content.forget_until(past);
        assert_eq!(ledger.spent_in_last_hour(), 1);
        ledger.content.forget_until(past + HOUR_SECONDS);
        assert_eq!(ledger.spent_in_last_hour(), 0);
        assert!(ledger.has_offended(&Origin::new()));
        ledger.content.forget_until(past + OFFENCE_SECONDS);
        assert!(!ledger.has_offended(&Origin::new()));
    }

    #[test]
    fn damaged_ledger_does_not_refill_the_budget() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(FILE), "{\"spent\":[17").unwrap();

        for _ in 0..2 {
            let ledger = Ledger::open(directory.path()).unwrap();
            assert_eq!(ledger.spent_in_last_hour(), usize::MAX);
            assert!(ledger.problem().is_some());
        }
    }
}
