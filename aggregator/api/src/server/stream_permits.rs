//! Permits for responses that can last long: event streams and exports.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::ApiError;

/// Limit for the streams of a node, each of which polls for events. It is enough for one stream for
/// each visible browser tab of a large team.
const STREAMS_MAX: usize = 256;
/// Limit for the streams of one user, so that other users can open streams too.
const STREAMS_OF_USER_MAX: usize = 32;

/// The permits of this node. Clones share them.
#[derive(Debug, Clone)]
pub struct StreamPermits {
    all: Arc<Semaphore>,
    by_user: Arc<Mutex<HashMap<String, Arc<Semaphore>>>>,
}

/// Permits one response while it exists.
#[derive(Debug)]
pub(crate) struct StreamPermit {
    _of_user: OwnedSemaphorePermit,
    _of_node: OwnedSemaphorePermit,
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
    /// Returns a permit, unless the user or the node has too many streams.
    pub(crate) fn acquire(&self, user: &str) -> Result<StreamPermit, ApiError> {
        let mut by_user = self.by_user.lock();

        // Users without a stream, whose permits are all available, are removed.
        by_user.retain(|_, permits| permits.available_permits() < STREAMS_OF_USER_MAX);
        let user_permits = by_user.entry(user.to_owned());
        let user_permits = user_permits
            .or_insert_with(|| Arc::new(Semaphore::new(STREAMS_OF_USER_MAX)))
            .clone();

        let too_many = |whose: &str, max: usize| ApiError::Rejected {
            message: format!("{whose} has {max} streams and exports already"),
            hint: "close other pages, or use another member".to_owned(),
        };
        let of_user = user_permits
            .try_acquire_owned()
            .map_err(|_| too_many("this user", STREAMS_OF_USER_MAX))?;
        let of_node = self
            .all
            .clone()
            .try_acquire_owned()
            .map_err(|_| too_many("this node", STREAMS_MAX))?;
        Ok(StreamPermit {
            _of_user: of_user,
            _of_node: of_node,
        })
    }

    /// Ends all streams, and permits no more.
    pub fn close(&self) {
        self.all.close();
    }

    /// Whether the streams must end.
    pub(crate) fn is_closed(&self) -> bool {
        self.all.is_closed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_user_cannot_take_the_permits_of_others() {
        let permits = StreamPermits::default();
        let held: Vec<_> = (0..STREAMS_OF_USER_MAX)
            .map(|_| permits.acquire("eve").unwrap())
            .collect();
        assert!(permits.acquire("eve").is_err());
        permits.acquire("ada").unwrap();
        drop(held);
        permits.acquire("eve").unwrap();
    }
}
