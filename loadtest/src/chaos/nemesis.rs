//! Injects the planned faults, verifies their effect, and restores the cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tiercel_tests::harness::{Cluster, Network, Pki, SkewedClock, SmallDisk, wait_for};

use super::observer::Observer;
use super::plan::{Corruption, Fault, Target, TargetFile};

/// Index of the member whose data is on the [`SmallDisk`] that [`Fault::FullDisk`] fills.
pub(super) const SMALL_DISK_MEMBER: usize = 2;

/// Timeout for a member to respond or exit after starting, and for a new member to catch up on the
/// log.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The smallest clock skew that can't be measurement error, even on a busy machine.
const CLOCK_SKEW_MIN_MS: i64 = 3_000;

/// Size of the magic bytes and the checksum at the start of a snapshot.
const SNAPSHOT_HEADER_BYTES: usize = 12;

/// The name of an agent that exists in every run, and its replacement in the corrupted state.
const AGENT_NAME: &[u8] = b"storm-0";
const CORRUPT_NAME: &[u8] = b"storm-9";

/// Injects one fault at a time.
#[derive(Debug)]
pub(super) struct Nemesis<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) network: Option<&'a Network>,
    pub(super) disk: Option<&'a SmallDisk>,
    pub(super) pki: &'a Pki,
    pub(super) random: &'a mut StdRng,
    pub(super) observer: &'a Observer,
    pub(super) persistent_fault: PersistentFault,
}

/// A fault that can't be undone by restarting a process or restoring the network.
#[derive(Debug)]
pub(super) enum PersistentFault {
    None,
    /// The small disk is full.
    FullDisk,
    CorruptFile {
        member: usize,
        file: PathBuf,
    },
    /// A member's state has diverged.
    CorruptState {
        member: usize,
    },
    ClockSkew {
        member: usize,
    },
    /// A member was replaced or leadership was transferred. There is nothing to repair.
    MembershipChange,
}

impl Nemesis<'_> {
    /// Injects a fault. `leader` is the current leader's index. Faults that need an explicit repair
    /// are recorded in `persistent_fault` for [`Self::recover`].
    pub(super) fn inject(&mut self, fault: Fault, leader: usize) -> anyhow::Result<()> {
        let member_count = self.cluster.len();
        let follower = (leader + 1) % member_count;
        let target_index = |target| match target {
            Target::Leader => leader,
            Target::Follower => follower,
        };

        match fault {
            Fault::Kill(target) => self.cluster.member_mut(target_index(target)).kill(),
            Fault::Pause(target) => self.cluster.member(target_index(target)).daemon().pause(),
            Fault::KillAll => {
                (0..member_count).try_for_each(|member| self.cluster.member_mut(member).kill())
            }
            Fault::Isolate(target) => self
                .cut_outgoing(target_index(target))
                .and_then(|()| self.cut_incoming(target_index(target))),
            Fault::CutOutgoing(target) => self.cut_outgoing(target_index(target)),
            Fault::CutIncoming(target) => self.cut_incoming(target_index(target)),
            // Only the third member can still reach both of the others.
            Fault::Bridge => {
                self.network()?.cut(leader, follower)?;
                self.network()?.cut(follower, leader)
            }
            Fault::SlowLink(target) => self.network()?.slow_down(target_index(target)),
            Fault::FullDisk => {
                self.persistent_fault = PersistentFault::FullDisk;
                self.disk.context("no small disk is mounted")?.fill()
            }
            Fault::CorruptFile(corruption, file) => self.corrupt_file(follower, corruption, file),
            Fault::CorruptState => self.corrupt_state(follower),
            Fault::CorruptHistory => self.corrupt_history(leader),
            Fault::ClockSkew(seconds) => self.skew_clock(follower, seconds),
            Fault::Replace(target) => {
                self.persistent_fault = PersistentFault::MembershipChange;
                self.replace(target_index(target))
            }
            Fault::TransferLeadership => {
                self.persistent_fault = PersistentFault::MembershipChange;
                // Retry, because the election can time out on a busy machine.
                let transfer = || {
                    self.cluster
                        .post(leader, "/api/v1/cluster/transfer-leadership", &json!({}))
                        .ok()
                };
                wait_for("leadership transfer", START_TIMEOUT, transfer).map(drop)
            }
        }
    }

    /// Undoes the fault and returns whether it had any effect.
    pub(super) fn recover(&mut self) -> anyhow::Result<bool> {
        let fault = std::mem::replace(&mut self.persistent_fault, PersistentFault::None);

        // Start with the faults that need an explicit repair. The rest are undone by restarting or
        // resuming processes and restoring the network.
        let mut had_effect = match fault {
            PersistentFault::None => false,
            PersistentFault::MembershipChange => true,
            PersistentFault::FullDisk => self.free_disk()?,
            PersistentFault::CorruptFile { member, file } => {
                self.repair_corrupt_file(member, &file)?
            }
            PersistentFault::CorruptState { member } => self.repair_state(member)?,
            PersistentFault::ClockSkew { member } => self.restore_clock(member)?,
        };

        for index in 0..self.cluster.len() {
            let aggregator = self.cluster.member_mut(index);
            // The PID is 0 only if this test killed the member. Don't restart a member that exited
            // on its own, so that the checks report it.
            if aggregator.daemon().pid() == 0 {
                aggregator.restart()?;
                had_effect = true;
            } else if aggregator.daemon().is_paused() {
                aggregator.daemon().resume()?;
                had_effect = true;
            }
        }

        let affected_packets = self.network.map_or(Ok(0), Network::restore)?;
        Ok(had_effect || affected_packets > 0)
    }

    /// Frees space on the small disk and returns whether its member reported the full disk. If the
    /// member has exited, marks it as killed so that [`Self::recover`] restarts it, as a service
    /// manager would.
    fn free_disk(&mut self) -> anyhow::Result<bool> {
        let report = || {
            let has_exited = !self.cluster.member_mut(SMALL_DISK_MEMBER).is_running();
            if has_exited {
                return Some(self.cluster.member(SMALL_DISK_MEMBER).daemon().log_tail());
            }
            let status = self.cluster.get(SMALL_DISK_MEMBER, "/api/v1/status").ok()?;
            Some(status["not_ready"].to_string())
        };
        let report = wait_for("a member to report a full disk", START_TIMEOUT, report)?;

        self.disk.context("no small disk is mounted")?.free()?;
        // A write that failed before space was freed still makes the member exit.
        if self.has_exited(SMALL_DISK_MEMBER)? {
            self.cluster.member_mut(SMALL_DISK_MEMBER).kill()?;
        }
        Ok(report.contains("disk is full") || report.contains("of the disk is free"))
    }

    /// Waits for a member to respond or exit, and returns whether it exited.
    fn has_exited(&mut self, member: usize) -> anyhow::Result<bool> {
        wait_for("a member to respond or to exit", START_TIMEOUT, || {
            let has_exited = !self.cluster.member_mut(member).is_running();
            (has_exited || self.cluster.get(member, "/api/v1/counters").is_ok())
                .then_some(has_exited)
        })
    }

    /// Stops a member, corrupts one of its files and restarts it.
    fn corrupt_file(
        &mut self,
        member: usize,
        corruption: Corruption,
        file: TargetFile,
    ) -> anyhow::Result<()> {
        let file = match file {
            TargetFile::Log => {
                self.cluster.member_mut(member).kill()?;
                self.cluster.member(member).data_dir().join("log.redb")
            }
            TargetFile::Snapshot => self.stop_with_snapshot(member)?,
        };

        let mut bytes = fs::read(&file).context("failed to read the file to corrupt")?;
        match corruption {
            Corruption::Truncated => bytes.truncate(bytes.len() / 2),
            Corruption::FlippedBit => {
                // Flip a bit in a nonzero byte, because most of the log file is unused zeros.
                let nonzero_offsets: Vec<usize> =
                    (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
                let bit: u8 = 1 << self.random.random_range(0..8);
                let offset = nonzero_offsets[self.random.random_range(0..nonzero_offsets.len())];
                bytes[offset] ^= bit;
            }
        }

        fs::write(&file, bytes).context("failed to corrupt the file")?;
        self.cluster.member_mut(member).restart()?;
        self.persistent_fault = PersistentFault::CorruptFile { member, file };
        Ok(())
    }

    /// Replaces the member if the corrupt file made it exit, after verifying that its log output
    /// names the file. The member may keep running if the corruption is in an unused region.
    fn repair_corrupt_file(&mut self, member: usize, file: &Path) -> anyhow::Result<bool> {
        if self.has_exited(member)? {
            let log = self.cluster.member(member).daemon().log_tail();
            anyhow::ensure!(
                log.contains(&*file.to_string_lossy()),
                "the log does not name the corrupt file: {log}"
            );
            self.replace(member)?;
        }
        Ok(true)
    }

    /// Stops a member and changes a random byte in each history file. Takes a snapshot first so
    /// that the member can't restore the alerts from its Raft log.
    fn corrupt_history(&mut self, member: usize) -> anyhow::Result<()> {
        self.stop_with_snapshot(member)?;
        for file in std::fs::read_dir(self.cluster.member(member).data_dir().join("history"))? {
            let path = file?.path();
            let mut bytes = std::fs::read(&path)?;
            let offset = self.random.random_range(0..=bytes.len());
            if let Some(byte) = bytes.get_mut(offset) {
                *byte ^= 0x55;
            }
            std::fs::write(&path, bytes)?;
        }
        Ok(())
    }

    /// Makes a member take a snapshot, then kills it. Returns the snapshot's path.
    fn stop_with_snapshot(&mut self, member: usize) -> anyhow::Result<PathBuf> {
        self.cluster
            .post(member, "/api/v1/cluster/snapshot", &json!({}))?;
        let aggregator = self.cluster.member_mut(member);
        aggregator.kill()?;
        find_snapshot(&aggregator.data_dir().join("snapshots"))
    }

    /// Changes an agent name in a member's snapshot and updates the checksum, simulating memory
    /// corruption while the snapshot was written.
    fn corrupt_state(&mut self, member: usize) -> anyhow::Result<()> {
        let file = self.stop_with_snapshot(member)?;

        let mut bytes = fs::read(&file).context("failed to read the snapshot")?;
        let position = bytes
            .windows(AGENT_NAME.len())
            .position(|window| window == AGENT_NAME);
        let position = position.context("the snapshot contains no agent")?;
        bytes[position..position + AGENT_NAME.len()].copy_from_slice(CORRUPT_NAME);
        let checksum = crc32fast::hash(&bytes[SNAPSHOT_HEADER_BYTES..]);
        bytes[SNAPSHOT_HEADER_BYTES - 4..SNAPSHOT_HEADER_BYTES]
            .copy_from_slice(&checksum.to_be_bytes());
        fs::write(&file, bytes).context("failed to write the snapshot")?;

        // Keep the observer away from this member, which serves bad data until it detects the
        // corruption.
        let mut endpoints = self.cluster.api_addresses();
        endpoints.remove(member);
        self.observer.set_endpoints(endpoints);
        self.cluster.member_mut(member).restart()?;
        self.persistent_fault = PersistentFault::CorruptState { member };
        Ok(())
    }

    /// Verifies that a member with corrupt state quarantines itself and stops serving reads, then
    /// replaces it.
    fn repair_state(&mut self, member: usize) -> anyhow::Result<bool> {
        let is_quarantined = || {
            let status = self.cluster.get(member, "/api/v1/status").ok()?;
            status["not_ready"]
                .as_str()?
                .contains("quarantined")
                .then_some(())
        };
        wait_for("a member to be quarantined", START_TIMEOUT, is_quarantined)?;
        let responds = self
            .cluster
            .get(member, "/api/v1/counters?consistency=stale")
            .is_ok();
        anyhow::ensure!(!responds, "a quarantined member is still serving reads");
        self.replace(member)?;
        Ok(true)
    }

    /// Restarts a member with a skewed clock, and tries to make it the leader.
    fn skew_clock(&mut self, member: usize, seconds: i64) -> anyhow::Result<()> {
        let clock = SkewedClock::new(seconds).context("libfaketime is not installed")?;
        let aggregator = self.cluster.member_mut(member);
        aggregator.kill()?;
        aggregator.restart_with_clock(Some(&clock))?;
        self.persistent_fault = PersistentFault::ClockSkew { member };

        let responds = || self.cluster.get(member, "/api/v1/counters").ok();
        wait_for("a member with a skewed clock", START_TIMEOUT, responds)?;
        // The transfer may fail or elect another member. The skew must be reported either way.
        let target = json!({ "to": self.cluster.member(member).id() });
        self.cluster
            .post(member, "/api/v1/cluster/transfer-leadership", &target)
            .ok();
        Ok(())
    }

    /// Kills the member with the skewed clock so that it restarts with the correct time. Returns
    /// whether another member detected the skew.
    fn restore_clock(&mut self, member: usize) -> anyhow::Result<bool> {
        let report = self
            .cluster
            .get((member + 1) % self.cluster.len(), "/api/v1/cluster/doctor")?;
        let id = self.cluster.member(member).id();
        let is_member = |health: &&Value| health["id"] == id;
        let health = report["members"]
            .as_array()
            .into_iter()
            .flatten()
            .find(is_member);
        let skew = health.and_then(|health| health["clock_skew_ms"].as_i64());

        self.cluster.member_mut(member).kill()?;
        Ok(skew.is_some_and(|skew| skew.abs() >= CLOCK_SKEW_MIN_MS))
    }

    fn replace(&mut self, member: usize) -> anyhow::Result<()> {
        let via = (member + 1) % self.cluster.len();
        self.cluster.replace(member, via, self.pki, START_TIMEOUT)
    }

    /// Drops all packets from a member to the others.
    fn cut_outgoing(&self, member: usize) -> anyhow::Result<()> {
        self.others(member)
            .try_for_each(|other| self.network()?.cut(member, other))
    }

    /// Drops all packets from the others to a member.
    fn cut_incoming(&self, member: usize) -> anyhow::Result<()> {
        self.others(member)
            .try_for_each(|other| self.network()?.cut(other, member))
    }

    fn others(&self, member: usize) -> impl Iterator<Item = usize> + use<> {
        (0..self.cluster.len()).filter(move |other| *other != member)
    }

    fn network(&self) -> anyhow::Result<&Network> {
        self.network.context("no virtual network is available")
    }
}

fn find_snapshot(directory: &Path) -> anyhow::Result<PathBuf> {
    let files = fs::read_dir(directory)
        .context("failed to list snapshots")?
        .flatten()
        .map(|file| file.path());
    let mut snapshots = files.filter(|path| {
        path.extension()
            .is_some_and(|extension| extension == "snapshot")
    });
    snapshots.next().context("no snapshot to corrupt")
}
