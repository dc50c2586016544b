//! The identity of the spool, and the generation, which identifies one run of the agent.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use tiercel_proto::{Generation, SpoolId};

use super::atomic_file::{self, Durability};
use super::error::SpoolError;

const LOCK_FILE: &str = "lock";
const IDENTITY_FILE: &str = "identity";
const DIRECTORY_MODE: u32 = 0o700;

/// The locked directory of the spool.
#[derive(Debug)]
pub(super) struct Claim {
    pub(super) id: SpoolId,
    pub(super) generation: Generation,
    /// The lock, which is released when the claim is dropped.
    _lock: Flock<File>,
}

impl Claim {
    /// Creates the directory if necessary, locks it, and starts a new generation.
    ///
    /// The generation is on disk before this returns. So a sequence of an earlier run is never
    /// assigned to another alert, even if a power failure removes the last alerts of that run. If
    /// the disk is full, the agent must start nevertheless: this run then uses a random spool ID
    /// that no other run has.
    pub(super) fn new(directory: &Path) -> Result<Self, SpoolError> {
        let failed = |operation| SpoolError::io(operation, directory);
        let created = DirBuilder::new()
            .recursive(true)
            .mode(DIRECTORY_MODE)
            .create(directory);
        created.map_err(failed("create"))?;
        let lock = lock(directory)?;

        let identity = renew(&directory.join(IDENTITY_FILE), machine_id()).unwrap_or_else(|error| {
            let directory = directory.display();
            tracing::error!(%error, %directory, "failed to write spool identity, using a temporary one for this run");
            Identity::new(None)
        });
        Ok(Self {
            id: identity.id,
            generation: identity.generation,
            _lock: lock,
        })
    }
}

fn lock(directory: &Path) -> Result<Flock<File>, SpoolError> {
    let path = directory.join(LOCK_FILE);
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(atomic_file::FILE_MODE)
        .open(path);
    let file = file.map_err(SpoolError::io("open the lock of", directory))?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| {
        if errno == Errno::EWOULDBLOCK {
            SpoolError::Busy {
                directory: directory.to_owned(),
            }
        } else {
            SpoolError::io("lock", directory)(errno.into())
        }
    })
}

/// The content of the identity file.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Identity {
    id: SpoolId,
    generation: Generation,
    /// The ID of the machine that wrote the file, if the machine has one.
    machine: Option<String>,
}

impl Identity {
    fn new(machine: Option<String>) -> Self {
        Self {
            id: SpoolId::random(),
            generation: Generation(1),
            machine,
        }
    }
}

/// Returns the ID that the hypervisor or the vendor has assigned to the machine. An ID that is
/// stored on disk would be the same on a copy of the disk.
fn machine_id() -> Option<String> {
    let uuid = fs::read_to_string("/sys/class/dmi/id/product_uuid").ok()?;
    Some(uuid.trim().to_owned()).filter(|uuid| !uuid.is_empty())
}

/// Writes and returns the identity for this run.
fn renew(path: &Path, machine: Option<String>) -> std::io::Result<Identity> {
    let identity = next(path, machine);
    let Identity {
        id,
        generation,
        machine,
    } = &identity;
    let mut text = format!("tiercel spool 1\nid {id}\ngeneration {generation}\n");
    if let Some(machine) = machine {
        text += &format!("machine {machine}\n");
    }
    atomic_file::replace(path, text.as_bytes(), Durability::Synced)?;
    Ok(identity)
}

/// Returns the identity for this run: the next generation of the same spool ID, or a new spool ID
/// if the file is damaged or from another machine. Two machines with the same ID would assign the
/// same sequences to different alerts, and the cluster would take one of them for a retransmission.
/// Alerts of earlier runs keep the ID in their file names.
fn next(path: &Path, machine: Option<String>) -> Identity {
    let Ok(text) = fs::read_to_string(path) else {
        return Identity::new(machine);
    };
    let Some(known) = parse(&text).filter(|known| known.generation.0 < u32::MAX) else {
        tracing::warn!(file = %path.display(), "spool identity is damaged, creating a new one");
        return Identity::new(machine);
    };
    if known.machine.is_some() && machine.is_some() && known.machine != machine {
        tracing::warn!(file = %path.display(), "spool was copied from another machine, creating a new identity");
        return Identity::new(machine);
    }
    Identity {
        id: known.id,
        generation: Generation(known.generation.0 + 1),
        machine: machine.or(known.machine),
    }
}

fn parse(text: &str) -> Option<Identity> {
    let mut lines = text.strip_suffix('\n')?.lines();
    if lines.next()? != "tiercel spool 1" {
        return None;
    }
    let id = lines.next()?.strip_prefix("id ")?.parse().ok()?;
    let generation = Generation(lines.next()?.strip_prefix("generation ")?.parse().ok()?);
    let machine = match lines.next() {
        Some(line) => Some(line.strip_prefix("machine ")?.to_owned()),
        None => None,
    };
    lines.next().is_none().then_some(Identity {
        id,
        generation,
        machine,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copied_spool_gets_a_new_id_on_another_machine() {
        let folder = tempfile::tempdir().unwrap();
        let original = folder.path().join("original");
        let copy = folder.path().join("copy");
        let on = |name: &str| Some(name.to_owned());
        let first = renew(&original, on("one")).unwrap();
        fs::copy(&original, &copy).unwrap();
        let second = renew(&original, on("one")).unwrap();
        let copied = renew(&copy, on("two")).unwrap();
        assert_eq!((second.id, second.generation), (first.id, Generation(2)));
        assert_ne!(copied.id, first.id);
        assert_eq!(
            renew(&copy, on("two")).unwrap().id,
            copied.id,
            "the new ID is permanent"
        );
    }

    #[test]
    fn spool_keeps_its_id_on_a_machine_without_an_id() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("identity");
        let first = renew(&path, None).unwrap();
        for (generation, machine) in
            (2..).zip([None, Some("one".to_owned()), None, Some("one".to_owned())])
        {
            let next = renew(&path, machine).unwrap();
            assert_eq!(
                (next.id, next.generation),
                (first.id, Generation(generation))
            );
        }
    }
}
