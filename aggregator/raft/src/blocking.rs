//! Runs work that waits for the disk.

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinError;

/// Runs the work on a separate thread, so that it does not block the runtime threads that send
/// heartbeats. A single-threaded runtime belongs to a test with a deterministic order, so there the
/// work runs in place.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await
}
