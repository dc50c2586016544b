//! The ledger is the responder's persistent state: budget usage, active actions, *offenders*
//! (origins that raised alerts) and *unreported* records. Each record gets a sequence number, its
//! *receipt*, and counts as unreported until the agent confirms that receipt.
//!
//! Actions are written to the ledger before they're performed. A full disk must not block an
//! action, so each save overwrites a preallocated spare file and then swaps it with the ledger. The
//! files aren't synced, because a power failure also ends every pause and isolation.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use ring::digest::{SHA256, digest};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde::{Deserialize, Serialize};
use tiercel_agent_host::clock::now;
use tiercel_disk::{Access, PRIVATE_FILE_MODE, create_private_directory, open_or_create};
use tiercel_proto::response::{Action, Outcome, Record};

use super::cgroups::{Cgroup, CgroupRoot};
use crate::messages::{Containment, Origin, ResponseEntry, Verdict};
use crate::quota::{Exhausted, Spender, owner_of};

/// The directory's [format](tiercel_disk::check_format).
const FORMAT: u32 = 1;

const LEDGER_FILE: &str = "ledger.json";
const SPARE_FILE: &str = "ledger.spare";

/// The minimum size of both files. Fits a typical ledger with a full offender list.
const FILE_BYTES_MIN: usize = 128 << 10;

/// How long to wait for the previous responder to finish undoing its actions.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

const HOUR_SECONDS: u64 = 3_600;
const OFFENDER_TTL_SECONDS: u64 = 24 * HOUR_SECONDS;

/// Beyond these limits, the oldest offender or record is evicted.
const OFFENDERS_MAX: usize = 2_048;
const UNREPORTED_MAX: usize = 256;

/// Beyond this many offenders, an origin's owner is recorded in its place. Otherwise, an attacker
/// could create origins until theirs is evicted, and users could no longer act on it.
const OFFENDING_ORIGINS_MAX: usize = OFFENDERS_MAX * 3 / 4;

/// A pause or an isolation.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ActiveAction {
    pub(super) containment: Containment,
    pub(super) cgroups: Vec<Cgroup>,
}

impl ActiveAction {
    pub(super) fn record(&self) -> &Record {
        &self.containment.entry.record
    }

    fn mark_partial(&mut self) {
        const PREFIX: &str = "part of ";
        let target = &mut self.containment.entry.record.target;
        if !target.starts_with(PREFIX) {
            target.insert_str(0, PREFIX);
        }
    }
}

/// The contents of the ledger file. Timestamps are in Unix seconds.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct LedgerState {
    /// The spent part of the hourly budgets, with one entry per action.
    pub(super) spent: Vec<(Spender, u64)>,
    /// When the ledger was found to be corrupt. Budget usage for the preceding hour is unknown.
    corrupted_at: Option<u64>,
    /// When the last budget alert was raised, by reason.
    budget_alerted_at: BTreeMap<String, u64>,
    pub(super) is_suspended: bool,
    pub(super) active: Vec<ActiveAction>,
    /// Cgroups that are briefly frozen to catch a fork loop.
    pub(super) held: Vec<Cgroup>,
    /// Alert timestamps, keyed by origin digest.
    offenders: BTreeMap<String, u64>,
    /// Keyed by receipt.
    pub(super) unreported: BTreeMap<u64, ResponseEntry>,
    last_receipt: u64,
}

impl LedgerState {
    /// Reads the file without locking it. A missing file is an empty ledger.
    pub(super) fn read(directory: &Path) -> io::Result<Self> {
        tiercel_disk::check_format(directory, FORMAT)?;
        match fs::read(directory.join(LEDGER_FILE)) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map_err(|error| io::Error::new(ErrorKind::InvalidData, error)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error),
        }
    }
}

/// An open ledger. Holds an exclusive lock on its directory.
#[derive(Debug)]
pub(super) struct Ledger {
    directory: PathBuf,
    _lock: File,
    state: LedgerState,
    is_saved: bool,
    write_error: Option<String>,
}

impl Ledger {
    pub(super) fn open(directory: &Path) -> anyhow::Result<Self> {
        let deadline = Instant::now() + LOCK_TIMEOUT;
        while Instant::now() < deadline {
            if let Some(ledger) = Self::try_open(directory)? {
                return Ok(ledger);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        bail!(
            "{} is in use by another responder; give each agent its own `response.directory`",
            directory.display()
        )
    }

    /// Returns `None` if another process has the ledger open.
    pub(super) fn try_open(directory: &Path) -> anyhow::Result<Option<Self>> {
        let context = || format!("failed to open the ledger in {}", directory.display());
        create_private_directory(directory).with_context(context)?;

        let lock = File::open(directory).with_context(context)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(error)) => return Err(error).with_context(context),
        }

        let state = match LedgerState::read(directory) {
            Err(error) if error.kind() == ErrorKind::InvalidData => LedgerState {
                corrupted_at: Some(seconds_now()),
                ..LedgerState::default()
            },
            result => result.with_context(context)?,
        };
        let mut ledger = Self {
            directory: directory.to_owned(),
            _lock: lock,
            state,
            is_saved: false,
            write_error: None,
        };

        // Save twice to preallocate both the ledger and the spare file.
        ledger.save_best_effort();
        ledger.save_best_effort();
        Ok(Some(ledger))
    }

    pub(super) fn problem(&self) -> Option<String> {
        let message = "the ledger was corrupt, so the budget is treated as exhausted for an hour";
        let corruption = self.state.corrupted_at.map(|_| message.to_owned());
        self.write_error.clone().or(corruption)
    }

    pub(super) fn active(&self) -> &[ActiveAction] {
        &self.state.active
    }

    /// Returns whether there are no active actions and no unsaved changes.
    pub(super) fn is_idle(&self) -> bool {
        self.state.active.is_empty() && self.is_saved
    }

    /// Returns whether an action is in effect on all of these cgroups.
    pub(super) fn is_active(&self, action: Action, cgroups: &[Cgroup]) -> bool {
        let same_action = self
            .active()
            .iter()
            .filter(|active| active.record().action == action);
        let covered = Vec::from_iter(same_action.flat_map(|active| &active.cgroups));
        !cgroups.is_empty() && cgroups.iter().all(|cgroup| covered.contains(&cgroup))
    }

    /// Returns whether a new action on these cgroups would replace an active one.
    pub(super) fn is_extension(&self, action: Action, cgroups: &[Cgroup]) -> bool {
        self.active().iter().any(|active| {
            active.record().action == action
                && !active.cgroups.is_empty()
                && active.cgroups.iter().all(|cgroup| cgroups.contains(cgroup))
        })
    }

    fn is_paused(&self, cgroup: &Cgroup) -> bool {
        self.is_active(Action::Pause, std::slice::from_ref(cgroup))
    }

    /// Returns false if someone else has frozen the cgroup, for example with `docker pause`. Our
    /// undo must not lift their pause.
    pub(super) fn may_pause(&self, cgroup: &Cgroup, root: &CgroupRoot) -> bool {
        !root.is_frozen(cgroup) || self.is_paused(cgroup) || self.state.held.contains(cgroup)
    }

    /// Adds a cgroup to an active action, taking it over from any earlier action of the same kind.
    /// An earlier action that loses its last cgroup has been extended, so it ends without a record.
    pub(super) fn assign(&mut self, id: &str, cgroup: &Cgroup) -> anyhow::Result<()> {
        let active = self
            .find_active(id)
            .context("a later request has replaced it")?;
        if active.cgroups.contains(cgroup) {
            return Ok(());
        }
        active.cgroups.push(cgroup.clone());

        let action = active.record().action;
        self.state.active.retain_mut(|other| {
            let is_replaced = other.record().id != id
                && other.record().action == action
                && other.cgroups.contains(cgroup);
            if is_replaced {
                other.cgroups.retain(|candidate| candidate != cgroup);
                other.mark_partial();
            }
            !is_replaced || !other.cgroups.is_empty()
        });
        self.save()
    }

    /// Called when an action has all of its cgroups. Returns whether it remains active.
    pub(super) fn settle(&mut self, id: &str, covers_target: bool) -> bool {
        let Some(active) = self
            .find_active(id)
            .filter(|active| !active.cgroups.is_empty())
        else {
            self.deactivate(id);
            return false;
        };
        if !covers_target {
            active.mark_partial();
        }
        true
    }

    /// Moves some of an action's cgroups to an action of their own, so that they can end without
    /// releasing the rest. Returns that action's record.
    pub(super) fn split_off(&mut self, id: &str, cgroups: Vec<Cgroup>) -> Option<Record> {
        let active = self.find_active(id)?;
        if active.cgroups == cgroups {
            return Some(active.record().clone());
        }
        active.cgroups.retain(|cgroup| !cgroups.contains(cgroup));
        active.mark_partial();

        let mut containment = active.containment.clone();
        containment.entry.record.id = format!("{id}.{}", active.cgroups.len());
        let record = containment.entry.record.clone();
        self.state.active.push(ActiveAction {
            containment,
            cgroups,
        });
        Some(record)
    }

    /// Drops an origin's empty cgroups from its actions after a kill. The kill's record is the
    /// record of their end.
    pub(super) fn forget_killed(&mut self, origin: &Origin, root: &CgroupRoot) {
        self.state.active.retain_mut(|active| {
            if active.containment.entry.origin != *origin || active.cgroups.is_empty() {
                return true;
            }
            active
                .cgroups
                .retain(|cgroup| root.is_populated(cgroup) || root.thaw(cgroup).is_err());
            !active.cgroups.is_empty()
        });
    }

    fn find_active(&mut self, id: &str) -> Option<&mut ActiveAction> {
        self.state
            .active
            .iter_mut()
            .find(|active| active.record().id == id)
    }

    pub(super) fn hold(&mut self, cgroup: &Cgroup, root: &CgroupRoot) -> anyhow::Result<()> {
        self.state.held.push(cgroup.clone());
        self.save()?;
        Ok(root.freeze(cgroup)?)
    }

    /// Thaws held cgroups, unless they've been paused since. Any that fail to thaw remain held.
    pub(super) fn release(&mut self, cgroups: &[Cgroup], root: Option<&CgroupRoot>) {
        for cgroup in cgroups {
            if self.is_paused(cgroup) || root.is_some_and(|root| root.thaw(cgroup).is_ok()) {
                self.state.held.retain(|held| held != cgroup);
                self.save_best_effort();
            }
        }
    }

    pub(super) fn release_all(&mut self, root: Option<&CgroupRoot>) {
        self.release(&self.state.held.clone(), root);
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.state.is_suspended
    }

    pub(super) fn set_suspended(&mut self, is_suspended: bool) {
        self.state.is_suspended = is_suspended;
        self.save_best_effort();
    }

    pub(super) fn check_hourly_budget(
        &self,
        spender: &Spender,
        limit: usize,
    ) -> Result<(), Exhausted> {
        let limit = self.state.corrupted_at.map_or(limit, |_| 0);
        spender.check(self.state.spent.iter().map(|(spender, _)| spender), limit)
    }

    pub(super) fn check_active_budget(
        &self,
        spender: &Spender,
        limit: usize,
    ) -> Result<(), Exhausted> {
        let active = Vec::from_iter(
            self.active()
                .iter()
                .map(|action| Spender::of(&action.containment.entry)),
        );
        spender.check(active.iter(), limit)
    }

    /// Returns whether a budget alert is due, and if so, marks it as raised. An alert is due at
    /// most once per hour for each reason.
    pub(super) fn take_budget_alert(&mut self, reason: &str) -> bool {
        let is_due = !self.state.budget_alerted_at.contains_key(reason);
        if is_due {
            self.state
                .budget_alerted_at
                .insert(reason.to_owned(), seconds_now());
            self.save_best_effort();
        }
        is_due
    }

    pub(super) fn is_offender(&self, origin: &Origin) -> bool {
        let offenders = &self.state.offenders;
        offenders.contains_key(&origin_digest(origin)) || offenders.contains_key(&owner_key(origin))
    }

    pub(super) fn record_offender(&mut self, origin: &Origin) {
        let offenders = &mut self.state.offenders;
        let key = if offenders.len() < OFFENDING_ORIGINS_MAX {
            origin_digest(origin)
        } else {
            owner_key(origin)
        };
        offenders.insert(key, seconds_now());
        if offenders.len() > OFFENDERS_MAX
            && let Some((oldest, _)) = offenders.iter().min_by_key(|(_, at)| **at)
        {
            offenders.remove(&oldest.clone());
        }
        self.is_saved = false;
    }

    /// Records the intent to act and charges the budget. Returns the record's receipt.
    pub(super) fn begin(
        &mut self,
        entry: &ResponseEntry,
        active: Option<ActiveAction>,
    ) -> anyhow::Result<u64> {
        let placeholder = Verdict::failed(
            "the responder exited before finishing, so the action may have been taken",
        );
        let receipt = self.add_unreported(entry.clone().with_verdict(placeholder));
        self.state.spent.push((Spender::of(entry), seconds_now()));
        self.state.active.extend(active);

        if let Err(error) = self.save() {
            self.state.spent.pop();
            self.confirm(receipt);
            self.deactivate(&entry.record.id);
            return Err(error);
        }
        Ok(receipt)
    }

    /// Replaces the placeholder record that [`Self::begin`] stored with the action's result.
    pub(super) fn complete(&mut self, receipt: u64, entry: &ResponseEntry) {
        self.state.unreported.insert(receipt, entry.clone());
        self.save_best_effort();
    }

    pub(super) fn deactivate(&mut self, id: &str) {
        self.state.active.retain(|action| action.record().id != id);
    }

    /// Undoes the active action with `request`'s ID, and returns the receipt and record. If a pause
    /// can't be undone, it remains active, and its expiration is moved to `retry_boot_ns` so that
    /// the undo is retried.
    pub(super) fn undo(
        &mut self,
        request: Record,
        verdict: Verdict,
        root: Option<&CgroupRoot>,
        retry_boot_ns: u64,
    ) -> Option<(u64, ResponseEntry)> {
        let active = self.find_active(&request.id)?;
        let entry = ResponseEntry {
            record: Record {
                target: active.record().target.clone(),
                ..request
            },
            origin: active.containment.entry.origin.clone(),
        };

        let entry = match thaw(active, root) {
            Ok(()) => {
                self.deactivate(&entry.record.id);
                entry.with_verdict(verdict)
            }
            Err(error) => {
                active.containment.expires_boot_ns = retry_boot_ns;
                entry.with_verdict(Verdict::new(
                    Outcome::Failed,
                    format!("it is still paused: {error}"),
                ))
            }
        };
        let receipt = self.add_unreported(entry.clone());
        self.save_best_effort();
        Some((receipt, entry))
    }

    fn add_unreported(&mut self, entry: ResponseEntry) -> u64 {
        let state = &mut self.state;
        if state.unreported.len() >= UNREPORTED_MAX {
            state.unreported.pop_first();
        }
        state.last_receipt += 1;
        state.unreported.insert(state.last_receipt, entry);
        state.last_receipt
    }

    pub(super) fn unreported(&self) -> BTreeMap<u64, ResponseEntry> {
        self.state.unreported.clone()
    }

    pub(super) fn confirm(&mut self, receipt: u64) {
        self.state.unreported.remove(&receipt);
        self.is_saved = false;
    }

    /// Prunes expired state and saves any pending changes.
    pub(super) fn maintain(&mut self) {
        self.state.prune(seconds_now());
        if !self.is_saved {
            self.save_best_effort();
        }
    }

    /// Saves the ledger. A failure is reported by [`Self::problem`] and retried by
    /// [`Self::maintain`].
    fn save_best_effort(&mut self) {
        drop(self.save());
    }

    fn save(&mut self) -> anyhow::Result<()> {
        let file = self.directory.join(LEDGER_FILE);
        let result = self
            .write(&file)
            .with_context(|| format!("failed to write {}", file.display()));
        self.is_saved = result.is_ok();
        self.write_error = result.as_ref().err().map(|error| format!("{error:#}"));
        result
    }

    fn write(&self, file: &Path) -> io::Result<()> {
        let spare_path = self.directory.join(SPARE_FILE);
        let spare = open_or_create(&spare_path, Access::ReadWrite, PRIVATE_FILE_MODE)?;

        let mut bytes = serde_json::to_vec(&self.state)?;
        let old_length = usize::try_from(spare.metadata()?.len()).map_err(io::Error::other)?;
        bytes.resize(bytes.len().max(old_length).max(FILE_BYTES_MIN), b' ');
        spare.write_all_at(&bytes, 0)?;

        // The exchange fails on the first write and on some filesystems.
        renameat_with(CWD, &spare_path, CWD, file, RenameFlags::EXCHANGE)
            .or_else(|_| fs::rename(&spare_path, file))
    }
}

impl LedgerState {
    /// Removes expired budget charges, offenders and other timestamps. Future timestamps are
    /// clamped to `now`, so that setting the clock back doesn't block actions for long.
    pub(super) fn prune(&mut self, now: u64) {
        let is_within = |at: &mut u64, seconds| {
            *at = now.min(*at);
            now - *at < seconds
        };
        self.spent.retain_mut(|(_, at)| is_within(at, HOUR_SECONDS));
        self.offenders
            .retain(|_, at| is_within(at, OFFENDER_TTL_SECONDS));
        self.budget_alerted_at
            .retain(|_, at| is_within(at, HOUR_SECONDS));
        self.corrupted_at.take_if(|at| !is_within(at, HOUR_SECONDS));
    }
}

fn thaw(active: &ActiveAction, root: Option<&CgroupRoot>) -> io::Result<()> {
    if active.record().action != Action::Pause {
        return Ok(());
    }
    let root = root.ok_or_else(|| io::Error::other("no writable cgroup v2 mount found"))?;
    active
        .cgroups
        .iter()
        .try_for_each(|cgroup| root.thaw(cgroup))
}

pub(super) fn seconds_now() -> u64 {
    Duration::from_nanos(now().0).as_secs()
}

fn owner_key(origin: &Origin) -> String {
    format!("owner {}", origin_digest(&owner_of(origin)))
}

fn origin_digest(origin: &Origin) -> String {
    let json = serde_json::to_vec(origin).expect("a string map should serialize to JSON");
    hex::encode(&digest(&SHA256, &json).as_ref()[..12])
}

#[cfg(test)]
mod tests {
    use tiercel_golden::Output;
    use tiercel_proto::response::{Requester, Target};

    use super::*;

    fn entry() -> ResponseEntry {
        let rule = "Miner".to_owned();
        ResponseEntry {
            record: Record::new("a".to_owned(), Action::Kill, Requester::Policy { rule }),
            origin: Origin::new(),
        }
    }

    #[test]
    fn state_survives_a_crash_and_then_expires() {
        let directory = tempfile::tempdir().unwrap();
        let mut ledger = Ledger::open(directory.path()).unwrap();
        ledger.record_offender(&Origin::new());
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
        assert_eq!(ledger.state.spent.len(), 1);

        // Set the clock back a year, then advance it.
        let past = seconds_now() - 365 * OFFENDER_TTL_SECONDS;
        ledger.state.prune(past);
        assert_eq!(ledger.state.spent.len(), 1);
        ledger.state.prune(past + HOUR_SECONDS);
        assert_eq!(ledger.state.spent.len(), 0);
        assert!(ledger.is_offender(&Origin::new()));
        ledger.state.prune(past + OFFENDER_TTL_SECONDS);
        assert!(!ledger.is_offender(&Origin::new()));
    }

    #[test]
    fn flood_of_origins_evicts_no_offender() {
        let job = |user: &str, number: usize| {
            Origin::from([
                ("origin.user".to_owned(), user.to_owned()),
                ("origin.name".to_owned(), number.to_string()),
            ])
        };
        let directory = tempfile::tempdir().unwrap();
        let mut ledger = Ledger::open(directory.path()).unwrap();

        let jobs = Vec::from_iter((0..2 * OFFENDERS_MAX).map(|number| job("eve", number)));
        for origin in &jobs {
            ledger.record_offender(origin);
        }
        assert!(jobs.iter().all(|origin| ledger.is_offender(origin)));
        assert!(!ledger.is_offender(&job("ada", 0)));
    }

    #[test]
    fn corrupt_ledger_does_not_reset_the_budget() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(LEDGER_FILE), "{\"spent\":[17").unwrap();

        for _ in 0..2 {
            let ledger = Ledger::open(directory.path()).unwrap();
            assert!(ledger.check_hourly_budget(&Spender::Users, 10).is_err());
            assert!(ledger.problem().is_some());
        }
    }

    #[test]
    fn ledger_in_a_newer_format_is_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(LEDGER_FILE);
        fs::write(&file, "newer").unwrap();
        fs::write(directory.path().join("format"), "100\n").unwrap();

        let error = format!("{:#}", Ledger::open(directory.path()).unwrap_err());
        assert!(error.contains("found format 100, "), "{error}");
        assert_eq!(fs::read(file).unwrap(), b"newer");
    }

    fn golden_state(origin: &Origin) -> LedgerState {
        let cgroup: Cgroup = serde_json::from_str(r#"{"path": "web.scope", "inode": 9}"#).unwrap();
        let user = Requester::User {
            author: "bob".to_owned(),
            note: "miner".to_owned(),
            incident: "7".to_owned(),
        };
        let containment = Containment {
            entry: ResponseEntry {
                record: Record::new("b".to_owned(), Action::Pause, user),
                origin: origin.clone(),
            },
            target: Target::Container,
            pid: 42,
            expires_boot_ns: 8,
        };
        LedgerState {
            spent: vec![(Spender::Users, 1), (Spender::of(&entry()), 2)],
            corrupted_at: Some(3),
            budget_alerted_at: [("users".to_owned(), 4)].into(),
            is_suspended: true,
            active: vec![ActiveAction {
                containment,
                cgroups: vec![cgroup.clone()],
            }],
            held: vec![cgroup],
            offenders: [(origin_digest(origin), 5), (owner_key(origin), 5)].into(),
            unreported: [(6, entry())].into(),
            last_receipt: 6,
        }
    }

    #[test]
    fn reads_golden_ledger() {
        let origin = Origin::from([("origin.user".to_owned(), "ada".to_owned())]);
        let write = |directory: &Path| {
            let mut ledger = Ledger::open(directory).unwrap();
            ledger.state = golden_state(&origin);
            ledger.save().unwrap();

            // Leave the preallocated space out of the sample.
            let file = directory.join(LEDGER_FILE);
            fs::write(&file, fs::read(&file).unwrap().trim_ascii_end()).unwrap();
            fs::remove_file(directory.join(SPARE_FILE)).unwrap();
        };

        tiercel_golden::check("ledger", Output::Deterministic, write, |directory| {
            let state = Ledger::open(directory).unwrap().state;
            assert_eq!(format!("{state:?}"), format!("{:?}", golden_state(&origin)));
        });
    }
}
