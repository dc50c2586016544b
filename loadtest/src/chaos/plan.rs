//! Derives a fault schedule from the seed.

use std::fmt;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::receiver::ResponseMode;

/// An election takes 2 to 3 seconds, so some faults end before a new leader is elected and some end
/// after.
const FAULT_DURATION_MS: std::ops::RangeInclusive<u64> = 500..=4_500;

/// Delay between recovery and the next fault, in milliseconds.
const DELAY_MS: std::ops::RangeInclusive<u64> = 0..=1_500;

/// A fault to inject into the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// SIGKILL, followed by a restart.
    Kill(Target),
    /// SIGSTOP, followed by SIGCONT.
    Pause(Target),
    /// SIGKILL to all members simultaneously, followed by a restart.
    KillAll,
    /// Connections to other members are cut in both directions; agents and receivers are still
    /// reachable.
    Isolate(Target),
    /// Packets to other members are dropped.
    CutOutgoing(Target),
    /// Packets from other members are dropped.
    CutIncoming(Target),
    /// The leader is partitioned from one follower, while the third member can reach both.
    Bridge,
    /// The link has high latency and packet loss.
    SlowLink(Target),
    /// One member's disk is full.
    FullDisk,
    /// A file on a stopped follower is corrupted. If this makes the follower exit after restarting,
    /// it must name the file in its log output and is then replaced.
    CorruptFile(Corruption, TargetFile),
    /// A follower restarts with diverged state that has a valid checksum. It must quarantine itself
    /// and is then replaced.
    CorruptState,
    /// A follower restarts with its clock skewed by this many seconds, and is then asked to take
    /// over as leader.
    ClockSkew(i64),
    /// A healthy member is replaced with a new one.
    Replace(Target),
    /// The leader restarts with a corrupt history, which it must restore from its peers.
    CorruptHistory,
    TransferLeadership,
}

/// The member that a fault affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    /// The leader at the time the fault is injected.
    Leader,
    Follower,
}

/// How a file is corrupted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Corruption {
    FlippedBit,
    Truncated,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TargetFile {
    /// The Raft log, including votes.
    Log,
    /// Most recent snapshot.
    Snapshot,
}

/// A cluster fault paired with a simultaneous receiver failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Episode {
    pub(super) fault: Fault,
    /// How the receiver responds during the fault.
    pub(super) receiver_mode: ResponseMode,
    pub(super) duration: Duration,
    /// Delay after recovery.
    pub(super) delay: Duration,
}

/// Kinds of faults that this machine supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Capabilities {
    /// Whether a virtual network and a small disk can be created.
    pub(super) network_and_disk: bool,
    /// Whether libfaketime is installed.
    pub(super) clock: bool,
}

use Corruption::{FlippedBit, Truncated};
use Target::{Follower, Leader};
use TargetFile::{Log, Snapshot};

/// Faults that every machine can inject.
const BASIC_FAULTS: [Fault; 14] = [
    Fault::Kill(Leader),
    Fault::Replace(Leader),
    Fault::Pause(Leader),
    Fault::CorruptFile(FlippedBit, Log),
    Fault::KillAll,
    Fault::TransferLeadership,
    Fault::Kill(Follower),
    Fault::CorruptFile(Truncated, Snapshot),
    Fault::Pause(Follower),
    Fault::CorruptFile(FlippedBit, Snapshot),
    Fault::Replace(Follower),
    Fault::CorruptFile(Truncated, Log),
    Fault::CorruptState,
    Fault::CorruptHistory,
];

/// Faults that need a virtual network or a small disk.
const NETWORK_AND_DISK_FAULTS: [Fault; 9] = [
    Fault::Isolate(Leader),
    Fault::FullDisk,
    Fault::Isolate(Follower),
    Fault::CutOutgoing(Leader),
    Fault::CutOutgoing(Follower),
    Fault::CutIncoming(Leader),
    Fault::Bridge,
    Fault::SlowLink(Leader),
    Fault::SlowLink(Follower),
];

/// Faults that need libfaketime. The negative skew is only four minutes because certificates are
/// backdated by five: a member whose clock was further behind than that would reject them as not
/// yet valid.
const CLOCK_FAULTS: [Fault; 2] = [Fault::ClockSkew(3_600), Fault::ClockSkew(-240)];

/// Plans as many faults as fit in `duration`, and at least one. Consecutive seeds start with
/// different faults, so N consecutive seeds cover all N faults. Within a run, no fault repeats
/// until all the others have occurred.
pub(super) fn generate_plan(
    seed: u64,
    duration: Duration,
    capabilities: Capabilities,
) -> Vec<Episode> {
    let random = &mut StdRng::seed_from_u64(seed);
    let mut faults = BASIC_FAULTS.to_vec();
    faults.extend(
        NETWORK_AND_DISK_FAULTS
            .into_iter()
            .filter(|_| capabilities.network_and_disk),
    );
    faults.extend(CLOCK_FAULTS.into_iter().filter(|_| capabilities.clock));

    // The seed selects the first fault directly. The others follow in random order.
    let first = usize::try_from(seed % faults.len() as u64).unwrap_or_default();
    faults.swap(0, first);
    faults[1..].shuffle(random);

    // The receiver also fails during each fault, in one of these modes.
    let mut modes = ResponseMode::FAILURE_MODES.to_vec();
    modes.shuffle(random);

    let mut episodes: Vec<Episode> = Vec::new();
    let mut total_duration = Duration::ZERO;
    for (fault, receiver_mode) in faults.into_iter().cycle().zip(modes.into_iter().cycle()) {
        let mut random_duration = |range| Duration::from_millis(random.random_range(range));
        let episode = Episode {
            fault,
            receiver_mode,
            duration: random_duration(FAULT_DURATION_MS),
            delay: random_duration(DELAY_MS),
        };
        total_duration += episode.duration + episode.delay;
        if total_duration > duration && !episodes.is_empty() {
            break;
        }
        episodes.push(episode);
    }
    episodes
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(target) => write!(formatter, "{target} killed"),
            Self::Pause(target) => write!(formatter, "{target} paused"),
            Self::KillAll => write!(formatter, "all killed"),
            Self::Isolate(target) => write!(formatter, "{target} isolated"),
            Self::CutOutgoing(target) => write!(formatter, "{target} cannot send to members"),
            Self::CutIncoming(target) => write!(formatter, "{target} cannot receive from members"),
            Self::Bridge => write!(formatter, "leader and follower partitioned"),
            Self::SlowLink(target) => write!(formatter, "{target} with slow link"),
            Self::FullDisk => write!(formatter, "disk full"),
            Self::CorruptFile(FlippedBit, file) => {
                write!(formatter, "bit flip in follower {file}")
            }
            Self::CorruptFile(Truncated, file) => write!(formatter, "truncated follower {file}"),
            Self::CorruptState => write!(formatter, "corrupt follower state"),
            Self::ClockSkew(seconds) => write!(formatter, "clock skew {seconds:+}s"),
            Self::Replace(target) => write!(formatter, "{target} replaced"),
            Self::CorruptHistory => write!(formatter, "corrupt leader history"),
            Self::TransferLeadership => write!(formatter, "leadership transfer"),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
        })
    }
}

impl fmt::Display for TargetFile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Log => "log",
            Self::Snapshot => "snapshot",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(240);
    const ALL: Capabilities = Capabilities {
        network_and_disk: true,
        clock: true,
    };
    const NONE: Capabilities = Capabilities {
        network_and_disk: false,
        clock: false,
    };

    fn all_faults() -> impl Iterator<Item = Fault> {
        BASIC_FAULTS
            .into_iter()
            .chain(NETWORK_AND_DISK_FAULTS)
            .chain(CLOCK_FAULTS)
    }

    #[test]
    fn plan_is_derived_from_seed() {
        assert_eq!(generate_plan(7, LONG, ALL), generate_plan(7, LONG, ALL));
        assert_ne!(generate_plan(7, LONG, ALL), generate_plan(8, LONG, ALL));
    }

    #[test]
    fn long_run_includes_every_fault() {
        let faults: Vec<Fault> = generate_plan(1, LONG, ALL)
            .into_iter()
            .map(|episode| episode.fault)
            .collect();
        assert!(
            all_faults().all(|fault| faults.contains(&fault)),
            "{faults:?}"
        );
        let basic_faults: Vec<Fault> = generate_plan(1, LONG, NONE)
            .into_iter()
            .map(|episode| episode.fault)
            .collect();
        assert!(
            basic_faults
                .iter()
                .all(|fault| BASIC_FAULTS.contains(fault)),
            "{basic_faults:?}"
        );
    }

    #[test]
    fn consecutive_seeds_cover_every_fault() {
        let first_faults: Vec<Fault> = (40..65)
            .flat_map(|seed| generate_plan(seed, Duration::ZERO, ALL))
            .map(|episode| episode.fault)
            .collect();
        assert_eq!(first_faults.len(), 25);
        assert!(
            all_faults().all(|fault| first_faults.contains(&fault)),
            "{first_faults:?}"
        );
    }
}
