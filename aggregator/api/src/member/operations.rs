//! Cluster management operations.

use futures::future::BoxFuture;
use tiercel_raft::{Cluster, HealthReport, Operation, OperationError, Outcome};
use tiercel_state::{Author, UnixMillis};

/// The cluster management operations available to handlers.
pub trait Operations: Send + Sync + 'static {
    /// Runs an operation on the leader.
    fn operate(
        &self,
        author: Author,
        operation: Operation,
    ) -> BoxFuture<'_, Result<Outcome, OperationError>>;

    /// Writes a snapshot on this member and returns its last log index.
    fn snapshot(&self) -> BoxFuture<'_, Result<u64, OperationError>>;

    /// Returns a backup of this member's applied state.
    fn backup(&self) -> BoxFuture<'_, Result<Vec<u8>, OperationError>>;

    /// Queries the health of all members.
    fn check_health(&self) -> BoxFuture<'_, HealthReport>;

    /// Probes the members and returns the wall-clock time according to a majority of them.
    fn measure_wall_time(&self) -> BoxFuture<'_, UnixMillis>;

    /// Waits until this member has applied everything committed so far.
    fn catch_up(&self) -> BoxFuture<'_, Result<(), OperationError>>;
}

impl Operations for Cluster {
    fn operate(
        &self,
        author: Author,
        operation: Operation,
    ) -> BoxFuture<'_, Result<Outcome, OperationError>> {
        Box::pin(async move { Self::operate(self, &author, operation).await })
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<u64, OperationError>> {
        Box::pin(Self::snapshot(self))
    }

    fn backup(&self) -> BoxFuture<'_, Result<Vec<u8>, OperationError>> {
        Box::pin(Self::backup(self))
    }

    fn check_health(&self) -> BoxFuture<'_, HealthReport> {
        Box::pin(Self::check_health(self))
    }

    fn measure_wall_time(&self) -> BoxFuture<'_, UnixMillis> {
        Box::pin(Self::measure_wall_time(self))
    }

    fn catch_up(&self) -> BoxFuture<'_, Result<(), OperationError>> {
        Box::pin(Self::catch_up(self))
    }
}
