//! Models what a file contains after a power cut.

use rand::seq::SliceRandom as _;
use rand::{Rng, RngExt as _};

/// A disk's atomic write size. Larger writes can be torn.
const SECTOR_BYTES: usize = 512;

/// The contents of a file or disk, including unsynced writes that a power cut could lose.
#[derive(Debug, Clone, Default)]
pub struct Disk {
    /// The contents visible to reads.
    cached: Vec<u8>,
    /// The contents as of the last sync.
    synced: Vec<u8>,
    /// The changes since the last sync, oldest first.
    unsynced: Vec<Change>,
}

#[derive(Debug, Clone)]
enum Change {
    Write { offset: usize, data: Vec<u8> },
    Resize(usize),
}

impl Change {
    fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::Write { offset, data } => {
                let end = offset + data.len();
                bytes.resize(bytes.len().max(end), 0);
                bytes[*offset..end].copy_from_slice(data);
            }
            Self::Resize(length) => bytes.resize(*length, 0),
        }
    }

    /// Simulates a torn write by returning a random subset of the write's sectors. A resize is
    /// returned unchanged.
    fn tear(self, rng: &mut impl Rng) -> Vec<Self> {
        let Self::Write { offset, data } = self else {
            return vec![self];
        };

        let mut parts = Vec::new();
        let mut start = 0;
        while start < data.len() {
            let sector_end = start + SECTOR_BYTES - (offset + start) % SECTOR_BYTES;
            let end = data.len().min(sector_end);
            if rng.random() {
                parts.push(Self::Write {
                    offset: offset + start,
                    data: data[start..end].to_vec(),
                });
            }
            start = end;
        }
        parts
    }
}

impl Disk {
    /// Creates a disk whose initial contents are already synced.
    pub fn with_contents(bytes: Vec<u8>) -> Self {
        Self {
            cached: bytes.clone(),
            synced: bytes,
            unsynced: Vec::new(),
        }
    }

    /// Returns the contents visible to reads.
    pub fn bytes(&self) -> &[u8] {
        &self.cached
    }

    /// Writes `data` at `offset`, growing the disk if needed.
    pub fn write(&mut self, offset: usize, data: &[u8]) {
        self.change(Change::Write {
            offset,
            data: data.to_vec(),
        });
    }

    /// Changes the length.
    pub fn resize(&mut self, length: usize) {
        self.change(Change::Resize(length));
    }

    fn change(&mut self, change: Change) {
        change.apply(&mut self.cached);
        self.unsynced.push(change);
    }

    /// Makes all writes durable.
    pub fn sync(&mut self) {
        self.unsynced
            .drain(..)
            .for_each(|change| change.apply(&mut self.synced));
    }

    /// Returns what a power cut could leave on disk right now. Each unsynced write may be
    /// persisted, lost or torn, and writes may be reordered.
    pub fn after_power_cut(&self, rng: &mut impl Rng) -> Vec<u8> {
        let mut bytes = self.synced.clone();
        let mut persisted = Vec::new();
        for change in &self.unsynced {
            match rng.random_range(0..3) {
                0 => {}
                1 => persisted.push(change.clone()),
                _ => persisted.extend(change.clone().tear(rng)),
            }
        }

        if rng.random() {
            persisted.shuffle(rng);
        }

        persisted.iter().for_each(|change| change.apply(&mut bytes));
        bytes
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::StdRng;

    use super::*;

    #[test]
    fn power_cut_affects_only_unsynced_writes() {
        let mut disk = Disk::default();
        disk.write(0, &[1; 2_000]);
        disk.sync();
        disk.write(1_000, &[2; 2_000]);
        let rng = &mut StdRng::seed_from_u64(1);
        let outcomes: Vec<Vec<u8>> = (0..100).map(|_| disk.after_power_cut(rng)).collect();
        assert!(outcomes.iter().all(|bytes| bytes[..1_000] == [1; 1_000]));
        assert!(
            outcomes.iter().any(|bytes| bytes[1_000..] == [1; 1_000]),
            "all unsynced data can be missing"
        );
        assert!(
            outcomes.contains(&disk.bytes().to_vec()),
            "all unsynced data can be present"
        );
        let is_torn = |bytes: &&Vec<u8>| bytes[1_000..].contains(&1) && bytes[1_000..].contains(&2);
        assert!(
            outcomes.iter().find(is_torn).is_some(),
            "a write can be torn"
        );
    }
}
