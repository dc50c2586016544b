//! Checksums that detect a replica with a different state, and the quarantine of such a replica.
//!
//! All replicas compute a checksum of the whole state at the same log entries: the first one after
//! each full interval of the log's clock. Members exchange the latest checksums when they probe
//! each other. A node is quarantined if a majority of the voters agrees on another state, whatever
//! the cause, such as a bit flip in memory or a software defect.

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
use ring::digest::{SHA256, digest};
use tiercel_disk::{Durability, write_atomically};
use tiercel_state::codec::{CodecError, Encoded};
use tiercel_state::{State, UnixMillis};
use tracing::{error, warn};

/// Number of checksums to keep. Nodes are never further apart than one interval plus the time
/// between two probes.
const CHECKSUMS_KEPT: usize = 16;

/// Name of the file that keeps a node quarantined after a restart. It contains the reason, and is
/// stored beside the snapshots.
const MARK: &str = "quarantine";

/// Latest state checksums and quarantine status of this replica. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct DivergenceMonitor {
    mark: PathBuf,
    reason: Arc<OnceLock<String>>,
    checksums: Arc<Mutex<VecDeque<StateChecksum>>>,
    /// Whether a checksum is being computed. Only one is computed at a time, because each needs its
    /// own copy of the parts of the state that change meanwhile.
    is_computing: Arc<AtomicBool>,
}

impl DivergenceMonitor {
    /// Restores the quarantine status from before a restart.
    pub(crate) fn open(folder: &Path) -> io::Result<Self> {
        let mark = folder.join(MARK);
        let reason = match fs::read_to_string(&mark) {
            Ok(reason) => OnceLock::from(reason.trim().to_owned()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => OnceLock::new(),
            Err(error) => return Err(error),
        };
        Ok(Self {
            mark,
            reason: Arc::new(reason),
            checksums: Arc::default(),
            is_computing: Arc::default(),
        })
    }

    /// Returns why this node is quarantined, if it is.
    pub(crate) fn quarantine_reason(&self) -> Option<&str> {
        self.reason.get().map(String::as_str)
    }

    /// Quarantines this node until an operator replaces it.
    pub(crate) fn quarantine(&self, reason: &str) {
        if self.reason.set(reason.to_owned()).is_err() {
            return;
        }
        error!(reason, "node quarantined: it neither votes nor serves");

        // An empty file quarantines the node too, and can usually still be created on a full disk.
        let write = |text: &str| write_atomically(&self.mark, text.as_bytes(), Durability::Synced);
        if let Err(error) = write(reason).or_else(|_| write("")) {
            // Without the file, a restarted node would vote until the difference is detected again.
            error!(%error, path = %self.mark.display(), "failed to write quarantine file: do not restart this node");
        }
    }

    /// Returns the latest checksums, the oldest first.
    pub(crate) fn checksums(&self) -> Vec<StateChecksum> {
        self.checksums.lock().iter().cloned().collect()
    }

    /// Computes the checksum of a state in the background. Skips it if the previous computation is
    /// still running.
    pub(crate) fn start_checksum(&self, log_index: u64, state: State) {
        if self.is_computing.swap(true, Ordering::AcqRel) {
            return;
        }
        let this = self.clone();
        tokio::spawn(async move {
            match blocking(move || checksum(&state)).await {
                Ok(Ok(sha256)) => this.remember(StateChecksum { log_index, sha256 }),
                Ok(Err(error)) => warn!(%error, log_index, "failed to compute state checksum"),
                // The node is stopping.
                Err(_) => {}
            }
            this.is_computing.store(false, Ordering::Release);
        });
    }

    fn remember(&self, checksum: StateChecksum) {
        let mut known = self.checksums.lock();
        known.push_back(checksum);
        while known.len() > CHECKSUMS_KEPT {
            known.pop_front();
        }
    }
}

/// Returns whether the log's clock has entered another interval.
pub(crate) fn is_checksum_due(before: UnixMillis, now: UnixMillis, interval: Duration) -> bool {
    let interval_ms = u64::try_from(interval.as_millis())
        .unwrap_or(u64::MAX)
        .max(1);
    before.0 / interval_ms != now.0 / interval_ms
}

/// Computes the checksum in the data format of the cluster, so that members of different releases
/// agree during an upgrade.
fn checksum(state: &State) -> Result<String, CodecError> {
    let encoded = Encoded::new(state.format(), state)?;
    Ok(hex::encode(digest(&SHA256, encoded.bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tiercel_state::{
        Admission, Batch, Command, Item, Numbering, Policy, Sender, StoredAlert, Target,
    };

    #[test]
    fn checksum_is_of_everything_and_due_once_in_each_interval() {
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
    fn checksum_finds_a_single_bit_that_differs() {
        // Three arbitrary alerts give the state some content.
        let mut state = State::default();
        let warning = 4.try_into().unwrap();
        let alert = tiercel_state::internal_alert("Disk is full", warning, "", state.now());
        let alerts = (1..=3).map(|fingerprint| {
            Item::Alert(StoredAlert {
                fingerprint: tiercel_state::Fingerprint(fingerprint),
                spread_key: tiercel_state::SpreadKey(fingerprint),
                targets: [Target::alone("audit")].into(),
                ..StoredAlert::new(&alert, Sender::cluster(), vec![7; 400].into())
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
        let (original_checksum, bytes) = (
            checksum(&state).unwrap(),
            postcard::to_stdvec(&state).unwrap(),
        );

        // Each bit of the encoded state is flipped in turn, and the checksum must change.
        let mut decodable_flips = 0;
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);

            // Many flips give bytes that cannot be decoded, and these have no checksum to compare.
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
            "only {decodable_flips} bits of {} bytes were looked at",
            bytes.len()
        );
    }

    #[test]
    fn quarantine_outlasts_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let divergence = DivergenceMonitor::open(folder.path()).unwrap();
        assert_eq!(divergence.quarantine_reason(), None);
        divergence.quarantine("it differs");
        divergence.quarantine("another reason");
        assert_eq!(divergence.quarantine_reason(), Some("it differs"));
        assert_eq!(
            DivergenceMonitor::open(folder.path())
                .unwrap()
                .quarantine_reason(),
            Some("it differs")
        );
    }
}
