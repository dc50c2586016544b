//! Concurrency limits for long-running responses: event streams and exports.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::ApiError;

/// Maximum number of streams per member. The limit exists because every open stream polls for
/// events. It allows one stream per visible browser tab on a large team.
const STREAMS_MAX: usize = 256;
/// Maximum number of streams per user, so that one user can't starve the others.
const STREAMS_PER_USER_MAX: usize = 32;

/// This member's pool of stream permits. Clones share the same pool.
#[derive(Debug, Clone)]
pub struct StreamPermits {
    all: Arc<Semaphore>,
    by_user: Arc<Mutex<HashMap<String, Arc<Semaphore>>>>,
}

/// A permit for one response, released on drop.
#[derive(Debug)]
pub(crate) struct StreamPermit {
    _user: OwnedSemaphorePermit,
    _member: OwnedSemaphorePermit,
}

impl Default for StreamPermits {
    fn default() -> Self {
        Self {
            all: Arc::new(Semaphore::new(STREAMS_MAX)),
            by_user: Arc::default(),
        }
    }
}

impl StreamPermits {
    /// Acquires a permit. Fails if the user or this member has too many open streams.
    pub(crate) fn acquire(&self, user: &str) -> Result<StreamPermit, ApiError> {
        let mut by_user = self.by_user.lock();

        // Evict users with no open streams.
        by_user.retain(|_, permits| permits.available_permits() < STREAMS_PER_USER_MAX);
        let user_permits = by_user.entry(user.to_owned());
        let user_permits = user_permits
            .or_insert_with(|| Arc::new(Semaphore::new(STREAMS_PER_USER_MAX)))
            .clone();

        let too_many = |owner: &str, max: usize| ApiError::Rejected {
            message: format!("{owner} already has {max} open streams and exports"),
            hint: "close some browser tabs, or use another member".to_owned(),
        };
        let user_permit = user_permits
            .try_acquire_owned()
            .map_err(|_| too_many("this user", STREAMS_PER_USER_MAX))?;
        let member_permit = self
            .all
            .clone()
            .try_acquire_owned()
            .map_err(|_| too_many("this member", STREAMS_MAX))?;
        Ok(StreamPermit {
            _user: user_permit,
            _member: member_permit,
        })
    }

    /// Signals all streams to stop and rejects new ones.
    pub fn close(&self) {
        self.all.close();
    }

    /// Returns whether streams should stop.
    pub(crate) fn is_closed(&self) -> bool {
        self.all.is_closed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_user_cannot_starve_others() {
        let permits = StreamPermits::default();
        let held: Vec<_> = (0..STREAMS_PER_USER_MAX)
            .map(|_| permits.acquire("eve").unwrap())
            .collect();
        assert!(permits.acquire("eve").is_err());
        permits.acquire("ada").unwrap();
        drop(held);
        permits.acquire("eve").unwrap();
    }
}
