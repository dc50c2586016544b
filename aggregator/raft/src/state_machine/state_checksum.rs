//! State checksums, used to detect and quarantine a member that has diverged.
//!
//! Every member checksums its entire state at the same log entries: the first entry in each
//! interval of cluster time. Members exchange their latest checksums when they probe each other. A
//! member is quarantined if its checksum differs from one that a quorum agrees on, whether the
//! cause is a bit flip in memory, a bug or anything else.

use std::collections::VecDeque;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;

use crate::blocking::blocking;
use crate::protocol::peer_info::StateChecksum;
use ring::digest::{Context, SHA256};
use tiercel_disk::{Durability, write_atomically};
use tiercel_state::codec::CodecError;
use tiercel_state::{State, UnixMillis};
use tracing::{error, warn};

/// Number of checksums to keep. Members can compare states only if they both have a checksum for
/// the same entry. This limit leaves plenty of overlap, since their latest checksums are normally
/// at most one checksum interval plus one probe interval apart.
const CHECKSUMS_KEPT: usize = 16;

/// The file that persists a quarantine across restarts. It contains the reason, and is stored next
/// to the snapshots.
const QUARANTINE_FILE: &str = "quarantine";

/// This member's latest checksums and quarantine status. Clones share the same state.
#[derive(Debug, Clone)]
pub(crate) struct DivergenceMonitor {
    quarantine_file: PathBuf,
    quarantine_reason: Arc<OnceLock<String>>,
    checksums: Arc<Mutex<VecDeque<StateChecksum>>>,
    /// Whether a checksum is in progress. Only one runs at a time, because each needs its own copy
    /// of any state that changes while it runs.
    is_computing: Arc<AtomicBool>,
}

impl DivergenceMonitor {
    /// Loads the persisted quarantine status.
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        let quarantine_file = dir.join(QUARANTINE_FILE);
        let reason = match fs::read_to_string(&quarantine_file) {
            Ok(reason) => OnceLock::from(reason.trim().to_owned()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => OnceLock::new(),
            Err(error) => return Err(error),
        };
        Ok(Self {
            quarantine_file,
            quarantine_reason: Arc::new(reason),
            checksums: Arc::default(),
            is_computing: Arc::default(),
        })
    }

    /// Returns the reason if this member is quarantined.
    pub(crate) fn quarantine_reason(&self) -> Option<&str> {
        self.quarantine_reason.get().map(String::as_str)
    }

    /// Quarantines this member until an operator replaces it.
    pub(crate) fn quarantine(&self, reason: &str) {
        if self.quarantine_reason.set(reason.to_owned()).is_err() {
            return;
        }
        error!(
            reason,
            "member quarantined: no longer voting or serving requests"
        );

        // Fall back to an empty file, which has the same effect and can usually be created even on
        // a full disk.
        let write = |text: &str| {
            write_atomically(&self.quarantine_file, text.as_bytes(), Durability::Synced)
        };
        if let Err(error) = write(reason).or_else(|_| write("")) {
            // Without the file, a restarted member would vote until the divergence is detected
            // again.
            error!(%error, path = %self.quarantine_file.display(), "failed to write quarantine file: do not restart this member");
        }
    }

    /// Returns the latest checksums, oldest first.
    pub(crate) fn checksums(&self) -> Vec<StateChecksum> {
        self.checksums.lock().iter().cloned().collect()
    }

    /// Checksums `state` in the background, unless the previous computation is still running.
    pub(crate) fn start_checksum(&self, log_index: u64, state: State) {
        if self.is_computing.swap(true, Ordering::AcqRel) {
            return;
        }
        let this = self.clone();
        tokio::spawn(async move {
            match blocking(move || checksum(&state)).await {
                Ok(Ok(sha256)) => this.record(StateChecksum { log_index, sha256 }),
                Ok(Err(error)) => warn!(%error, log_index, "failed to compute state checksum"),
                // The member is shutting down.
                Err(_) => {}
            }
            this.is_computing.store(false, Ordering::Release);
        });
    }

    fn record(&self, checksum: StateChecksum) {
        let mut checksums = self.checksums.lock();
        checksums.push_back(checksum);
        while checksums.len() > CHECKSUMS_KEPT {
            checksums.pop_front();
        }
    }
}

/// Returns whether cluster time crossed an interval boundary.
pub(crate) fn is_checksum_due(before: UnixMillis, now: UnixMillis, interval: Duration) -> bool {
    let interval_ms = u64::try_from(interval.as_millis())
        .unwrap_or(u64::MAX)
        .max(1);
    before.0 / interval_ms != now.0 / interval_ms
}

/// Checksums the state in the cluster's data format, so that different releases agree during an
/// upgrade.
fn checksum(state: &State) -> Result<String, CodecError> {
    let mut digest = Context::new(&SHA256);
    state.encode_in_chunks(&mut |chunk| digest.update(chunk))?;
    Ok(hex::encode(digest.finish()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tiercel_state::{
        Admission, Batch, Command, Item, Numbering, Policy, Sender, StoredAlert, Target,
    };

    #[test]
    fn checksum_tracks_state_and_is_due_once_per_interval() {
        let mut state = State::default();
        let empty = checksum(&state).unwrap();
        assert_eq!(empty, checksum(&State::default()).unwrap());
        state.apply(Command::Tick { at: UnixMillis(1) });
        assert_ne!(empty, checksum(&state).unwrap());
        let due = |before, now| {
            is_checksum_due(UnixMillis(before), UnixMillis(now), Duration::from_secs(1))
        };
        assert_eq!(
            [
                due(10, 999),
                due(999, 1_000),
                due(1_000, 1_999),
                due(1_000, 9_000)
            ],
            [false, true, false, true]
        );
    }

    #[test]
    fn checksum_detects_single_bit_flip() {
        // Populate the state with three arbitrary alerts.
        let mut state = State::default();
        let warning = 4.try_into().unwrap();
        let alert = tiercel_state::internal_alert(
            "Tiercel internal: watchdog".parse().unwrap(),
            warning,
            "",
            state.now(),
        );
        let alerts = (1..=3).map(|fingerprint| {
            let mut stored = StoredAlert::new(&alert, Sender::cluster(), vec![7; 400].into());
            // An empty list would be omitted, and postcard can't decode without it.
            stored.origin.users = ["ann".into()].into();
            stored.origin.token_workload = "shop/web".into();
            Item::Alert(StoredAlert {
                fingerprint: tiercel_state::Fingerprint(fingerprint),
                spread_key: tiercel_state::SpreadKey(fingerprint),
                targets: [Target::ungrouped("audit")].into(),
                ..stored
            })
        });
        let policy = Policy {
            dedup_window_ms: 300_000,
            rule_rate_per_minute: 60,
            rule_burst: 2,
            summary_interval_ms: 60_000,
        };
        let batches = vec![Batch {
            numbering: Numbering::Direct,
            items: alerts.collect(),
        }];
        state.apply(Command::Admit(Admission {
            received_at: UnixMillis(1),
            policy,
            batches,
        }));
        let (original_checksum, bytes) =
            (checksum(&state).unwrap(), postcard::to_vec(&state).unwrap());

        // Postcard has no tags, so every flipped bit changes a value, and must change the checksum.
        let mut decodable_flips = 0;
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);

            // Many flips make the state undecodable, leaving no checksum to compare.
            if let Ok(state) = postcard::from_bytes::<State>(&flipped) {
                assert_ne!(
                    checksum(&state).ok(),
                    Some(original_checksum.clone()),
                    "bit {bit} of {}",
                    bytes.len() * 8
                );
                decodable_flips += 1;
            }
        }

        // The test is only meaningful if enough flips could be decoded.
        assert!(
            decodable_flips > bytes.len(),
            "only {decodable_flips} bit flips in {} bytes were decodable",
            bytes.len()
        );
    }

    #[test]
    fn quarantine_survives_restart() {
        let dir = tempfile::tempdir().unwrap();
        let divergence = DivergenceMonitor::open(dir.path()).unwrap();
        assert_eq!(divergence.quarantine_reason(), None);
        divergence.quarantine("it differs");
        divergence.quarantine("another reason");
        assert_eq!(divergence.quarantine_reason(), Some("it differs"));
        assert_eq!(
            DivergenceMonitor::open(dir.path())
                .unwrap()
                .quarantine_reason(),
            Some("it differs")
        );
    }
}
