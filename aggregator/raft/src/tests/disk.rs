//! An in-memory disk that can lose power at any operation.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use rand::Rng;
use redb::BackendError;
use tiercel_interpose::Disk as Medium;

/// The backing disk for one log. Clones share the same storage.
#[derive(Debug, Clone, Default)]
pub(super) struct Disk(Arc<Mutex<DiskState>>);

#[derive(Debug, Default)]
struct DiskState {
    medium: Medium,
    /// Writes, resizes and syncs remaining until the power fails, or `None` if no failure is
    /// scheduled.
    operations_left: Option<u64>,
}

impl Disk {
    /// Schedules a power failure after the given number of writes, resizes and syncs.
    pub(super) fn fail_after(&self, operations: u64) {
        self.lock().operations_left = Some(operations);
    }

    pub(super) fn has_lost_power(&self) -> bool {
        self.lock().operations_left == Some(0)
    }

    /// Cuts the power and returns the disk as it would appear after a reboot.
    pub(super) fn cut_power(&self, random: &mut impl Rng) -> Self {
        let mut state = self.lock();
        state.operations_left = Some(0);
        let medium = Medium::with_contents(state.medium.after_power_cut(random));
        Self(Arc::new(Mutex::new(DiskState {
            medium,
            operations_left: None,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock().unwrap()
    }

    /// Performs an operation, or fails if the power is off.
    fn perform(&self, work: impl FnOnce(&mut Medium)) -> io::Result<()> {
        let mut state = self.lock();
        match &mut state.operations_left {
            Some(0) => return Err(io::Error::other("power cut")),
            Some(left) => *left -= 1,
            None => {}
        }
        work(&mut state.medium);
        Ok(())
    }
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap()
}

impl redb::StorageBackend for Disk {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.lock().medium.bytes().len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let offset = to_usize(offset);
        let state = self.lock();
        let bytes = state.medium.bytes().get(offset..offset + out.len());
        out.copy_from_slice(bytes.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        Ok(self.perform(|medium| medium.resize(to_usize(length)))?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.perform(|medium| medium.write(to_usize(offset), data))?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.perform(Medium::sync)?)
    }
}
