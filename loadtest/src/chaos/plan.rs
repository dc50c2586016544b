//! Faults and their times, derived from the seed.

use std::fmt;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};

use super::receiver::ResponseMode;

/// Duration of a fault in milliseconds. An election takes 2 to 3 s, so that some faults end before
/// it and some after.
const FAULT_MS: std::ops::RangeInclusive<u64> = 500..=4_500;

/// Pause between recovery and the next fault in milliseconds.
const PAUSE_MS: std::ops::RangeInclusive<u64> = 0..=1_500;

/// Fault of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// SIGKILL, later a restart.
    Kill(Target),
    /// SIGSTOP, later SIGCONT.
    Pause(Target),
    /// SIGKILL to all members at once.
    RestartAll,
    /// Connections to other members are cut in both directions; agents and receivers are still
    /// reachable.
    Isolate(Target),
    /// Packets to other members are dropped.
    CutOutgoing(Target),
    /// Packets from other members are dropped.
    CutIncoming(Target),
    /// Leader and one follower are separated; the third member is connected to both.
    Bridge,
    /// The link has high latency and packet loss.
    SlowLink(Target),
    /// The disk of one member is full.
    FullDisk,
    /// A file of a stopped follower is damaged. The follower must detect it, and is replaced.
    Damage(DiskFault, DamagedFile),
    /// A follower restarts with a state that differs but has a valid checksum. It must quarantine
    /// itself, and is replaced.
    WrongState,
    /// A follower restarts with a skewed clock (in seconds) and becomes leader.
    WrongClock(i64),
    /// A healthy member is replaced with a new node.
    Replace(Target),
    /// The leader restarts with a damaged history, which it must copy from the others.
    DamagedHistory,
    /// Leadership is transferred.
    Transfer,
}

/// Affected member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    /// Leader at the start of the fault.
    Leader,
    Follower,
}

/// Damage to a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DiskFault {
    FlippedBit,
    Truncated,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DamagedFile {
    /// Log, which includes votes.
    Log,
    /// Most recent snapshot.
    Snapshot,
}

/// A fault of a member, with a simultaneous response mode of the receiver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Episode {
    /// Fault of a member.
    pub(super) fault: Fault,
    /// Response mode of the receiver.
    pub(super) mode: ResponseMode,
    /// Duration of the fault.
    pub(super) duration: Duration,
    /// Pause after recovery.
    pub(super) pause: Duration,
}

/// Kinds of faults that this machine supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Capabilities {
    /// Virtual network and small disk.
    pub(super) network: bool,
    /// libfaketime.
    pub(super) clock: bool,
}

use DamagedFile::{Log, Snapshot};
use DiskFault::{FlippedBit, Truncated};
use Target::{Follower, Leader};

/// Faults that every machine can inject.
const OF_PROCESSES: [Fault; 14] = [
    Fault::Kill(Leader),
    Fault::Replace(Leader),
    Fault::Pause(Leader),
    Fault::Damage(FlippedBit, Log),
    Fault::RestartAll,
    Fault::Transfer,
    Fault::Kill(Follower),
    Fault::Damage(Truncated, Snapshot),
    Fault::Pause(Follower),
    Fault::Damage(FlippedBit, Snapshot),
    Fault::Replace(Follower),
    Fault::Damage(Truncated, Log),
    Fault::WrongState,
    Fault::DamagedHistory,
];

/// Faults that need a virtual network and a small disk.
const OF_NETWORKS: [Fault; 9] = [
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

/// Faults that need libfaketime. The slow clock is only four minutes behind, because certificates
/// are backdated by five minutes, and a node further behind could not connect.
const OF_CLOCKS: [Fault; 2] = [Fault::WrongClock(3_600), Fault::WrongClock(-240)];

/// Plans the faults that fit into this duration, but at least one. Consecutive seeds start with
/// different faults, so a series of as many seeds as there are faults covers all of them. Within a
/// run, no fault is repeated before all others have occurred.
pub(super) fn draw(seed: u64, duration: Duration, capabilities: Capabilities) -> Vec<Episode> {
    let random = &mut StdRng::seed_from_u64(seed);
    let mut faults = OF_PROCESSES.to_vec();
    faults.extend(OF_NETWORKS.into_iter().filter(|_| capabilities.network));
    faults.extend(OF_CLOCKS.into_iter().filter(|_| capabilities.clock));

    // The seed selects the first fault directly. The others follow in random order.
    let first = usize::try_from(seed % faults.len() as u64).unwrap_or_default();
    faults.swap(0, first);
    faults[1..].shuffle(random);

    // During each fault, the receiver of notifications also fails, in one of these modes.
    let mut modes = ResponseMode::FAILING.to_vec();
    modes.shuffle(random);

    let mut episodes: Vec<Episode> = Vec::new();
    let mut planned = Duration::ZERO;
    for (fault, mode) in faults.into_iter().cycle().zip(modes.into_iter().cycle()) {
        let mut time = |range| Duration::from_millis(random.random_range(range));
        let episode = Episode {
            fault,
            mode,
            duration: time(FAULT_MS),
            pause: time(PAUSE_MS),
        };
        planned += episode.duration + episode.pause;
        if planned > duration && !episodes.is_empty() {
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
            Self::RestartAll => write!(formatter, "all killed"),
            Self::Isolate(target) => write!(formatter, "{target} isolated"),
            Self::CutOutgoing(target) => write!(formatter, "{target} cannot send to members"),
            Self::CutIncoming(target) => write!(formatter, "{target} cannot receive from members"),
            Self::Bridge => write!(formatter, "leader and follower separated"),
            Self::SlowLink(target) => write!(formatter, "{target} with slow link"),
            Self::FullDisk => write!(formatter, "disk full"),
            Self::Damage(FlippedBit, file) => {
                write!(formatter, "bit flip in the {file} of a follower")
            }
            Self::Damage(Truncated, file) => write!(formatter, "truncated {file} of a follower"),
            Self::WrongState => write!(formatter, "corrupt state in a follower"),
            Self::WrongClock(seconds) => write!(formatter, "clock skew {seconds:+} s"),
            Self::Replace(target) => write!(formatter, "{target} replaced"),
            Self::DamagedHistory => write!(formatter, "damaged history of the leader"),
            Self::Transfer => write!(formatter, "leadership transfer"),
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

impl fmt::Display for DamagedFile {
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
        network: true,
        clock: true,
    };
    const NONE: Capabilities = Capabilities {
        network: false,
        clock: false,
    };

    fn all() -> impl Iterator<Item = Fault> {
        OF_PROCESSES.into_iter().chain(OF_NETWORKS).chain(OF_CLOCKS)
    }

    #[test]
    fn plan_is_derived_from_seed() {
        assert_eq!(draw(7, LONG, ALL), draw(7, LONG, ALL));
        assert_ne!(draw(7, LONG, ALL), draw(8, LONG, ALL));
    }

    #[test]
    fn long_run_includes_every_fault() {
        let faults: Vec<Fault> = draw(1, LONG, ALL)
            .into_iter()
            .map(|episode| episode.fault)
            .collect();
        assert!(all().all(|fault| faults.contains(&fault)), "{faults:?}");
        let without: Vec<Fault> = draw(1, LONG, NONE)
            .into_iter()
            .map(|episode| episode.fault)
            .collect();
        assert!(
            without.iter().all(|fault| OF_PROCESSES.contains(fault)),
            "{without:?}"
        );
    }

    #[test]
    fn consecutive_seeds_cover_every_fault() {
        let firsts: Vec<Fault> = (40..65)
            .flat_map(|seed| draw(seed, Duration::ZERO, ALL))
            .map(|it| it.fault)
            .collect();
        assert_eq!(firsts.len(), 25);
        assert!(all().all(|fault| firsts.contains(&fault)), "{firsts:?}");
    }
}
