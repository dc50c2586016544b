//! Injects the planned faults, verifies their effect, and restores the cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tiercel_tests::harness::{Cluster, Network, Pki, SkewedClock, SmallDisk, wait_for};

use super::observer::Observer;
use super::plan::{DamagedFile, DiskFault, Fault, Target};

/// Position of the member with the small disk.
pub(super) const SMALL_DISK: usize = 2;

/// Time limit for a member to respond or exit after its start, and for a new member to receive the
/// whole log.
const START_LIMIT: Duration = Duration::from_secs(60);

/// The smallest clock skew that cannot be an error of measurement, even on a busy machine.
const CLOCK_SKEW_MIN_MS: i64 = 3_000;

/// Size of the magic bytes and the checksum at the start of a snapshot.
const SNAPSHOT_HEADER_BYTES: usize = 12;

/// The name of an agent that exists in every run, and the name that replaces it in a corrupt state.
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
    pub(super) permanent_fault: PermanentFault,
}

/// A fault that does not end by restarting a process or restoring the network.
#[derive(Debug)]
pub(super) enum PermanentFault {
    /// No such fault.
    None,
    /// The small disk is full.
    FullDisk,
    Damaged {
        member: usize,
        file: PathBuf,
    },
    /// The state of a member differs from that of the others.
    WrongState {
        member: usize,
    },
    /// The clock of a member is skewed.
    WrongClock {
        member: usize,
    },
    /// A membership change, which is already complete.
    MembershipChange,
}

impl Nemesis<'_> {
    /// Injects a fault; `leader` is the position of the current leader. A fault that does not end
    /// with a restart or a restored network is noted in `permanent_fault`, for [`Self::recover`].
    pub(super) fn inject(&mut self, fault: Fault, leader: usize) -> anyhow::Result<()> {
        let members = self.cluster.len();
        let follower = (leader + 1) % members;
        let position = |target| match target {
            Target::Leader => leader,
            Target::Follower => follower,
        };

        match fault {
            Fault::Kill(target) => self.cluster.node_mut(position(target)).kill(),
            Fault::Pause(target) => self.cluster.node(position(target)).daemon().pause(),
            Fault::RestartAll => {
                (0..members).try_for_each(|node| self.cluster.node_mut(node).kill())
            }
            Fault::Isolate(target) => self
                .cut_outgoing(position(target))
                .and_then(|()| self.cut_incoming(position(target))),
            Fault::CutOutgoing(target) => self.cut_outgoing(position(target)),
            Fault::CutIncoming(target) => self.cut_incoming(position(target)),
            // Only the third member still reaches both others.
            Fault::Bridge => {
                self.network()?.cut(leader, follower)?;
                self.network()?.cut(follower, leader)
            }
            Fault::SlowLink(target) => self.network()?.slow_down(position(target)),
            Fault::FullDisk => {
                self.permanent_fault = PermanentFault::FullDisk;
                self.disk.context("there is no small disk")?.fill()
            }
            Fault::Damage(disk_fault, file) => self.damage(follower, disk_fault, file),
            Fault::WrongState => self.corrupt_state(follower),
            Fault::DamagedHistory => self.damage_history(leader),
            Fault::WrongClock(seconds) => self.change_clock(follower, seconds),
            Fault::Replace(target) => {
                self.permanent_fault = PermanentFault::MembershipChange;
                self.replace(position(target))
            }
            Fault::Transfer => {
                self.permanent_fault = PermanentFault::MembershipChange;
                // The request is retried, because the election can time out on a busy machine.
                let transfer = || {
                    self.cluster
                        .post(leader, "/api/v1/cluster/transfer-leadership", &json!({}))
                        .ok()
                };
                wait_for("leadership transfer", START_LIMIT, transfer).map(drop)
            }
        }
    }

    /// Ends the fault, and returns whether it had an effect.
    pub(super) fn recover(&mut self) -> anyhow::Result<bool> {
        let fault = std::mem::replace(&mut self.permanent_fault, PermanentFault::None);

        // First, the faults that need a repair of their own. All others end below, when processes
        // are restarted or resumed and the network is restored.
        let mut had_effect = match fault {
            PermanentFault::None => false,
            PermanentFault::MembershipChange => true,
            PermanentFault::FullDisk => self.free_disk()?,
            PermanentFault::Damaged { member, file } => self.repair_damage(member, &file)?,
            PermanentFault::WrongState { member } => self.repair_state(member)?,
            PermanentFault::WrongClock { member } => self.restore_clock(member)?,
        };

        for position in 0..self.cluster.len() {
            let node = self.cluster.node_mut(position);
            // The PID is 0 only if this test has killed the member. A member that exited by itself
            // is not restarted, so that the checks report it.
            if node.daemon().pid() == 0 {
                node.restart()?;
                had_effect = true;
            } else if node.daemon().is_paused() {
                node.daemon().resume()?;
                had_effect = true;
            }
        }

        let affected_packets = self.network.map_or(Ok(0), Network::restore)?;
        Ok(had_effect || affected_packets > 0)
    }

    /// Frees the small disk, and returns whether its member had reported that the disk is full. The
    /// member may exit; it is then restarted, as a service manager would do.
    fn free_disk(&mut self) -> anyhow::Result<bool> {
        let report = || {
            let has_exited = !self.cluster.node_mut(SMALL_DISK).is_running();
            if has_exited {
                return Some(self.cluster.node(SMALL_DISK).daemon().log_tail());
            }
            let status = self.cluster.get(SMALL_DISK, "/api/v1/status").ok()?;
            Some(status["not_ready"].to_string())
        };
        let report = wait_for("a member to report a full disk", START_LIMIT, report)?;

        self.disk.context("there is no small disk")?.free()?;
        // A write that failed before space was freed still makes the member exit.
        if self.has_exited(SMALL_DISK)? {
            self.cluster.node_mut(SMALL_DISK).kill()?;
        }
        Ok(report.contains("disk is full") || report.contains("of the disk is free"))
    }

    /// Waits until a member responds or has exited; returns whether it has exited.
    fn has_exited(&mut self, member: usize) -> anyhow::Result<bool> {
        wait_for("a member to respond or to exit", START_LIMIT, || {
            let has_exited = !self.cluster.node_mut(member).is_running();
            (has_exited || self.cluster.get(member, "/api/v1/counters").is_ok())
                .then_some(has_exited)
        })
    }

    /// Stops a member, damages one of its files and restarts it.
    fn damage(
        &mut self,
        member: usize,
        disk_fault: DiskFault,
        file: DamagedFile,
    ) -> anyhow::Result<()> {
        let file = match file {
            DamagedFile::Log => {
                self.cluster.node_mut(member).kill()?;
                self.cluster.node(member).data().join("log.redb")
            }
            DamagedFile::Snapshot => self.stop_with_snapshot(member)?,
        };

        let mut bytes = fs::read(&file).context("failed to read the file to damage")?;
        match disk_fault {
            DiskFault::Truncated => bytes.truncate(bytes.len() / 2),
            DiskFault::FlippedBit => {
                // Flip a bit in a nonzero byte, because most of the log file is unused zeros.
                let written: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
                let bit: u8 = 1 << self.random.random_range(0..8);
                let at = written[self.random.random_range(0..written.len())];
                bytes[at] ^= bit;
            }
        }

        fs::write(&file, bytes).context("failed to damage the file")?;
        self.cluster.node_mut(member).restart()?;
        self.permanent_fault = PermanentFault::Damaged { member, file };
        Ok(())
    }

    /// Replaces a member that has exited because of a damaged file, and verifies that its log names
    /// the file. The member may also keep running, if the damage is in an unused part.
    fn repair_damage(&mut self, member: usize, file: &Path) -> anyhow::Result<bool> {
        if self.has_exited(member)? {
            let log = self.cluster.node(member).daemon().log_tail();
            anyhow::ensure!(
                log.contains(&*file.to_string_lossy()),
                "the log does not name the damaged file: {log}"
            );
            self.replace(member)?;
        }
        Ok(true)
    }

    /// Stops a member and changes a random byte in each file of its history. A snapshot is written
    /// first, so that the member cannot restore the alerts from its log.
    fn damage_history(&mut self, member: usize) -> anyhow::Result<()> {
        self.stop_with_snapshot(member)?;
        for file in std::fs::read_dir(self.cluster.node(member).data().join("history"))? {
            let path = file?.path();
            let mut bytes = std::fs::read(&path)?;
            let at = self.random.random_range(0..=bytes.len());
            if let Some(byte) = bytes.get_mut(at) {
                *byte ^= 0x55;
            }
            std::fs::write(&path, bytes)?;
        }
        Ok(())
    }

    /// Makes a member write a snapshot, then kills it; returns the file.
    fn stop_with_snapshot(&mut self, member: usize) -> anyhow::Result<PathBuf> {
        self.cluster
            .post(member, "/api/v1/cluster/snapshot", &json!({}))?;
        let node = self.cluster.node_mut(member);
        node.kill()?;
        only_snapshot(&node.data().join("snapshots"))
    }

    /// Changes the name of an agent in the snapshot of a member and updates the checksum, as if the
    /// memory had been corrupt when the snapshot was written.
    fn corrupt_state(&mut self, member: usize) -> anyhow::Result<()> {
        let file = self.stop_with_snapshot(member)?;

        let mut bytes = fs::read(&file).context("failed to read the snapshot")?;
        let position = bytes
            .windows(AGENT_NAME.len())
            .position(|text| text == AGENT_NAME);
        let position = position.context("the snapshot contains no agent")?;
        bytes[position..position + AGENT_NAME.len()].copy_from_slice(CORRUPT_NAME);
        let checksum = crc32fast::hash(&bytes[SNAPSHOT_HEADER_BYTES..]);
        bytes[SNAPSHOT_HEADER_BYTES - 4..SNAPSHOT_HEADER_BYTES]
            .copy_from_slice(&checksum.to_be_bytes());
        fs::write(&file, bytes).context("failed to write the snapshot")?;

        // Keep the observer away from this member, which serves wrong data until it notices that
        // its state is corrupt.
        let mut endpoints = self.cluster.api_addresses();
        endpoints.remove(member);
        self.observer.set_endpoints(endpoints);
        self.cluster.node_mut(member).restart()?;
        self.permanent_fault = PermanentFault::WrongState { member };
        Ok(())
    }

    /// Verifies that a member with a corrupt state quarantines itself and stops serving reads, and
    /// then replaces it.
    fn repair_state(&mut self, member: usize) -> anyhow::Result<bool> {
        let is_quarantined = || {
            let status = self.cluster.get(member, "/api/v1/status").ok()?;
            status["not_ready"]
                .as_str()?
                .contains("quarantined")
                .then_some(())
        };
        wait_for("a member to be quarantined", START_LIMIT, is_quarantined)?;
        let responds = self
            .cluster
            .get(member, "/api/v1/counters?consistency=stale")
            .is_ok();
        anyhow::ensure!(!responds, "a quarantined member serves reads");
        self.replace(member)?;
        Ok(true)
    }

    /// Restarts a member with a skewed clock, and tries to make it the leader.
    fn change_clock(&mut self, member: usize, seconds: i64) -> anyhow::Result<()> {
        let clock = SkewedClock::new(seconds).context("libfaketime is not installed")?;
        let node = self.cluster.node_mut(member);
        node.kill()?;
        node.restart_at(Some(&clock))?;
        self.permanent_fault = PermanentFault::WrongClock { member };

        let responds = || self.cluster.get(member, "/api/v1/counters").ok();
        wait_for("a member with a skewed clock", START_LIMIT, responds)?;
        // The transfer may fail or elect another member. The skew must still be reported then.
        let target = json!({ "to": self.cluster.node(member).id() });
        self.cluster
            .post(member, "/api/v1/cluster/transfer-leadership", &target)
            .ok();
        Ok(())
    }

    /// Kills the member with the skewed clock, so that it restarts with the right one. Returns
    /// whether another member had detected the skew.
    fn restore_clock(&mut self, member: usize) -> anyhow::Result<bool> {
        let report = self
            .cluster
            .get((member + 1) % self.cluster.len(), "/api/v1/cluster/doctor")?;
        let id = self.cluster.node(member).id();
        let is_member = |node: &&Value| node["id"] == id;
        let node = report["members"]
            .as_array()
            .into_iter()
            .flatten()
            .find(is_member);
        let skew = node.and_then(|node| node["clock_skew_ms"].as_i64());

        self.cluster.node_mut(member).kill()?;
        Ok(skew.is_some_and(|skew| skew.abs() >= CLOCK_SKEW_MIN_MS))
    }

    fn replace(&mut self, member: usize) -> anyhow::Result<()> {
        let through = (member + 1) % self.cluster.len();
        self.cluster.replace(member, through, self.pki, START_LIMIT)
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
        self.network.context("there is no virtual network")
    }
}

fn only_snapshot(directory: &Path) -> anyhow::Result<PathBuf> {
    let files = fs::read_dir(directory)
        .context("failed to list snapshots")?
        .flatten()
        .map(|file| file.path());
    let mut snapshots = files.filter(|path| {
        path.extension()
            .is_some_and(|extension| extension == "snapshot")
    });
    snapshots.next().context("there is no snapshot to damage")
}
